package checkpoint

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/dptune/dpt/internal/fault"
	"github.com/dptune/dpt/internal/fsutil"
)

// Names of the files in a model directory, as Transformers writes them.
const (
	configFile  = "config.json"
	weightsFile = "model.safetensors"
	indexFile   = "model.safetensors.index.json"

	generationFile = "generation_config.json"

	torchFile      = "pytorch_model.bin"
	torchIndexFile = "pytorch_model.bin.index.json"
)

// maxJSON limits a model directory's JSON files, in bytes. The index of a
// model of 10,000 tensors is about 1 MB.
const maxJSON = 64 << 20

// Model is an open model directory with a configuration and possibly sharded weights. It is safe
// for concurrent use, except for Close, which invalidates all returned data.
type Model struct {
	name    string
	files   map[string][]byte // configuration files by name
	shards  map[string]*File  // by file name
	tensors map[string]*File  // by tensor name
}

// source gives access to a model's files, by their names in the model directory.
type source struct {
	read func(file string) ([]byte, error) // reads a JSON file
	open func(file string) (*File, error)  // opens a weights file
	*probe
}

// OpenModel opens a model directory as Transformers' save_pretrained writes it:
// config.json, and the first of model.safetensors, the shards that
// model.safetensors.index.json names, pytorch_model.bin, and the shards that
// pytorch_model.bin.index.json names. Weights are memory-mapped.
func OpenModel(dir string) (*Model, error) {
	st, err := os.Stat(dir)
	if err != nil {
		return nil, fmt.Errorf("open model %s: %w; want a directory with %s and %s",
			dir, fsutil.StripPath(err), configFile, weightsFile)
	}
	if !st.IsDir() {
		return nil, fmt.Errorf("open model %s: is a file, want a directory with %s and %s",
			dir, configFile, weightsFile)
	}

	fsys := fsutil.DirFS(dir)
	return openModel(dir, source{
		read:  func(file string) ([]byte, error) { return readSmall(fsys, file) },
		open:  func(file string) (*File, error) { return Open(filepath.Join(dir, filepath.FromSlash(file))) },
		probe: &probe{fsys: fsys},
	})
}

// OpenModelFS reads a model from the root of fsys into memory. The name appears in messages.
func OpenModelFS(fsys fs.FS, name string) (*Model, error) {
	return openModel(name, source{
		read: func(file string) ([]byte, error) { return readSmall(fsys, file) },
		open: func(file string) (*File, error) {
			data, err := fs.ReadFile(fsys, file)
			if err != nil {
				return nil, fmt.Errorf("read %s: %w", file, fsutil.StripPath(err))
			}
			f, err := parseWeights(file, data)
			if err == nil {
				f.sums = new(tensorSums)
			}
			return f, err
		},
		probe: &probe{fsys: fsys},
	})
}

// Reopen returns a new handle that shares the weights and digest of m. Closing the handle does not
// close m, which must outlive it.
func (m *Model) Reopen(name string) *Model {
	return &Model{
		name:    name,
		files:   m.files,
		tensors: maps.Clone(m.tensors),
	}
}

func openModel(name string, src source) (*Model, error) {
	m := &Model{name: name, shards: make(map[string]*File), tensors: make(map[string]*File)}
	err := m.load(src)
	err = cmp.Or(src.err, err)
	if err != nil {
		return nil, fmt.Errorf("open model %s: %w", name, errors.Join(err, m.Close()))
	}
	return m, nil
}

