package resolver_test

import (
	"log/slog"
	"path/filepath"
	"slices"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/coordinator/resolver"
	"github.com/dptune/dpt/model/adapter"
	"github.com/dptune/dpt/model/prompt"
)

// registerCopyOfDPT adds a method for the duration of a test, which must not be parallel.
func registerCopyOfDPT(t *testing.T, name string) {
	before := prompt.Methods
	t.Cleanup(func() { prompt.Methods = before })

	method, err := prompt.Lookup(prompt.DPT)
	require.NoError(t, err)
	method.Name = name
	prompt.Methods = append(slices.Clone(before), &method)
}

func TestCopyOfDPTGetsTheSameDefaults(t *testing.T) {
	registerCopyOfDPT(t, "twin")
	tasks := map[job.Family][]string{job.EncoderDecoder: {"cb", "pairs"}, job.Encoder: {"cb"}, job.Decoder: {"pairs"}}
	for family, names := range tasks {
		for _, task := range names {
			for _, recipe := range resolver.Recipes {
				request := resolver.Request{Task: task, Recipe: recipe, Method: prompt.DPT}
				want, err := resolver.Resolve(request, resolver.Inputs{Family: family})
				require.NoError(t, err)

				request.Method = "twin"
				got, err := resolver.Resolve(request, resolver.Inputs{Family: family})
				require.NoError(t, err)

				want.Method = "twin"
				assert.Equal(t, want.Settings, got.Settings, "%s, %s, %s", family, task, recipe)
			}
		}
	}
}

func TestCopyOfDPTIsLoadedAsItself(t *testing.T) {
	registerCopyOfDPT(t, "twin")
	for _, layers := range adapter.PromptLayers {
		want := initialAdapter(t, prompt.DPT, layers)
		got := initialAdapter(t, "twin", layers)

		require.NotEmpty(t, want.Factors, layers)
		assert.Equal(t, want.Factors, got.Factors, layers)
		assert.Equal(t, "twin", got.Shape().Method, layers)
		assert.Equal(t, want.Shape().Bottleneck, got.Shape().Bottleneck, layers)
	}
}

// initialAdapter saves the initial state of a job, and reads it back.
func initialAdapter(t *testing.T, method, layers string) adapter.File {
	request := resolver.Request{Task: "cb", Method: method, PromptLayers: layers, Optimizer: "muon"}
	settings, err := resolver.Load(t.Context(), request, nil)
	require.NoError(t, err)
	j, err := job.Load(settings, slog.New(slog.DiscardHandler))
	require.NoError(t, err)

	dir := t.TempDir()
	require.NoError(t, j.Export(job.Export{Dir: dir, Params: j.Initial.Params, Final: true}))
	file, err := adapter.Read(filepath.Join(dir, adapter.FinalFileName))
	require.NoError(t, err)
	return file
}
