package resolver_test

import (
	"context"
	"io/fs"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/coordinator/resolver"
	"github.com/dptune/dpt/internal/testutil"
	"github.com/dptune/dpt/model/hub"
	"github.com/dptune/dpt/model/hub/hubtest"
)

const encoderDir = "../../model/parity/testdata/encoders/bert"

// serveEncoder starts a hub on which the model o/n is an encoder.
func serveEncoder(t *testing.T) *hubtest.Hub {
	files := map[string][]byte{}
	for _, name := range []string{"config.json", "model.safetensors", "tokenizer.json"} {
		files[name] = testutil.ReadFile(t, filepath.Join(encoderDir, name))
	}
	return serve(t, files)
}

func serve(t *testing.T, files map[string][]byte) *hubtest.Hub {
	server := hubtest.New(t, files)
	t.Setenv("HF_ENDPOINT", server.URL)
	t.Setenv("HF_HUB_CACHE", t.TempDir())
	t.Setenv("HF_HUB_OFFLINE", "")
	return server
}

func TestHubNameResolvesLikeItsDirectory(t *testing.T) {
	serveEncoder(t)
	want, err := resolver.Load(t.Context(), resolver.Request{Model: encoderDir, Data: "data"}, nil)
	require.NoError(t, err)
	want.Model = "o/n"

	got, err := resolver.Load(t.Context(), resolver.Request{Model: "o/n", Data: "data"}, nil)
	require.NoError(t, err)
	assert.Equal(t, want, got)
	assert.Equal(t, "head", got.Method)
}

func TestUnreadableConfigIsAnError(t *testing.T) {
	server := serveEncoder(t)
	server.Fault = func(w http.ResponseWriter, _ *http.Request) bool {
		w.WriteHeader(http.StatusForbidden)
		return true
	}
	corrupt := t.TempDir()
	require.NoError(t, os.WriteFile(filepath.Join(corrupt, "config.json"), []byte("{"), 0o644))

	for _, model := range []string{"o/n", corrupt, t.TempDir(), filepath.Join(corrupt, "missing")} {
		_, err := resolver.Load(t.Context(), resolver.Request{Model: model, Data: "data"}, nil)
		var unreadable *resolver.ModelError
		assert.ErrorAs(t, err, &unreadable, model)
		assert.ErrorContains(t, err, model)
	}
}

func TestFilesOfAnotherMachineAreInspectedThere(t *testing.T) {
	elsewhere := filepath.Join(t.TempDir(), "missing")
	_, err := resolver.Load(t.Context(), resolver.Request{Model: elsewhere}, nil)
	require.ErrorIs(t, err, fs.ErrNotExist)

	loader := resolver.Loader{InspectRemote: func(_ context.Context, files job.Files) (job.Description, error) {
		assert.Equal(t, job.Files{Model: elsewhere}, files)
		return job.Description{Family: job.Encoder}, nil
	}}
	s, err := loader.Load(t.Context(), resolver.Request{Model: elsewhere, Data: "data"})
	require.NoError(t, err)
	assert.Equal(t, "head", s.Method)
}

func TestCoordinatorsDataDefinesTheTask(t *testing.T) {
	there := filepath.Join(t.TempDir(), "data.csv")
	testutil.WriteFile(t, there, []byte("text,label\n"+strings.Repeat("good,yes\nbad,no\n", 10)))
	request := resolver.Request{
		Model: encoderDir, Data: there, Columns: &resolver.Columns{Text: []string{"text"}, Label: "label"},
	}
	want, err := resolver.Load(t.Context(), request, nil)
	require.NoError(t, err)

	loader := resolver.Loader{InspectRemote: func(ctx context.Context, files job.Files) (job.Description, error) {
		files.Data.Path = there
		return job.Inspect(ctx, nil, files, slog.New(slog.DiscardHandler))
	}}
	want.Data = t.TempDir()
	request.Data = filepath.Join(want.Data, "data.csv")
	got, err := loader.Load(t.Context(), request)
	require.NoError(t, err)
	assert.Equal(t, want, got.Settings, "the client has no copy")

	testutil.WriteFile(t, request.Data, []byte("text,label\n"+strings.Repeat("good,up\nbad,down\n", 10)))
	got, err = loader.Load(t.Context(), request)
	require.NoError(t, err)
	assert.Equal(t, want, got.Settings, "the client has an outdated copy")
}

func TestRelativePathOfAnotherMachineIsExplained(t *testing.T) {
	serveEncoder(t)
	loader := resolver.Loader{InspectRemote: func(context.Context, job.Files) (job.Description, error) {
		return job.Description{}, fs.ErrNotExist
	}}
	_, err := loader.Load(t.Context(), resolver.Request{Model: "models/t5"})
	assert.ErrorContains(t, err, "pass its absolute path")
}

func TestDataOnTheHub(t *testing.T) {
	got, err := resolver.Load(t.Context(), resolver.Request{Data: "superglue"}, nil)
	require.NoError(t, err)
	assert.Equal(t, hub.DataPrefix+hub.SuperGLUE, got.Data)
}

func TestInitialAdapterOnTheHub(t *testing.T) {
	files := map[string][]byte{}
	for _, name := range []string{"adapter_config.json", "adapter_model.safetensors"} {
		files[name] = testutil.ReadFile(t, "../../worker/launch/testdata/earlier-run/adapter", name)
	}
	serve(t, files)

	got, err := resolver.Load(t.Context(), resolver.Request{Init: "o/n"}, nil)
	require.NoError(t, err)
	assert.DirExists(t, got.Init)
	assert.Equal(t, 2, got.PromptLength)
}