func (m *Model) load(src source) error {
	if !src.has(configFile) {
		return fault.Missing(fmt.Errorf("%s is missing", configFile))
	}

	m.files = map[string][]byte{}
	for _, name := range ConfigFiles() {
		if !src.has(name) {
			continue
		}
		data, err := src.read(name)
		if err != nil {
			return err
		}
		m.files[name] = data
	}

	var object map[string]json.RawMessage
	if err := json.Unmarshal(m.files[configFile], &object); err != nil {
		return fmt.Errorf("%s: %w", configFile, err)
	}

	file, index, err := FindWeights(src.has)
	switch {
	case err != nil:
		// Give a specific error for TensorFlow and Flax checkpoints.
		for _, other := range []string{"tf_model.h5", "flax_model.msgpack"} {
			if src.has(other) {
				return fmt.Errorf("found %s, want %s or %s: save the model again with safe_serialization=True",
					other, weightsFile, indexFile)
			}
		}
		return fmt.Errorf("%w: %w", fsutil.ErrIncomplete, err)
	case index != "":
		return m.loadIndex(src, index)
	}

	return m.loadFile(src, file)
}

func (m *Model) loadFile(src source, file string) error {
	f, err := src.open(file)
	if err != nil {
		return err
	}

	m.shards[file] = f
	for _, name := range f.names {
		m.tensors[name] = f
	}

	if len(m.tensors) == 0 {
		return fmt.Errorf("%s holds no tensor", file)
	}
	return nil
}

func (m *Model) loadIndex(src source, index string) error {
	data, err := src.read(index)
	if err != nil {
		return err
	}
	weightMap, err := parseIndex(data)
	if err != nil {
		return fmt.Errorf("%s: %w", index, err)
	}
	return m.loadShards(src, index, weightMap)
}

// loadShards takes the tensors from the shards, as Transformers does. An index may also list tied
// tensors that no shard holds, like that of Flan-T5-XL.
func (m *Model) loadShards(src source, index string, weightMap map[string]string) error {
	for _, name := range slices.Sorted(maps.Keys(weightMap)) {
		shard := weightMap[name]
		if m.shards[shard] == nil {
			if !src.has(shard) {
				return fmt.Errorf("%w: shard %s is missing: %s says it holds tensor %s",
					fsutil.ErrIncomplete, shard, index, name)
			}
			if err := m.loadFile(src, shard); err != nil {
				return err
			}
		}
	}

	// If several shards hold a tensor, the index chooses one.
	for name, shard := range weightMap {
		if m.shards[shard].Has(name) {
			m.tensors[name] = m.shards[shard]
		}
	}

	// A model reports any other tensor that it lacks, but would use its embeddings in place of this one.
	const head = "lm_head.weight"
	if shard := weightMap[head]; shard != "" && !m.Has(head) && !m.shards[shard].alias[head] && m.isUntied() {
		return fmt.Errorf("shard %s lacks tensor %s, which %s says it holds", shard, head, index)
	}
	return nil
}

// isUntied reports whether the config gives the model an output projection of its own.
func (m *Model) isUntied() bool {
	var config struct {
		Tied *bool `json:"tie_word_embeddings"`
	}
	return json.Unmarshal(m.files[configFile], &config) == nil && config.Tied != nil && !*config.Tied
}

// parseIndex reads {"metadata": …, "weight_map": {tensor: shard}} and refuses
// shard names that lead out of the model directory.
func parseIndex(data []byte) (map[string]string, error) {
	dec := json.NewDecoder(bytes.NewReader(data))
	var weightMap map[string]string
	err := eachField(dec, func(key string) error {
		if key != "weight_map" {
			var skip json.RawMessage
			return dec.Decode(&skip)
		}

		weightMap = make(map[string]string)
		return eachField(dec, func(name string) error {
			tok, err := dec.Token()
			if err != nil {
				return err
			}

			shard, ok := tok.(string)
			if !ok {
				return fmt.Errorf("weight_map: shard of tensor %s is not a string", name)
			}
			if !fs.ValidPath(shard) || shard == "." || strings.ContainsAny(shard, `\:`) {
				return fmt.Errorf("weight_map: shard %q of tensor %s is not the name of a file in the model directory",
					shard, name)
			}

			weightMap[name] = shard
			return nil
		})
	})
	if err != nil {
		return nil, err
	}
	if dec.More() {
		return nil, errors.New("text after the closing brace")
	}
	if len(weightMap) == 0 {
		return nil, errors.New("weight_map is missing or empty")
	}

	return weightMap, nil
}

