package redact

import (
	"errors"
	"fmt"
	"io/fs"
	"testing"

	"github.com/stretchr/testify/assert"
)

func TestMessageOmitsContents(t *testing.T) {
	secret := errors.New("unexpected token SECRET")
	const invalid = " is invalid; see the log of the process that read it for details"
	for want, err := range map[string]error{
		"no file involved":           errors.New("no file involved"),
		"a.csv" + invalid:            fmt.Errorf("SECRET: %w", Contents("a.csv", secret)),
		"a.csv:3" + invalid:          Contents("data", fmt.Errorf("SECRET: %w", Contents("a.csv:3", secret))),
		"a.csv: too large":           Contents("a.csv", errors.Join(secret, SafeError("too large"))),
		"a.csv: file does not exist": Contents("a.csv", errors.Join(secret, fs.ErrNotExist)),
	} {
		assert.Equal(t, want, Message(err))
	}

	assert.NoError(t, Contents("a.csv", nil), "wrapping nil returned")
}
