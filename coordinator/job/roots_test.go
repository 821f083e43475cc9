package job

import (
	"bytes"
	"context"
	"errors"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"testing/fstest"

	"github.com/parquet-go/parquet-go"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/dataset/tokenizer"
	"github.com/dptune/dpt/internal/testutil"
	"github.com/dptune/dpt/model/adapter"
	"github.com/dptune/dpt/model/hub"
	"github.com/dptune/dpt/model/hub/hubtest"
	"github.com/dptune/dpt/model/modeltest"
)

func TestCheckRoots(t *testing.T) {
	root := t.TempDir()
	outside := t.TempDir()
	for link, to := range map[string]string{"good/loop": ".", "bad/x": outside, "indirect/x": "../bad"} {
		link = filepath.Join(root, link)
		require.NoError(t, errors.Join(os.Mkdir(filepath.Dir(link), 0o700), os.Symlink(to, link)))
	}

	for suffix, allowed := range map[string]bool{
		"/good": true, "/missing": true,
		"/bad": false, "/bad/x/missing": false, "/indirect": false, "/bad/x/../y": false, "-sibling": false,
	} {
		path := root + suffix
		for _, s := range []Settings{
			{Model: path}, {Data: path}, {Tokenizer: path}, {Options: adapter.Options{Init: path}},
		} {
			err := s.CheckRoots([]string{root})
			assert.Equalf(t, allowed, err == nil, "%s: got %v", suffix, err)
		}
	}
}

func TestTokenizerFilesAreParsed(t *testing.T) {
	for _, name := range tokenizer.Files() {
		dir := fstest.MapFS{"tokenizer_config.json": {Data: []byte(`{"tokenizer_class":"ByT5Tokenizer"}`)}}
		dir[name] = &fstest.MapFile{Data: []byte("PRIVATE KEY")}
		files, err := tokenizer.ReadFiles(dir)
		require.NoError(t, err, name)
		assert.Nil(t, files[name], name)
	}
}

// filesIn writes the model, tokenizer, data and initial adapter of a valid job to dir.
func filesIn(t *testing.T, dir string) Settings {
	s := PaperSettings()
	s.Task = "pairs"
	modeltest.SetMethod(&s.Options, "pt")
	s.PromptLength = 1
	s.EvalEvery = -1
	s.Model = dir + "/model"
	s.Tokenizer = dir + "/tokenizer"
	s.Data = dir
	model := os.DirFS(modeltest.Dir(t))
	testutil.WriteFile(t, dir+"/train.jsonl", []byte(`{"source":"a","target":"b"}`))
	require.NoError(t, errors.Join(os.CopyFS(s.Model, model), os.CopyFS(s.Tokenizer, model)))

	j, err := Load(s, slog.New(slog.DiscardHandler))
	require.NoError(t, err)
	s.Init = dir + "/init.safetensors"
	init := adapter.File{Length: 1, Dim: j.Spec.Dim, Embeddings: make([]float32, j.Spec.Dim)}
	require.NoError(t, adapter.Write(s.Init, init))
	return s
}

func loadThrough(t *testing.T, c *Cache, s Settings) (*Handle, error) {
	request, err := s.Request()
	require.NoError(t, err)
	c.Logger = slog.New(slog.DiscardHandler)
	return c.Load(t.Context(), "id", "name", request)
}

// Each input is replaced by a link after the early check. Only links out of the root fail.
func TestLoadIsConfined(t *testing.T) {
	for _, name := range []string{
		"model", "model/config.json", "model/model.safetensors", "tokenizer", "train.jsonl", "init.safetensors",
	} {
		root := t.TempDir()
		s := filesIn(t, root)
		path := filepath.Join(root, name)
		for _, to := range []string{root, t.TempDir()} {
			c := &Cache{Roots: []string{root}, FindData: func(data string) string {
				target, err := filepath.EvalSymlinks(path)
				err = errors.Join(err, os.Rename(target, to+"/moved"), os.Symlink(to+"/moved", target))
				assert.NoError(t, err)

				return data
			}}
			_, err := loadThrough(t, c, s)
			assert.Equalf(t, to == root, err == nil, "%s linked inside the root: %v; got %v", name, to == root, err)
		}
	}
}

// A started job keeps its revision in the hub cache, which is outside the roots. It is unavailable
// while its data is different or invalid, and loads again once that is restored.
func TestStartedJobWaitsForItsFiles(t *testing.T) {
	root := t.TempDir()
	repo := t.TempDir() + "/models--org--t5"
	commit := strings.Repeat("a", 40)
	s := filesIn(t, root)
	snapshot := repo + "/snapshots/" + commit
	weights := snapshot + "/model.safetensors"
	err := errors.Join(
		os.CopyFS(snapshot, os.DirFS(s.Model)), os.Rename(weights, repo+"/blob"), os.Symlink("../../blob", weights),
	)
	require.NoError(t, err)

	s.Model = snapshot
	started, err := loadThrough(t, new(Cache), s)
	require.NoError(t, err)
	s.Model = "org/t5@dev"
	c := &Cache{Roots: []string{root}, CommittedSpec: func(string) []byte { return started.Spec.Canonical() }}
	c.FindModel = func(_ context.Context, name string) (string, error) {
		return repo + "/snapshots/" + strings.TrimPrefix(name, "org/t5@"), nil
	}

	original := testutil.ReadFile(t, root, "train.jsonl")
	for _, data := range []string{`{"source":"a","target":"c"}`, `{"sour`} {
		testutil.WriteFile(t, root+"/train.jsonl", []byte(data))
		_, err := loadThrough(t, c, s)
		assert.Truef(t, IsUnavailable(err), "%s: got %v, want an unavailable job", data, err)
	}

	testutil.WriteFile(t, root+"/train.jsonl", original)
	testutil.WriteFile(t, root+"/ȺȺȺȺȺȺȺȺ", nil) // This unrelated name is longer in lower case.
	_, err = loadThrough(t, c, s)
	assert.NoError(t, err)
}

