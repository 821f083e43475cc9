package ucd

import (
	"testing"

	"github.com/stretchr/testify/assert"
)

func TestToLowerIgnoresLaterLetters(t *testing.T) {
	assert.Equal(t, 'é', V15.ToLower('É'))
	assert.Equal(t, '\ua7cb', V15.ToLower('\ua7cb'))
	assert.Equal(t, '\u0264', V16.ToLower('\ua7cb'))
}

func TestNFCIgnoresLaterCharacters(t *testing.T) {
	for _, c := range []struct{ text, v15, v16 string }{
		{"e\u0301\xff", "é\xff", "é\xff"},
		{"\U000105d2\u0307", "\U000105d2\u0307", "\U000105c9"},
		{"e\u0301a\u0897\u0323e\u0301", "éa\u0897\u0323é", "é\u1ea1\u0897é"},
	} {
		assert.Equal(t, c.v15, V15.NFC(c.text))
		assert.Equal(t, c.v16, V16.NFC(c.text))
	}
}
