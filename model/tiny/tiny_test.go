package tiny

import (
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"io/fs"
	"reflect"
	"testing"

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
	if err := json.Unmarshal(testutil.ReadFile(t, "provenance.json"), &p); err != nil {
		t.Fatal(err)
	}
	total := 0
	for name, want := range p.Model.Files {
		data, err := fs.ReadFile(FS(), name)
		if sum := fmt.Sprintf("%x", sha256.Sum256(data)); err != nil || len(data) != want.Bytes || sum != want.SHA256 {
			t.Errorf("%s: got %d bytes with SHA-256 %s (%v), want %+v", name, len(data), sum, err, want)
		}
		total += len(data)
	}
	if entries, _ := fs.ReadDir(FS(), "."); len(entries) != len(p.Model.Files) || total > maxBytes {
		t.Errorf("got %d files of %d bytes, want %d of at most %d", len(entries), total, len(p.Model.Files), maxBytes)
	}
	m, err := Open()
	if err != nil {
		t.Fatal(err)
	}
	if digest, err := model.Digest(m); err != nil || hex.EncodeToString(digest[:]) != p.Model.Digest {
		t.Errorf("got digest %x (%v), want %s", digest, err, p.Model.Digest)
	}
}

// TestShape checks that the model has the documented architecture.
func TestShape(t *testing.T) {
	m, err := Open()
	if err != nil {
		t.Fatal(err)
	}
	got, err := t5.ParseConfig(m.Config())
	if err != nil {
		t.Fatal(err)
	}
	if err := nn.Check(got, m); err != nil {
		t.Fatal(err)
	}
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
	if n := last.Offset + last.Size(); !reflect.DeepEqual(got, want) || n != 2_878_848 {
		t.Errorf("got %d parameters and %+v, want 2878848 and %+v", n, got, want)
	}
	tok, err := tokenizer.OpenFS(FS(), Name)
	if err != nil || tok.VocabSize() != 384 {
		t.Errorf("tokenizer %v (%v), want one of 384 ids", tok, err)
	}
}