// Name returns the directory, or the name given to OpenModelFS.
func (m *Model) Name() string { return m.name }

// Config returns the bytes of config.json.
func (m *Model) Config() []byte { return m.File(configFile) }

// File returns the content of one of ConfigFiles, or nil if the model lacks it.
func (m *Model) File(name string) []byte { return bytes.Clone(m.files[name]) }

// Names returns the names of all tensors, sorted.
func (m *Model) Names() []string { return slices.Sorted(maps.Keys(m.tensors)) }

// Has reports whether the model has a tensor of that name.
func (m *Model) Has(name string) bool { return m.tensors[name] != nil }

// Shape returns the shape of a tensor, or nil if the model lacks it.
func (m *Model) Shape(name string) []int {
	if !m.Has(name) {
		return nil
	}
	t, _ := m.tensors[name].Tensor(name)
	return t.Shape
}

// Float32 returns the named tensor in row-major order, or an error if its shape differs. See
// [Tensor.Float32] for conversion and ownership.
func (m *Model) Float32(name string, shape ...int) ([]float32, error) {
	t, err := m.tensor(name, shape)
	if err != nil {
		return nil, err
	}
	v, err := t.Float32()
	if err != nil {
		return nil, fmt.Errorf("read %s: %w", m.tensors[name].name, err)
	}
	return v, nil
}

// ReadRows is like Float32 for a matrix, but passes use a few rows at a time, which it must not keep. It
// allocates only that much, whatever the tensor's dtype and alignment.
func (m *Model) ReadRows(name string, rows, cols int, use func(values []float32)) error {
	if err := m.Check(name, rows, cols); err != nil {
		return err
	}

	const blockRows = 16
	t, _ := m.tensor(name, []int{rows, cols}) // It has been checked.
	for values := range t.chunks(blockRows * max(cols, 1)) {
		use(values)
	}
	return nil
}

// Check validates a tensor like Float32, without reading its data.
func (m *Model) Check(name string, shape ...int) error {
	t, err := m.tensor(name, shape)
	if err != nil {
		return err
	}
	if err := t.check(); err != nil {
		return fmt.Errorf("read %s: %w", m.tensors[name].name, err)
	}
	return nil
}

func (m *Model) tensor(name string, shape []int) (Tensor, error) {
	f := m.tensors[name]
	if f == nil {
		return Tensor{}, fmt.Errorf("read model %s: tensor %s is missing, want shape %v", m.name, name, shape)
	}

	t, err := f.Tensor(name)
	if err != nil {
		return Tensor{}, err
	}
	if !slices.Equal(t.Shape, shape) {
		return Tensor{}, fmt.Errorf("read %s: tensor %s: shape %v, want %v", f.name, name, t.Shape, shape)
	}

	return t, nil
}

// Close releases the weights. Slices from Float32 must not be used after.
func (m *Model) Close() error {
	var errs []error
	for _, name := range slices.Sorted(maps.Keys(m.shards)) {
		errs = append(errs, m.shards[name].Close())
	}
	m.shards = nil
	m.tensors = nil
	return errors.Join(errs...)
}

// probe tests whether files exist. If err is set, an answer may have been wrong.
type probe struct {
	fsys fs.FS
	err  error // err is the first failure that does not show a file to be missing.
}

func (p *probe) has(file string) bool {
	st, err := fs.Stat(p.fsys, file)
	if !fault.IsMissing(err) {
		p.err = cmp.Or(p.err, err)
	}
	return err == nil && !st.IsDir()
}

// readSmall reads a file of at most maxJSON bytes.
func readSmall(fsys fs.FS, file string) ([]byte, error) {
	data, err := fsutil.ReadAtMost(fsys.Open, file, maxJSON)
	if err == nil {
		err = CheckLFS(data)
	}
	if err != nil {
		return nil, fmt.Errorf("read %s: %w", file, fsutil.StripPath(err))
	}

	return data, nil
}
