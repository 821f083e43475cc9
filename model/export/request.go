package export

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strings"

	"github.com/dptune/dpt/dataset/tokenizer"
	"github.com/dptune/dpt/internal/fsutil"
	"github.com/dptune/dpt/internal/owned"
	"github.com/dptune/dpt/internal/setting"
	"github.com/dptune/dpt/model/adapter"
	"github.com/dptune/dpt/model/checkpoint"
	"github.com/dptune/dpt/model/tiny"
)

// These are the values of [Request.Format].
const (
	FormatAdapter = "adapter"
	FormatPEFT    = "peft"
	FormatMerged  = "merged"
	FormatGGUF    = "gguf"
)

// Request describes an export.
type Request struct {
	Adapter adapter.File
	Path    string // Path is the file that Adapter was read from.
	Source  string // Source is the user's name for the adapter, for messages.
	Name    string // Name is the model's name in a GGUF file and in Ollama.

	Format string
	Out    string // Out is the directory or the GGUF file to write.
	Force  bool   // Force replaces an earlier export, or adds to a directory that has other files.

	// Model is the directory of the base model. If it is empty, an export that needs the model reads
	// the embedded one.
	Model string

	// BaseModel is the name that an exported adapter records. It defaults to Model's name on the hub.
	BaseModel string

	Facts  []adapter.Fact // Facts are shown in the model card of an adapter.
	Logger *slog.Logger   // Logger is required.
}

// DefaultFormat returns the format that suits the adapter and r.Out. It does not choose one that may
// truncate the adapter's usual inputs.
func (r *Request) DefaultFormat() (string, error) {
	saved := r.Adapter
	long, known := saved.LongSources()
	switch {
	case strings.EqualFold(filepath.Ext(r.Out), ".gguf"):
		return FormatGGUF, nil
	case mergesAsClassifier(saved) && !known:
		const format = setting.Name("format")
		return "", setting.Errorf("%s does not record whether its texts exceed %d tokens, at which "+
			"sentence-transformers truncates; use %s adapter, which reads them whole, or %s merged if they are shorter",
			r.Source, adapter.WindowLength(saved.Metadata), format, format)
	case mergesAsClassifier(saved) && !long:
		return FormatMerged, nil
	case saved.LoadsInPEFT():
		return FormatPEFT, nil
	}
	return FormatAdapter, nil
}

// CheckFormat checks that the format can hold the adapter. It needs no model, so call it before a
// download.
func (r *Request) CheckFormat() error {
	const format, method = setting.Name("format"), setting.Name("method")
	saved := r.Adapter
	long, _ := saved.LongSources()
	switch {
	case saved.FineTuned && r.Merges():
		return fmt.Errorf("%s is already a Transformers model; use that directory", r.Path)
	case r.Format == FormatPEFT && !saved.LoadsInPEFT():
		if saved.Head != nil {
			return setting.Errorf("PEFT cannot run a linear head; use %s adapter, which Transformers loads, or train "+
				"a generative model with %s lora %s lm", format, method, setting.Name("head"))
		}
		return setting.Errorf("PEFT cannot run T5's per-layer prompts; use %s adapter, which Transformers loads, or "+
			"train with %s lora or %s dpt", format, method, method)
	case r.Merges() && !saved.Mergeable():
		train := "train"
		if r.Format == FormatGGUF && !saved.DecoderOnly() {
			train = "train a decoder-only model"
		}
		return setting.Errorf("%s has a prompt, which cannot be merged into the weights; use %s adapter, or %s with "+
			"%s lora", r.Source, format, train, method)
	case r.Format == FormatMerged && long:
		return setting.Errorf("%s was trained on long texts, which sentence-transformers would truncate; use %s "+
			"adapter, which reads them whole, or train with %s %d", r.Source, format,
			setting.Name("max-source-length"), adapter.WindowLength(saved.Metadata))
	}
	return nil
}

// Write writes the export to r.Out.
func (r *Request) Write() error {
	if err := r.CheckFormat(); err != nil {
		return err
	}
	if r.Merges() {
		return r.writeModel(r.Adapter, r.Logger)
	}
	return r.writeAdapter(r.Adapter, r.Facts, r.Logger)
}

// mergesAsClassifier reports whether an adapter can become a model of sentence-transformers.
func mergesAsClassifier(saved adapter.File) bool { return saved.Head != nil && saved.Mergeable() }

// Merges reports whether the format includes the base model.
func (r *Request) Merges() bool { return r.Format == FormatMerged || r.Format == FormatGGUF }

// tokenization returns the adapter's tokenizer, with the directory of its vocabulary.
func (r *Request) tokenization(saved adapter.File) (adapter.Tokenization, error) {
	var modelFiles fs.FS = tiny.FS()
	if r.Model != "" {
		modelFiles = fsutil.DirFS(r.Model)
	}

	base, err := tokenizer.OpenFS(modelFiles, tiny.NameOf(r.Model))
	if err != nil {
		return adapter.Tokenization{}, err
	}

	trained, err := saved.Tokenization(base, false)
	if err != nil {
		return trained, setting.Errorf("adapter %s: %w", r.Source, err)
	}
	if trained.Files == nil {
		trained.Files = modelFiles
	}
	return trained, nil
}

// writeDir creates r.Out atomically, or fills it if it is empty. With r.Force, it replaces the
// earlier export in a directory that is not empty.
func (r *Request) writeDir(writeFiles func(dir string) error) error {
	write := func(dir string) error { return owned.In(dir, "export").Replace(writeFiles) }
	entries, err := os.ReadDir(r.Out)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		err = checkpoint.CreateDir(r.Out, write)
	case err != nil:
	case len(entries) == 0 || r.Force:
		err = write(r.Out) // The directory stays, because it may be a mount point or the working directory.
	default:
		err = setting.Errorf("it already contains %s; choose an empty or new directory, or pass %s",
			entries[0].Name(), setting.Name("force"))
	}

	if err != nil {
		return setting.Errorf("export to %s: %w", r.Out, err)
	}
	return nil
}
