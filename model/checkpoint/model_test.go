package checkpoint

import (
	"encoding/json"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

const lfsPointer = "version https://git-lfs.github.com/spec/v1\noid sha256:4d7a\nsize 242013376\n"

const tinyConfig = `{"model_type": "t5", "d_model": 2, "num_layers": 1, "vocab_size": 3}`

// file returns a safetensors file with the given tensors, each 2 wide.
func file(t *testing.T, tensors map[string][]float32) []byte {
	t.Helper()
	var list []Tensor
	for name, v := range tensors {
		list = append(list, F32(name, []int{len(v) / 2, 2}, v))
	}
	data, err := encode(list, map[string]string{"format": "pt"})
	require.NoError(t, err)
	return data
}

var (
	one = map[string][]float32{"a": {1, 2}, "shared.weight": {3, 4, 5, 6}}
	two = map[string][]float32{"b": {7, 8}}
	all = map[string][]float32{"a": {1, 2}, "shared.weight": {3, 4, 5, 6}, "b": {7, 8}}
)

const index = `{"metadata": {"total_size": 32}, "weight_map": {
	"a": "model-00001-of-00002.safetensors",
	"shared.weight": "model-00001-of-00002.safetensors",
	"b": "model-00002-of-00002.safetensors"
}}`

// write puts files into a new directory.
func write(t *testing.T, files map[string][]byte) string {
	t.Helper()
	dir := t.TempDir()
	for name, data := range files {
		require.NoError(t, os.WriteFile(filepath.Join(dir, name), data, 0o666))
	}
	return dir
}

func toFS(files map[string][]byte) fs.FS {
	out := fstest.MapFS{}
	for name, data := range files {
		out[name] = &fstest.MapFile{Data: data}
	}
	return out
}

func whole(t *testing.T) map[string][]byte {
	return map[string][]byte{"config.json": []byte(tinyConfig), "model.safetensors": file(t, all)}
}

func sharded(t *testing.T) map[string][]byte {
	return map[string][]byte{
		"config.json":                      []byte(tinyConfig),
		"model.safetensors.index.json":     []byte(index),
		"model-00001-of-00002.safetensors": file(t, one),
		"model-00002-of-00002.safetensors": file(t, two),
	}
}

func with(files map[string][]byte, name, data string) map[string][]byte {
	files[name] = []byte(data)
	return files
}

// alsoListing returns a sharded model whose index assigns one more tensor to the first shard.
func alsoListing(t *testing.T, tensor string) map[string][]byte {
	entry := `"` + tensor + `": "model-00001-of-00002.safetensors", `
	return with(sharded(t), indexFile, strings.Replace(index, `"a":`, entry+`"a":`, 1))
}

func TestTensorsComeFromTheShards(t *testing.T) {
	m, err := OpenModelFS(toFS(whole(t)), "whole")
	want := digest(t, m, err)

	for name, files := range map[string]map[string][]byte{
		"a tied table":       alsoListing(t, "encoder.embed_tokens.weight"),
		"a tied head":        alsoListing(t, "lm_head.weight"),
		"the wrong shard":    with(sharded(t), indexFile, strings.Replace(index, "00001-of", "00002-of", 1)),
		"an unlisted tensor": with(sharded(t), indexFile, strings.Replace(index, `"a":`, `"c":`, 1)),
	} {
		m, err := OpenModelFS(toFS(files), name)
		assert.Equal(t, want, digest(t, m, err), name)
	}
}

func digest(t *testing.T, m *Model, err error) [32]byte {
	t.Helper()
	require.NoError(t, err)
	d, err := m.Digest(nil)
	require.NoError(t, err)
	return d
}

func TestModel(t *testing.T) {
	for name, files := range map[string]map[string][]byte{"one file": whole(t), "shards": sharded(t)} {
		dir := write(t, files)
		onDisk, err := OpenModel(dir)
		require.NoError(t, err)
		inMemory, err := OpenModelFS(toFS(files), "memory")
		require.NoError(t, err)
		assert.Equal(t, dir, onDisk.Name(), name)
		assert.Equal(t, "memory", inMemory.Name(), name)

		for _, m := range []*Model{onDisk, inMemory} {
			assert.Equal(t, tinyConfig, string(m.Config()), name)
			assert.Equal(t, []string{"a", "b", "shared.weight"}, m.Names(), name)

			for tensor, want := range all {
				got, err := m.Float32(tensor, len(want)/2, 2)
				require.NoErrorf(t, err, "%s: %s", name, tensor)
				assert.Equalf(t, want, got, "%s: %s", name, tensor)
			}
			assert.Truef(t, m.Has("a"), "%s: Has is wrong", name)
			assert.Falsef(t, m.Has("c"), "%s: Has is wrong", name)

			_, err := m.Float32("c", 1, 2)
			assert.EqualError(t, err, "read model "+m.Name()+": tensor c is missing, want shape [1 2]", name)

			_, err = m.Float32("b", 2, 1)
			require.Error(t, err, name)
			assert.Truef(t, strings.HasSuffix(err.Error(), ".safetensors: tensor b: shape [1 2], want [2 1]"),
				"%s: error %v", name, err)

			for _, tensor := range []string{"a", "b", "c"} {
				for _, shape := range [][]int{{1, 2}, {2, 1}} {
					_, want := m.Float32(tensor, shape...)
					got := m.Check(tensor, shape...)
					assert.Equalf(t, fmt.Sprint(want), fmt.Sprint(got),
						"%s: Check of %s %v fails with %v, Float32 with %v", name, tensor, shape, got, want)
				}
			}
			assert.NoError(t, m.Close())
		}
	}
}

func TestDigest(t *testing.T) {
	open := func(files map[string][]byte) [32]byte {
		m, err := OpenModelFS(toFS(files), "memory")
		return digest(t, m, err)
	}
	want := open(whole(t))
	assert.Equal(t, want, open(sharded(t)), "the digest depends on the sharding")

	m, err := OpenModelFS(toFS(whole(t)), "memory")
	require.NoError(t, err)
	got, err := m.Digest([]byte("another architecture"))
	require.NoError(t, err)
	assert.NotEqual(t, want, got)

	for _, change := range []func(map[string][]float32){
		func(m map[string][]float32) { m["b"] = []float32{7, 9} },
		func(m map[string][]float32) { m["c"] = m["b"]; delete(m, "b") },
		func(m map[string][]float32) { delete(m, "b") },
		func(m map[string][]float32) { m["a"], m["b"] = m["b"], m["a"] },
	} {
		changed := maps.Clone(all)
		change(changed)
		files := whole(t)
		files["model.safetensors"] = file(t, changed)
		assert.NotEqualf(t, want, open(files), "the digest is the same with %v", changed)
	}
}

func TestOpenModelRefuses(t *testing.T) {

	without := func(files map[string][]byte, name string) map[string][]byte {
		delete(files, name)
		return files
	}

	for _, c := range []struct {
		name  string
		files map[string][]byte
		want  string
	}{
		{"empty", nil, "config.json is missing"},
		{"no weights", map[string][]byte{"config.json": []byte(tinyConfig)},
			"found none of model.safetensors, model.safetensors.index.json, pytorch_model.bin and " +
				"pytorch_model.bin.index.json"},
		{"pickle", map[string][]byte{"config.json": []byte(tinyConfig), "pytorch_model.bin": {1}},
			"pytorch_model.bin: not a torch.save archive"},
		{"other framework", map[string][]byte{"config.json": []byte(tinyConfig), "tf_model.h5": {1}},
			"found tf_model.h5, want model.safetensors or model.safetensors.index.json"},
		{"weights not fetched", with(whole(t), "model.safetensors", lfsPointer),
			"model.safetensors: is a Git LFS pointer, not the file itself: fetch it with git lfs pull"},
		{"shard not fetched", with(sharded(t), "model-00002-of-00002.safetensors", lfsPointer),
			"model-00002-of-00002.safetensors: is a Git LFS pointer"},
		{"pickle not fetched",
			map[string][]byte{"config.json": []byte(tinyConfig), "pytorch_model.bin": []byte(lfsPointer)},
			"pytorch_model.bin: is a Git LFS pointer"},
		{"config not fetched", with(whole(t), "config.json", lfsPointer), "config.json: is a Git LFS pointer"},
		{"config not JSON", with(whole(t), "config.json", "{"), "config.json: unexpected end of JSON input"},
		{"config an array", with(whole(t), "config.json", "[]"), "config.json: json: cannot unmarshal array"},
		{"truncated weights", with(whole(t), "model.safetensors", string(file(t, all)[:100])),
			"the file is truncated; download or copy it again"},
		{"no tensors", with(whole(t), "model.safetensors", string(file(t, nil))), "model.safetensors holds no tensor"},
		{"missing shard", without(sharded(t), "model-00002-of-00002.safetensors"),
			"shard model-00002-of-00002.safetensors is missing: model.safetensors.index.json says it holds tensor b"},
		{"missing head", with(alsoListing(t, "lm_head.weight"), "config.json", `{"tie_word_embeddings": false}`),
			"shard model-00001-of-00002.safetensors lacks tensor lm_head.weight, which model.safetensors.index.json"},
		{"truncated shard", with(sharded(t), "model-00002-of-00002.safetensors", "123"),
			"model-00002-of-00002.safetensors: file is 3 bytes"},
		{"index not JSON", with(sharded(t), "model.safetensors.index.json", "{"),
			"model.safetensors.index.json: unexpected end of JSON input"},
		{"no weight map", with(sharded(t), "model.safetensors.index.json", "{}"), "weight_map is missing or empty"},
		{"shard not a string", with(sharded(t), "model.safetensors.index.json", `{"weight_map":{"a":1}}`),
			"shard of tensor a is not a string"},
		{"tensor twice", with(sharded(t), "model.safetensors.index.json", `{"weight_map":{"a":"x","a":"y"}}`),
			`"a" appears twice`},
		{"parent", with(sharded(t), "model.safetensors.index.json", `{"weight_map":{"a":"../x.safetensors"}}`),
			`shard "../x.safetensors" of tensor a is not the name of a file in the model directory`},
		{"absolute", with(sharded(t), "model.safetensors.index.json", `{"weight_map":{"a":"/etc/passwd"}}`),
			`shard "/etc/passwd" of tensor a is not`},
		{"inner parent", with(sharded(t), "model.safetensors.index.json", `{"weight_map":{"a":"x/../../y"}}`),
			`of tensor a is not the name`},
		{"backslash", with(sharded(t), "model.safetensors.index.json", `{"weight_map":{"a":"..\\x"}}`),
			`of tensor a is not the name`},
		{"drive", with(sharded(t), "model.safetensors.index.json", `{"weight_map":{"a":"C:x"}}`),
			`of tensor a is not the name`},
		{"empty name", with(sharded(t), "model.safetensors.index.json", `{"weight_map":{"a":""}}`),
			`of tensor a is not the name`},
	} {
		t.Run(c.name, func(t *testing.T) {
			dir := write(t, c.files)
			_, err := OpenModel(dir)
			require.Error(t, err)
			assert.Truef(t, strings.HasPrefix(err.Error(), "open model "+dir+": "), "error %v", err)
			assert.ErrorContains(t, err, c.want)

			_, err = OpenModelFS(toFS(c.files), "memory")
			assert.ErrorContains(t, err, c.want, "in memory")
		})
	}

	missing := filepath.Join(t.TempDir(), "none")
	_, err := OpenModel(missing)
	assert.EqualError(t, err, "open model "+missing+
		": no such file or directory; want a directory with config.json and model.safetensors",
		"missing directory")

	dir := write(t, whole(t))
	_, err = OpenModel(filepath.Join(dir, "config.json"))
	assert.ErrorContains(t, err, "is a file, want a directory", "a file")
}

func FuzzIndex(f *testing.F) {
	f.Add([]byte(index))
	f.Add([]byte(`{"weight_map":{"a":"../x"}}`))
	f.Add([]byte(`{"weight_map":{"a":"b"}}{}`))

	f.Fuzz(func(t *testing.T, data []byte) {
		m, err := parseIndex(data)
		if err != nil {
			return
		}
		require.Truef(t, json.Valid(data), "accepted %q, which is not JSON", data)

		for tensor, shard := range m {
			require.Truef(t, filepath.IsLocal(filepath.FromSlash(shard)),
				"shard %q of %s leads out of the directory", shard, tensor)
		}
	})
}

// TestReopen: a reopened model has the first one's weights and digest, and closing it leaves the
// first one open.
func TestReopen(t *testing.T) {
	m, err := OpenModelFS(toFS(whole(t)), "first")
	require.NoError(t, err)
	other := m.Reopen("other")
	want, err := m.Digest(nil)
	got, err2 := other.Digest(nil)
	require.NoError(t, err)
	require.NoError(t, err2)
	assert.Equal(t, want, got)
	assert.Equal(t, "other", other.Name())
	assert.True(t, other.Has("a"))
	assert.Equal(t, tinyConfig, string(other.Config()))
	assert.NoError(t, other.Close())

	v, err := m.Float32("a", 1, 2)
	require.NoError(t, err, "after the other one is closed")
	assert.Equal(t, float32(2), v[1], "after the other one is closed")
	assert.False(t, other.Has("a"), "after the other one is closed")
	assert.NoError(t, m.Close())
}
