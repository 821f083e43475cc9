package export

import (
	"cmp"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/dptune/dpt/dataset/tokenizer"
	"github.com/dptune/dpt/internal/format"
	"github.com/dptune/dpt/internal/fsutil"
	"github.com/dptune/dpt/internal/owned"
	"github.com/dptune/dpt/internal/setting"
	"github.com/dptune/dpt/model"
	"github.com/dptune/dpt/model/adapter"
	"github.com/dptune/dpt/model/checkpoint"
	"github.com/dptune/dpt/model/hub"
	"github.com/dptune/dpt/model/nn"
	"github.com/dptune/dpt/model/pipeline"
	"github.com/dptune/dpt/model/sentence"
	"github.com/dptune/dpt/model/tiny"
)

// writeModel writes the base model with the adapter merged into it.
func (r *Request) writeModel(saved adapter.File, logger *slog.Logger) error {
	m, err := tiny.Opener(r.Model)()
	if err != nil {
		return err
	}
	defer m.Close()

	arch, err := model.Inspect(m)
	if err != nil {
		return setting.Errorf("model %s: %w", m.Name(), err)
	}

	base, err := model.Identify(m, hub.NameOf(m.Name()))
	if err != nil {
		return err
	}
	if err := saved.Check(base, logger); err != nil {
		return setting.Errorf("the adapter does not fit %s: %w", setting.Name("model"), err)
	}

	trained, err := r.tokenization(saved)
	if err != nil {
		return err
	}
	if mergesAsClassifier(saved) && r.Format == FormatMerged {
		if window := adapter.WindowLength(saved.Metadata); window > 0 {
			logger.Warn("sentence-transformers truncates long inputs, which the adapter reads in several windows, so "+
				"their predictions differ; use dpt predict or dpt serve for longer inputs", "max_tokens", window)
		}
		return r.writeDir(func(dir string) error { return writeClassifier(dir, saved, arch, m, trained.Files) })
	}

	if r.Format == FormatGGUF && !base.DecoderOnly {
		return setting.Errorf("%s gguf needs a decoder-only model, not %s; use %s merged",
			setting.Name("format"), base.ModelType, setting.Name("format"))
	}
	if r.Format == FormatMerged {
		return r.writeMerged(saved, m, trained, base.DecoderOnly)
	}
	return r.writeGGUF(saved, arch, m, trained.Tokenizer, logger)
}

// writeMerged writes a model of Transformers. If its inputs need formatting, its card has the code for that.
func (r *Request) writeMerged(
	saved adapter.File, m *checkpoint.Model, trained adapter.Tokenization, decoderOnly bool,
) error {
	files, err := TokenizerFiles(trained.Files, trained.Tokenizer)
	if err != nil {
		return err
	}

	if wordings := wordingsOf(saved); wordings != nil {
		files[cardFile], err = mergedCard(saved, wordings, decoderOnly)
		if err != nil {
			return err
		}
		for _, w := range wordings {
			w.warn(r.Logger, "Transformers does not apply the task's template; use the code in the export's "+cardFile)
		}
	}

	return r.writeDir(func(dir string) error {
		if err := Transformers(dir, saved.LoRA, m, files); err != nil || !saved.RecordsTask() {
			return err
		}
		return RecordTraining(dir, saved.Metadata)
	})
}

// writeGGUF writes r.Out and its Modelfile.
func (r *Request) writeGGUF(
	saved adapter.File, arch nn.Architecture, m *checkpoint.Model, tok tokenizer.Tokenizer, logger *slog.Logger,
) error {
	modelfilePath := ModelfilePath(r.Out)
	foreign := cmp.Or(owned.CheckFile(r.Out, IsOwnGGUF), owned.CheckFile(modelfilePath, IsOwnModelfile))
	if foreign != nil {
		return foreign
	}
	for _, path := range []string{r.Out, modelfilePath} {
		if info, err := os.Stat(path); err == nil && info.Mode().IsRegular() && !r.Force {
			return setting.Errorf("%s exists; choose another %s, or pass %s",
				path, setting.Name("out"), setting.Name("force"))
		}
	}

	contextLength := 0
	for _, key := range []string{"max_source_length", "max_target_length"} {
		n, _ := strconv.Atoi(saved.Metadata[key]) // An adapter of another tool has neither.
		contextLength += min(n, pipeline.MaxAdapterLength)
	}

	tok, err := withWording(tok, saved, logger)
	if err != nil {
		return err
	}
	modelfile, err := NewModelfile(filepath.Base(r.Out), tok, contextLength)
	if err != nil {
		return err
	}
	if err := GGUF(r.Out, r.Name, saved.LoRA, arch, m, tok); err != nil {
		return err
	}

	if tokenizer.GGUFAddsSpaces(tok) {
		logger.Warn("llama.cpp and Ollama double the space that the chat template writes after a special token, so " +
			"their prompts differ from training; use --format merged, or train with a template without that space")
	}
	if modelfile.StartDiffers != nil {
		logger.Warn("llama.cpp and Ollama start some conversations with other tokens than training, such as an "+
			"extra bos_token; use --format merged for them",
			"conversations_with", strings.Join(modelfile.StartDiffers, "; "))
	}
	if modelfile.Differs != nil {
		logger.Warn("Ollama cannot reproduce the chat template for some conversations; use llama-server for them",
			"conversations_with", strings.Join(modelfile.Differs, "; "))
	}
	logger.Info("load the file in Ollama with: " +
		format.ShellJoin([]string{"ollama", "create", r.Name, "-f", modelfilePath}))
	return fsutil.WriteFileAtomic(modelfilePath, []byte(modelfile.Text))
}

// writeClassifier writes a model of sentence-transformers. files holds its tokenizer.
func writeClassifier(dir string, saved adapter.File, arch nn.Architecture, m *checkpoint.Model, files fs.FS) error {
	merged := sentence.Merged{RowCode: rowCode()}
	var err error
	merged.Tensors, err = Merge(m, saved.LoRA, arch.TensorName)
	if err != nil {
		return err
	}
	merged.Config, err = Float32Config(m.Config())
	if err != nil {
		return err
	}
	merged.Tokenizer, err = tokenizer.OpenFS(files, m.Name())
	if err != nil {
		return err
	}
	merged.TokenizerFiles, err = TokenizerFiles(files, merged.Tokenizer)
	if err != nil {
		return err
	}
	return sentence.Export(dir, saved, arch, m, merged)
}
