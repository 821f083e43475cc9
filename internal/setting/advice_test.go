package setting

import (
	"io"
	"testing"

	"github.com/stretchr/testify/assert"
)

func TestSpellChangesOnlyNames(t *testing.T) {
	asFlag := func(name Name) string { return "--" + string(name) }
	cause := Errorf("%w; set %s", io.ErrUnexpectedEOF, Name("quote"))
	err := Errorf("%s: %w", "set quote.csv", cause)
	assert.EqualError(t, err, "set quote.csv: unexpected EOF; set quote")
	assert.ErrorIs(t, err, io.ErrUnexpectedEOF)

	spelled := Spell(err, asFlag)
	assert.EqualError(t, spelled, "set quote.csv: unexpected EOF; set --quote")
	assert.ErrorIs(t, spelled, io.ErrUnexpectedEOF)

	plain := Errorf("set quote: %w", io.EOF)
	assert.Same(t, plain, Spell(plain, asFlag))
	assert.NoError(t, Spell(nil, asFlag))
}
