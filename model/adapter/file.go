package adapter

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"math"
	"os"
	"path/filepath"
	"runtime/debug"
	"slices"
	"strings"

	"github.com/dptune/dpt/dataset/tokenizer"
	"github.com/dptune/dpt/internal/fault"
	"github.com/dptune/dpt/model/checkpoint"
)

// Names of the tensors in adapter.safetensors, and of the prompt in an adapter
// that PEFT wrote.
const (
	tensorA      = "A"
	tensorB      = "B"
	tensorPrompt = "prompt"
	tensorPEFT   = "prompt_embeddings"
	tensorKV     = "past_key_values"
)

// adapterVersion is stored in the metadata under keyVersion. Change it when older builds would
// misread an adapter. Files without a version, such as PEFT's, have version 1.
const keyVersion, adapterVersion = "dpt_format", "1"

// extendedVersion marks an adapter with parts that a reader of adapterVersion cannot apply.
const extendedVersion = "2"

// File is a saved adapter for a model whose d_model is Dim (e). It has at least one of four parts:
// a soft prompt of Length (c) embeddings, per-layer prompts, LoRA factors and a head.
type File struct {
	Length     int
	Dim        int               // For a head or keys and values alone, Read sets it to their width.
	Embeddings []float32         // c×e, row-major: row i is virtual token i
	Factors    []Factor          // sorted by name; nil if the embeddings themselves were trained
	Prefix     *Prefix           // optional; excludes Embeddings and LoRA
	LoRA       *LoRA             // optional
	Head       *Head             // optional
	Metadata   map[string]string // free-form, as in a safetensors file
	FineTuned  bool              // set if there are no tensors because the model itself was trained

	config *peftConfig // config is nil unless the adapter was read with its adapter_config.json.
	files  fs.FS       // files is the directory that may hold the adapter's tokenizer, or nil.
}

// Factor is a trained tensor from which package prompt computes the embeddings, such as A or B in
// DPT. In a per-layer prompt, its name follows the sublayer's and a dot.
type Factor struct {
	Name  string
	Shape []int
	Data  []float32 // row-major
}

// Factor returns the named factor.
func (file File) Factor(name string) (Factor, bool) {
	for _, f := range file.Factors {
		if f.Name == name {
			return f, true
		}
	}
	return Factor{}, false
}

// Validate checks that the sizes are consistent and all values are finite.
func (file File) Validate() error {
	err := errors.Join(file.Prefix.Validate(file.Dim), file.LoRA.Validate(), file.Head.Validate(file.Head.Features()))
	if err != nil {
		return err
	}
	if file.Length > MaxPromptLength {
		return fmt.Errorf("prompt of length %d, want at most %d", file.Length, MaxPromptLength)
	}
	if file.Prefix != nil && (file.Length > 0 || file.LoRA != nil) {
		return errors.New("per-layer prompts cannot be combined with an input prompt or LoRA")
	}

	empty := file.Length == 0 && file.Prefix == nil && file.LoRA == nil && file.Head == nil && !file.FineTuned
	if file.Length < 0 || empty || file.Dim <= 0 {
		return fmt.Errorf("prompt of length %d and dimension %d, want both positive", file.Length, file.Dim)
	}

	embeddings := Factor{tensorPrompt, []int{file.Length, file.Dim}, file.Embeddings}
	for _, t := range append([]Factor{embeddings}, file.Factors...) {
		want := 1
		for _, d := range t.Shape {
			want *= d
		}

		if len(t.Data) != want {
			return fmt.Errorf("tensor %s: %d elements, want %d", t.Name, len(t.Data), want)
		}

		for i, v := range t.Data {
			if math.IsNaN(float64(v)) || math.IsInf(float64(v), 0) {
				return fault.Numericf("tensor %s: element %d is %v, want a finite value", t.Name, i, v)
			}
		}
	}

	for i, t := range file.Factors {
		unsorted := i > 0 && t.Name <= file.Factors[i-1].Name
		if unsorted || t.Name == tensorPrompt || t.Name == tensorPEFT {
			return fmt.Errorf("tensor %s: factors must be sorted by name, unique, and named differently from "+
				"the embeddings",
				t.Name)
		}
	}

	return nil
}

