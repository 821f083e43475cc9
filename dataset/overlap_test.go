package dataset

import (
	"crypto/sha256"
	"io"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/assert"

	"github.com/dptune/dpt/dataset/internal/ucd"
)

// A holdout depends on these keys, so they must never change.
func FuzzInputKey(f *testing.F) {
	for _, text := range []string{
		"", " ", " Two\t\n WORDS ", "É\u00a0\u2003é \u0085", "\u212a \u0130", "\xff a\x00 \x1c", "\ua7cb",
		strings.Repeat("Ⱥ ", 600),
	} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		want := sha256.Sum256([]byte(strings.Map(ucd.V15.ToLower, strings.Join(strings.Fields(text), " "))))
		assert.Equal(t, [16]byte(want[:]), InputKey(text))
	})
}

func TestCopiesWithDecomposedAccentsAreFound(t *testing.T) {
	fsys := fstest.MapFS{
		"train.csv": {Data: []byte("t,l\nun caf\u00e9,y\nl'e\u0301te\u0301 est long et tres chaud,n\n\ud55c,y\n")},
		"val.csv": {Data: []byte("t,l\nUn CAFE\u0301,y\nl'\u00e9t\u00e9 est long et tres chaud,n\n" +
			"\u1112\u1161\u11ab,y\nun cafe,y\n")},
	}
	task := inferTask(t, fsys, "", io.Discard)
	train, val := must(LoadTraining(fsys, task, "")), must(Load(fsys, task, "val", ""))
	assert.Equal(t, 3, val.Overlap(train))
	assert.Equal(t, 3, val.Copies(train))
}
