package dataset

import (
	"crypto/sha256"
	"strings"
	"testing"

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
