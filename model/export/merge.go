package export

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"slices"

	"github.com/dptune/dpt/dataset/tokenizer"
	"github.com/dptune/dpt/model"
	"github.com/dptune/dpt/model/adapter"
	"github.com/dptune/dpt/model/checkpoint"
	"github.com/dptune/dpt/model/internal/gguf"
	"github.com/dptune/dpt/model/nn"
)

// Merge returns the tensors of ckpt with a LoRA, which may be nil, added to them. Their elements
// are computed when they are written. rename returns the name that the LoRA and the result use for
// a stored tensor, or "" to omit it.
func Merge(ckpt *checkpoint.Model, lora *adapter.LoRA, rename func(string) string) ([]checkpoint.Tensor, error) {
	pending := map[string]adapter.Module{}
	if lora != nil {
		for _, m := range lora.Modules {
			pending[m.Name+".weight"] = m
		}
	}

	var tensors []checkpoint.Tensor
	seen := map[string]bool{"": true}
	for _, stored := range ckpt.Names() {
		name := rename(stored)
		shape := ckpt.Shape(stored)
		if seen[name] {
			continue
		}

		seen[name] = true
		m, adapted := pending[name]
		adapted = adapted && slices.Equal(shape, []int{m.Out, m.In})
		if adapted {
			delete(pending, name)
		}

		compute := func() ([]float32, error) {
			values, err := ckpt.Float32(stored, shape...)
			if err == nil && adapted {
				values = lora.Merge(m, values)
			}
			return values, err
		}

		tensors = append(tensors,
			checkpoint.Tensor{Name: name, DType: checkpoint.Float32, Shape: shape, Compute: compute})
	}

	if left := slices.Sorted(maps.Keys(pending)); len(left) > 0 {
		return nil, fmt.Errorf("the LoRA for %s fits no tensor of the model", left[0])
	}
	return tensors, nil
}

func sameName(name string) string { return name }

// Transformers writes a model directory to dir. files is the result of [TokenizerFiles].
func Transformers(dir string, lora *adapter.LoRA, ckpt *checkpoint.Model, files map[string][]byte) error {
	tensors, err := Merge(ckpt, lora, sameName)
	if err != nil {
		return err
	}

	extra := maps.Clone(files)
	if data := ckpt.File("generation_config.json"); data != nil {
		extra["generation_config.json"] = nn.WithoutConstraints(data)
	}

	config, err := Float32Config(nn.WithoutConstraints(ckpt.Config()))
	if err != nil {
		return err
	}

	data, err := json.MarshalIndent(config, "", "  ")
	if err != nil {
		return err
	}
	return checkpoint.WriteModel(dir, append(data, '\n'), tensors, extra)
}

// RecordTraining stores an adapter's metadata beside the model in dir, which includes what that training
// has learned. dpt then formats the model's inputs as it would the adapter's.
func RecordTraining(dir string, metadata map[string]string) error {
	m, err := checkpoint.OpenModel(dir)
	if err != nil {
		return err
	}
	defer m.Close()

	identity, err := model.Identify(m, dir)
	if err != nil {
		return err
	}
	fingerprint, err := identity.Fingerprint()
	if err != nil {
		return err
	}

	metadata = maps.Clone(metadata)
	metadata["model_digest"] = fmt.Sprintf("%x", identity.Digest)
	metadata[adapter.FingerprintKey] = fmt.Sprintf("%x", fingerprint)
	return adapter.WriteFineTuned(dir, identity.Dim, metadata)
}

// Float32Config parses a config.json, and sets its data type to that of the results of Merge.
func Float32Config(data []byte) (config map[string]any, _ error) {
	dec := json.NewDecoder(bytes.NewReader(data))
	dec.UseNumber() // Transformers rejects 1 in place of 1.0.
	if err := dec.Decode(&config); err != nil {
		return nil, err
	}
	config["dtype"] = "float32"
	config["torch_dtype"] = "float32"
	return config, nil
}

// signature marks the GGUF files and Modelfiles that a later export may replace.
const signature = "Written by dpt export."

// IsOwnGGUF reports whether the first bytes of a file are those of a file that [GGUF] has written.
func IsOwnGGUF(head []byte) bool {
	return bytes.HasPrefix(head, []byte("GGUF")) && bytes.Contains(head, []byte(signature))
}

// GGUF writes a decoder-only model with its tokenizer and chat template to the file at path.
func GGUF(
	path, name string, lora *adapter.LoRA, arch nn.Architecture, ckpt *checkpoint.Model, tok tokenizer.Tokenizer,
) error {
	family, ok := arch.(gguf.Architecture)
	if !ok {
		return fmt.Errorf("GGUF export supports only decoder-only models, not %s; export for Transformers",
			arch.Info().ModelType)
	}

	tensors, err := Merge(ckpt, lora, sameName)
	if err != nil {
		return err
	}

	file := family.GGUF(tensors)
	file.Metadata["general.name"] = name
	file.Metadata["general.description"] = signature
	if err := file.SetTokenizer(tok, arch.Info().VocabSize, arch.Info().EOS); err != nil {
		return err
	}
	return file.Write(path)
}