// Write atomically writes an adapter to path as safetensors: "prompt" [c,e], and its other tensors
// under their names.
func Write(path string, file File) error {
	if err := file.Validate(); err != nil {
		return fmt.Errorf("write %s: %w", path, err)
	}
	return file.write(path, append(file.Tensors(tensorPrompt), file.Factors...), nil)
}

// Read reads a file written by Write. It also accepts a file with only "prompt", a
// file with only "A" and "B", and a PEFT prompt-tuning, prefix-tuning or LoRA adapter (its
// directory or weights file), or a run's output directory. Tensors may be F32, F16, BF16 or F64.
//
// The file may be untrusted: its sizes are checked before any tensor is read.
func Read(path string) (File, error) {
	path = cmp.Or(InRun(path), path)
	_, noAdapter := os.Stat(filepath.Join(path, adapterConfig)) // One that was saved beside a model wins.
	if _, err := os.Stat(filepath.Join(path, FineTunedFile)); err == nil && noAdapter != nil {
		return readFineTuned(path)
	} else if fault.IsIO(err) {
		return File{}, err
	}

	var config *peftConfig
	if dir, ok := adapterDir(path); ok {
		var err error
		config, err = readAdapterConfig(dir)
		if err != nil {
			return File{}, fmt.Errorf("read %s: %w", path, err)
		}
		if dir == path {
			path, err = adapterFile(dir)
			if err != nil {
				return File{}, err
			}
		}
	}

	file, err := readWeights(path, config)
	file.config = config
	file.files = filesBeside(path)
	if err != nil {
		return File{}, err
	}
	if err := cmp.Or(file.Validate(), file.checkConfig()); err != nil {
		return File{}, fmt.Errorf("read %s: %w", path, err)
	}
	if err := file.checkFactors(); err != nil {
		return File{}, fmt.Errorf("read %s: %w", path, err)
	}

	return file, nil
}

// readWeights reads an adapter's weights file. config may be nil.
func readWeights(path string, config *peftConfig) (file File, err error) {
	// Overwriting a memory-mapped file truncates it, after which a read faults.
	previous := debug.SetPanicOnFault(true)
	defer debug.SetPanicOnFault(previous)
	defer func() {
		if e := recover(); e != nil {
			err = fmt.Errorf("read %s: the file is corrupt or changed while it was read: %v", path, e)
		}
	}()

	f, err := checkpoint.Open(path)
	if err != nil {
		return file, err
	}
	defer f.Close()

	err = checkLimits(f)
	if err == nil {
		file, err = readAdapter(f, config)
	}
	if err == nil && f.Has(tensorPEFT) && file.Prefix == nil {
		err = file.dropDecoderVectors(config)
	}

	if err != nil {
		return file, fmt.Errorf("read %s: %w", path, err)
	}
	return file, nil
}

// Files returns the existing files that make up the adapter at path, including its tokenizer's.
func Files(path string) []string {
	existing := func(dir string, names ...string) (files []string) {
		for _, name := range names {
			if _, err := os.Stat(filepath.Join(dir, name)); err == nil {
				files = append(files, filepath.Join(dir, name))
			}
		}
		return files
	}

	path = cmp.Or(InRun(path), path)
	files := existing("", path)
	if dir, ok := adapterDir(path); ok {
		files = existing(dir, FileNames()...)
	}
	if dir := tokenizerDir(path); dir != "" && files != nil {
		files = append(files, existing(dir, tokenizer.Files()...)...)
	}
	return files
}

// adapterDir returns the adapter directory if path is a directory or has the name of a PEFT weights
// file.
func adapterDir(path string) (string, bool) {
	if st, err := os.Stat(path); err == nil && st.IsDir() {
		return path, true
	}
	base := filepath.Base(path)
	return filepath.Dir(path), base == adapterWeights || base == adapterTorch
}

// IsPEFT reports whether dir contains PEFT adapter files.
func IsPEFT(dir string) bool {
	for _, name := range FileNames() {
		if _, err := os.Stat(filepath.Join(dir, name)); err == nil {
			return true
		}
	}
	return false
}

// adapterFile returns the path of the adapter's weights. Like PEFT, it prefers safetensors.
func adapterFile(dir string) (string, error) {
	for _, name := range []string{adapterWeights, adapterTorch} {
		path := filepath.Join(dir, name)
		if _, err := os.Stat(path); err == nil || fault.IsIO(err) {
			return path, err
		}
	}
	return "", fmt.Errorf("read %s: found neither %s nor %s, want an adapter file or a PEFT directory",
		dir, adapterWeights, adapterTorch)
}