// A queue downloads a dataset from the hub to its cache, which is outside the roots.
func TestQueueDownloadsData(t *testing.T) {
	type pair struct {
		Source string `parquet:"source"`
		Target string `parquet:"target"`
	}
	var data bytes.Buffer
	require.NoError(t, parquet.Write(&data, []pair{{"a", "b"}, {"c", "d"}, {"e", "f"}}))

	t.Setenv("HF_ENDPOINT", hubtest.New(t, map[string][]byte{"train-00000-of-00001.parquet": data.Bytes()}).URL)
	t.Setenv("HF_HUB_CACHE", t.TempDir())
	t.Setenv("HF_HUB_OFFLINE", "")
	root := t.TempDir()
	s := filesIn(t, root)
	s.Data = hub.DataPrefix + "o/n"
	require.NoError(t, errors.Join(s.MakeAbsolute(), s.CheckFiles([]string{root})))

	j, err := loadThrough(t, &Cache{Roots: []string{root}}, s)
	require.NoError(t, err)
	assert.Equal(t, 3, j.Spec.TrainExamples)
}

// A job that has not started is unavailable, and not invalid, while its environment is broken.
func TestNewJobWaitsForItsEnvironment(t *testing.T) {
	remove := func(dir string, names ...string) (err error) {
		for _, name := range names {
			err = errors.Join(err, os.RemoveAll(filepath.Join(dir, name)))
		}
		return err
	}
	for name, breakIt := range map[string]func(*Cache, *Settings) error{
		"weights": func(_ *Cache, s *Settings) error { return remove(s.Model, "model.safetensors") },
		"tokenizer": func(_ *Cache, s *Settings) error {
			s.Tokenizer = ""
			return remove(s.Model, tokenizer.Files()...)
		},
		"vocabulary": func(_ *Cache, s *Settings) error {
			config := []byte(`{"tokenizer_class": "T5Tokenizer"}`)
			return os.WriteFile(s.Tokenizer+"/tokenizer_config.json", config, 0o600)
		},
		"shard": func(_ *Cache, s *Settings) error {
			index := []byte(`{"weight_map": {"a": "1.safetensors"}}`)
			testutil.WriteFile(t, s.Model+"/model.safetensors.index.json", index)
			return remove(s.Model, "model.safetensors")
		},
		"evaluation split": func(_ *Cache, s *Settings) error {
			s.EvalSplit = "val"
			s.EvalEvery = 0
			return nil
		},
		"process": func(c *Cache, _ *Settings) error {
			c.StartProcess = func() (io.ReadWriteCloser, error) { return nil, syscall.EMFILE }
			return nil
		},
	} {
		c := new(Cache)
		s := filesIn(t, t.TempDir())
		require.NoError(t, breakIt(c, &s))
		_, err := loadThrough(t, c, s)
		assert.Truef(t, IsUnavailable(err), "%s: got %v, want an unavailable job", name, err)
	}
}

// Submission does not parse archives. Loading does, and an invalid one fails the job.
func TestCheckFilesOpensNoArchive(t *testing.T) {
	dir := t.TempDir()
	testutil.WriteFile(t, dir+"/RTE.zip", []byte("not an archive"))
	for _, data := range []string{dir, dir + "/RTE.zip"} {
		s := PaperSettings()
		s.Data = data
		assert.NoError(t, s.CheckFiles(nil))

		_, err := loadThrough(t, new(Cache), s)
		require.Error(t, err, data)
		assert.Falsef(t, IsUnavailable(err), "%s: got %v", data, err)
	}
}

// Workers receive the tokenizer files that were parsed during loading.
func TestLoadParsesExportedFiles(t *testing.T) {
	s := filesIn(t, t.TempDir())
	j, err := loadThrough(t, new(Cache), s)
	require.NoError(t, err)
	assert.Truef(t,
		slices.ContainsFunc(tokenizer.Files(), func(name string) bool { return j.ExportedFiles[name] != nil }),
		"got %d files, want the tokenizer's among them", len(j.ExportedFiles))
}

// The ref of a cached repository may become a link to a secret after CheckRoots has passed.
func TestFindModelIsConfined(t *testing.T) {
	root := t.TempDir()
	repo := filepath.Join(root, "models--org--t5")
	snapshot := filepath.Join(repo, "snapshots", strings.Repeat("a", 40))
	secret := filepath.Join(t.TempDir(), "secret")
	testutil.WriteFile(t, secret, []byte(strings.Repeat("b", 40)))
	require.NoError(t, os.MkdirAll(snapshot, 0o700))
	require.NoError(t, os.Mkdir(filepath.Join(repo, "refs"), 0o700))
	require.NoError(t, os.Symlink(secret, filepath.Join(repo, "refs", "main")))

	c := &Cache{Roots: []string{root}}
	c.FindModel = func(ctx context.Context, name string) (string, error) { return hub.Locate(ctx, name, nil) }
	dir, err := c.findModel(t.Context(), repo, false)
	require.NoError(t, err)
	assert.Equal(t, snapshot, dir)
}

func TestPanicInFindModelBlocksOneJob(t *testing.T) {
	s := filesIn(t, t.TempDir())
	c := &Cache{FindModel: func(context.Context, string) (string, error) { panic("invalid config") }}
	_, err := loadThrough(t, c, s)
	assert.Truef(t, IsUnavailable(err), "got %v, want an unavailable job", err)
}
