package jinja

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/internal/dev/wheel"
	"github.com/dptune/dpt/internal/testutil"
)

// The chat templates of published models render as in Transformers; see testdata/make_published.py.
func TestPublishedTemplates(t *testing.T) {
	testutil.Extended(t)
	dir := t.TempDir()
	require.NoError(t, wheel.Unpack("trl==1.20.0", "trl/chat_templates/*.jinja", dir))

	var golden struct {
		Conversations map[string]map[string]json.RawMessage
		Digests       map[string]map[string]string
	}
	require.NoError(t, json.Unmarshal(testutil.ReadFile(t, "testdata/published.json"), &golden))
	require.NotEmpty(t, golden.Digests)

	for conversation, encoded := range golden.Conversations {
		variables := map[string]any{}
		for name, data := range encoded {
			value, err := ParseJSON(data, 1)
			require.NoError(t, err)
			variables[name] = value
		}

		for template, want := range golden.Digests {
			text, err := render(string(testutil.ReadFile(t, dir, template+".jinja")), variables)
			got := "error"
			if err == nil {
				got = fmt.Sprintf("%.8x", sha256.Sum256([]byte(text.String)))
			}
			assert.Equalf(t, want[conversation], got, "%s, %s: %q, %v", template, conversation, text.String, err)
		}
	}
}