func readAdapter(f *checkpoint.File, config *peftConfig) (File, error) {
	file := File{Metadata: maps.Clone(f.Metadata())}
	if version, ok := file.Metadata[keyVersion]; ok && version != adapterVersion && version != extendedVersion {
		return file, fmt.Errorf("got adapter format %.20q, want at most %q; upgrade dpt to read it",
			version, extendedVersion)
	}

	delete(file.Metadata, keyVersion)
	names, err := file.readParts(f, config)
	if err != nil {
		return file, err
	}
	if len(names) == 0 && len(f.Names()) > 0 {
		return file, nil // readParts has read every tensor.
	}

	promptName := tensorPrompt
	if f.Has(tensorPEFT) {
		promptName = tensorPEFT
	}

	// A file may hold the embeddings, the factors A and B, or both.
	factors := f.Has(tensorA) && f.Has(tensorB)
	if !f.Has(promptName) && !factors {
		return file, fmt.Errorf("found the tensors %q, want %q, %q or both %q and %q",
			f.Names(), tensorPrompt, tensorPEFT, tensorA, tensorB)
	}
	if f.Has(tensorA) != f.Has(tensorB) {
		return file, fmt.Errorf("found the tensors %q, want both %q and %q or neither", f.Names(), tensorA, tensorB)
	}

	if f.Has(promptName) {
		m, err := readFactor(f, promptName)
		if err == nil {
			err = m.wantMatrix()
		}
		if err != nil {
			return file, err
		}
		file.Length = m.Shape[0]
		file.Dim = m.Shape[1]
		file.Embeddings = m.Data
	}

	// Every other tensor is a factor.
	for _, name := range names {
		if name == promptName {
			continue
		}
		t, err := readFactor(f, name)
		if err != nil {
			return file, err
		}
		file.Factors = append(file.Factors, t)
	}

	slices.SortFunc(file.Factors, func(a, b Factor) int { return strings.Compare(a.Name, b.Name) })
	if !factors {
		return file, nil
	}

	// A·B must match the shape of the embeddings, and supplies them if they are absent.
	a, _ := file.Factor(tensorA)
	b, _ := file.Factor(tensorB)
	if err := errors.Join(a.wantMatrix(), b.wantMatrix()); err != nil {
		return file, err
	}
	if a.Shape[1] != b.Shape[0] {
		return file, fmt.Errorf("tensors A %v and B %v cannot be multiplied, want [e b] and [b c]", a.Shape, b.Shape)
	}

	if file.Embeddings == nil {
		file.Length = b.Shape[1]
		file.Dim = a.Shape[0]
		file.Embeddings = product(a.Data, b.Data, a.Shape[0], a.Shape[1], b.Shape[1])
	}

	if a.Shape[0] != file.Dim || b.Shape[1] != file.Length {
		return file, fmt.Errorf("tensors A %v and B %v do not make a prompt of shape [%d %d]",
			a.Shape, b.Shape, file.Length, file.Dim)
	}
	return file, nil
}

// readFactor returns a copy of a tensor, which outlives the file.
func readFactor(f *checkpoint.File, name string) (Factor, error) {
	t, err := f.Tensor(name)
	if err != nil {
		return Factor{}, err
	}
	v, err := t.Float32()
	return Factor{Name: name, Shape: t.Shape, Data: slices.Clone(v)}, err
}

func (t Factor) wantMatrix() error {
	if len(t.Shape) != 2 || t.Shape[0] == 0 || t.Shape[1] == 0 {
		return fmt.Errorf("tensor %s: shape %v, want a matrix", t.Name, t.Shape)
	}
	return nil
}

// product returns (A·B)ᵀ, c×e, for A e×b and B b×c. It accumulates sequentially in float64 for
// reproducibility.
func product(a, b []float32, e, k, c int) []float32 {
	out := make([]float32, c*e)
	for i := range c {
		for j := range e {
			var sum float64
			for l := range k {
				sum += float64(float64(a[j*k+l]) * float64(b[l*c+i]))
			}
			out[i*e+j] = float32(sum)
		}
	}
	return out
}
