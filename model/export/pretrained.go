package export

import (
	_ "embed" // The Python module is embedded.
	"encoding/json"
	"fmt"
	"maps"
	"slices"

	"github.com/dptune/dpt/dataset/tokenizer"
	"github.com/dptune/dpt/model"
	"github.com/dptune/dpt/model/adapter"
	"github.com/dptune/dpt/model/checkpoint"
)

// This file writes an adapter as a directory that Python loads with from_pretrained, without a copy
// of the base model.
//
// An adapter of a T5 or an encoder gets modeling_dpt.py, which is the same for all adapters, and a
// config.json that describes the adapter to it. Any adapter also has PEFT's format if that is exact.
// "make python-test" compares both with package pipeline.

const (
	// ModuleFile is the name of the Python module.
	ModuleFile = adapter.ModuleFile
	// ConfigFile is the name of the module's config.
	ConfigFile = "config.json"

	moduleName = "modeling_dpt"
)

//go:embed modeling_dpt.py
var module []byte

// Pretrained is an adapter with everything that its directory describes.
type Pretrained struct {
	File adapter.File
	Base adapter.Base
	// BaseModel is a directory or a hub name, which may end with @COMMIT. It is empty if unknown.
	BaseModel string
	// OpenModel opens the base model. It may be nil unless [NeedsModel] reports true, and the directory
	// then has only PEFT's format, because the module's probe needs the model.
	OpenModel func() (*checkpoint.Model, error)
	// Tokenizer is the adapter's tokenizer. It may be nil if OpenModel is.
	Tokenizer tokenizer.Tokenizer
	// TokenizerFiles is the result of [export.TokenizerFiles]. It may be nil if OpenModel is.
	TokenizerFiles map[string][]byte
	Facts          []adapter.Fact // Facts are listed in the model card.
	// Interim limits the probe to the tokenizer. Running the model takes seconds, which would exceed the
	// steps between two best states of a short job.
	Interim bool
}

// NeedsModel reports whether Python cannot load an adapter unless [WritePretrained] reads the base model.
func NeedsModel(file adapter.File) bool { return file.NeedsKV() || !file.LoadsInPEFT() }

// PretrainedFiles returns the names of the files that [WritePretrained] may write, given Adapter.TokenizerFiles.
func PretrainedFiles(tokenizerFiles map[string][]byte) []string {
	names := slices.AppendSeq(adapter.PEFTFiles(), maps.Keys(tokenizerFiles))
	names = append(names, tokenizer.ConfigFile, ModuleFile, ConfigFile)
	slices.Sort(names)
	return slices.Compact(names)
}

// WritePretrained writes an adapter to dir, which it creates if needed. It replaces each file atomically, and
// deletes none, so the caller must remove the files of another adapter first.
// If it needs the base model, it reads one weight matrix at a time.
func WritePretrained(dir string, a Pretrained) error {
	files, err := pretrainedTokenizerFiles(a)

	// The module cannot load a model without a name, such as the embedded one, so its probe would be wasted.
	addsModule := a.OpenModel != nil && a.BaseModel != "" && !a.Base.DecoderOnly
	if err == nil && (addsModule || NeedsModel(a.File)) {
		err = a.readModel(files)
	}
	if err == nil {
		err = WriteFiles(dir, files)
	}

	if err != nil {
		return fmt.Errorf("export adapter %s: %w", dir, err)
	}
	return adapter.ExportPEFT(dir, a.File, a.BaseModel, a.Base, a.Facts...)
}

// WritePretrainedTokenizer writes only the tokenizer's files, as [WritePretrained] does.
func WritePretrainedTokenizer(dir string, a Pretrained) error {
	files, err := pretrainedTokenizerFiles(a)
	if err != nil {
		return err
	}
	return WriteFiles(dir, files)
}

// readModel adds what depends on the base model's weights: the keys and values of a.File, and the
// module with its config to files.
func (a *Pretrained) readModel(files map[string][]byte) error {
	ckpt, err := a.OpenModel()
	if err != nil {
		return err
	}
	defer ckpt.Close()

	a.File, err = model.ForPEFT(ckpt, a.File)
	if err != nil || a.Base.DecoderOnly {
		return err
	}

	c, err := newPretrainedConfig(*a, ckpt)
	if err != nil {
		return err
	}
	files[ModuleFile] = module
	files[ConfigFile], err = json.MarshalIndent(c, "", "  ")
	return err
}
