package tokenizer

import (
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/dptune/dpt/internal/testutil"
)

func TestSentinels(t *testing.T) {
	const target = "<extra_id_0>up<extra_id_1>on</s>"
	plain := NewByteLevel(2)
	keeping := WithSentinels(plain)

	assert.True(t, HasSentinel(plain, target))
	assert.False(t, HasSentinel(plain, "<b>up</s>"))
	assert.Equal(t, "<extra_id_0>up<extra_id_1>on", keeping.Decode(plain.Encode("<pad>"+target)))
	assert.Equal(t, "<extra_id_0>up<extra_id_1>on", Reference(keeping, target))
	assert.Equal(t, "upon", Reference(plain, target))
	assert.Equal(t, "a<unk>b", plain.Decode(plain.Encode("<pad>a<unk>b</s>")))
}

func TestTargetsOfT5(t *testing.T) {
	tok := WithSentinels(openFile(t, testutil.DataPath(t, "t5-tokenizer/tokenizer.json")))

	assert.Equal(t, "<extra_id_0> up<extra_id_1> on", Reference(tok, "<extra_id_0>up <extra_id_1> on </s>"))
	assert.Equal(t, "{a}</s>", Reference(tok, "{a}</s>"), "a reference keeps what the model cannot write")

	assert.Equal(t, "n <unk> 5", tok.Decode(tok.Encode("n < 5</s>")))

	for target, want := range map[string][]string{
		"":                  nil,
		" Plain text. </s>": nil,
		"a <extra_id_0> b":  nil,
		`{"a": {"b": 1}}`:   {"{", "}"},
		"one\ntwo":          {"\n"},
		"x²":                {"²"},
		"one  two":          {"extra spaces"},
		"one </s> two </s>": {"</s>"},
	} {
		assert.Equal(t, want, Unwritable(tok, target), target)
	}
}
