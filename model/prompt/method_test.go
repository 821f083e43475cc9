package prompt

import (
	"maps"
	"slices"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// TestRegistry: every method is described in full, and no two share a name or a title.
func TestRegistry(t *testing.T) {
	names := map[string]bool{}
	titles := map[string]bool{}
	for _, m := range Methods {
		assert.NotEmpty(t, m.Name, "with a unique name and title")
		assert.Falsef(t, names[m.Name], "method %q, with a unique name and title", m.Name)
		assert.NotEmptyf(t, m.Title, "method %q, with a unique name and title", m.Name)
		assert.Falsef(t, titles[m.Title], "method %q: title %q, with a unique name and title", m.Name, m.Title)
		assert.NotEmptyf(t, m.Summary, "method %q, with a unique name and title", m.Name)

		names[m.Name] = true
		titles[m.Title] = true
		got, err := Lookup(m.Name)
		require.NoErrorf(t, err, "method %s", m.Name)
		assert.Equalf(t, m.Title, got.Title, "method %s", m.Name)
		assert.Containsf(t, m.Inits, m.DefaultInit, "method %s: starts from", m.Name)

		for _, initialize := range m.Inits {
			assert.Containsf(t, allInits, initialize, "method %s", m.Name)
		}
		if b := m.Bottleneck; b != nil {
			assert.NotEmptyf(t, b.Meaning, "method %s", m.Name)
			assert.NotEmptyf(t, b.DefaultText, "method %s", m.Name)
		}

		cfg := Config{Method: m.Name, Dim: 8, Length: 3, Bottleneck: DefaultBottleneck(m.Name, 8, 3)}
		assert.NoErrorf(t, cfg.Validate(), "method %s with its default bottleneck", m.Name)

		_, err = ProbeOf(cfg, initial(cfg, 1, 1))
		assert.Equalf(t, err == nil, cfg.Probed(), "method %s, error %v", m.Name, err)
	}

	sorted := slices.Sorted(maps.Keys(names))
	assert.Equal(t, sorted, Names())
}

// A method accepts initial embeddings if and only if it lists an initialization that provides them.
func TestInits(t *testing.T) {
	for _, m := range Methods {
		cfg := Config{Method: m.Name, Dim: 8, Length: 3, Bottleneck: DefaultBottleneck(m.Name, 8, 3)}
		_, err := cfg.Init(Initializer{Std: 1, Embeddings: make([]float32, 24)})
		for _, initialize := range []string{InitVocabulary, InitLabels, InitText} {
			assert.Equalf(t, err == nil, slices.Contains(m.Inits, initialize),
				"method %s: starts %v; from rows: %v", m.Name, m.Inits, err)
		}
	}
}
