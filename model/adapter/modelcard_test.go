package adapter

import (
	"testing"

	"github.com/stretchr/testify/assert"
)

// WSC's template has the field text, so the card's code could accept a row with unmarked spans.
func TestCardRejectsRowsThatNeedPreprocessing(t *testing.T) {
	const override = `template = template | {"source": "{source}"}`
	cardFor := func(task string, base Base) string {
		return string(card(File{Metadata: map[string]string{"task": task}}, base, "base", true, nil))
	}

	for _, base := range []Base{{}, {DecoderOnly: true}} {
		assert.Contains(t, cardFor("wsc", base), override)
		assert.Contains(t, cardFor("wsc", base), "`dpt data preview` shows as `source`")
		assert.NotContains(t, cardFor("rte", base), override)
	}
}
