package tiny

import (
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"io/fs"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/dataset/tokenizer"
	"github.com/dptune/dpt/internal/testutil"
	"github.com/dptune/dpt/model"
	"github.com/dptune/dpt/model/nn"
	"github.com/dptune/dpt/model/t5"
)

// maxBytes limits the size of the embedded model.
const maxBytes = 6_000_000

// TestProvenance checks that provenance.json describes the embedded files.
func TestProvenance(t *testing.T) {
	var p struct {
		Model struct {
			Digest string
			Files  map[string]struct {
				Bytes  int
				SHA256 string
			}
		}
	}
	require.NoError(t, json.Unmarshal(testutil.ReadFile(t, "provenance.json"), &p))

	total := 0
	for name, want := range p.Model.Files {
		data, err := fs.ReadFile(FS(), name)
		sum := fmt.Sprintf("%x", sha256.Sum256(data))
		require.NoError(t, err, name)
		assert.Len(t, data, want.Bytes, name)
		assert.Equal(t, want.SHA256, sum, name)

		total += len(data)
	}

	entries, _ := fs.ReadDir(FS(), ".")
	assert.Len(t, entries, len(p.Model.Files))
	assert.LessOrEqual(t, total, maxBytes)

	m, err := Open()
	require.NoError(t, err)
	digest, err := model.Digest(m)
	require.NoError(t, err)
	assert.Equal(t, p.Model.Digest, hex.EncodeToString(digest[:]))
}

// TestShape checks that the model has the documented architecture.
func TestShape(t *testing.T) {
	m, err := Open()
	require.NoError(t, err)
	got, err := t5.ParseConfig(m.Config())
	require.NoError(t, err)
	require.NoError(t, nn.Check(got, m))
	params := got.Layout(m)
	last := params[len(params)-1]

	want := t5.Config{ModelType: "t5",
		VocabSize:        384,
		DModel:           192,
		DKV:              32,
		DFF:              448,
		NumLayers:        4,
		NumDecoderLayers: 2,
		NumHeads:         6,
		RelativeBuckets:  32,
		RelativeDistance: 128,
		LayerNormEpsilon: 1e-6,
		GatedGELU:        true,
		EOSTokenIDs:      []int32{1}}

	n := last.Offset + last.Size()
	assert.Equal(t, want, got)
	assert.Equal(t, 2_878_848, n)

	tok, err := tokenizer.OpenFS(FS(), Name)
	require.NoError(t, err)
	assert.Equal(t, 384, tok.VocabSize())
}
