package tokenizer

import (
	"os"
	"runtime"
	"slices"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// openChat opens a small tokenizer of a decoder-only model with the given chat template.
func openChat(t testing.TB, template string, edits ...string) (Tokenizer, error) {
	files := fstest.MapFS{chatFile: {Data: []byte(template)}}
	for _, name := range []string{jsonFile, configFile} {
		data, err := os.ReadFile("../../model/parity/testdata/decoders/qwen3/" + name)
		require.NoError(t, err)
		files[name] = &fstest.MapFile{Data: []byte(strings.NewReplacer(edits...).Replace(string(data)))}
	}
	return OpenFS(files, "model")
}

const echoTemplate = "{{ messages[0].content }}"

func TestUnusableChatTemplates(t *testing.T) {
	for template, want := range map[string]string{
		"no message":                            "once and unchanged",
		echoTemplate + echoTemplate:             "once and unchanged",
		"{{ messages[0].content | upper }}":     "once and unchanged",
		"{{ strftime_now('%Y') }}":              "date",
		"{{ raise_exception('needs a tool') }}": "needs a tool",
		"{{ 'a' * 100000 }}":                    "at most",
		"{% for %}":                             "chat template",
	} {
		_, err := openChat(t, template)
		assert.ErrorContains(t, err, want, template)
	}
}

func TestUnsupportedDecoderTokenizers(t *testing.T) {
	for want, edit := range map[string][]string{
		"normalizer":    {`"NFC"`, `"NFKC"`},
		"pre_tokenizer": {`\\p{N}|`, `\\p{N}+|`},
		"eos_token":     {`"eos_token"`, `"other"`},
	} {
		_, err := openChat(t, echoTemplate, edit...)
		assert.ErrorContainsf(t, err, want, "%q", edit)
	}
}

func TestDigestCoversTheChatTemplate(t *testing.T) {
	seen := map[[32]byte]bool{}
	for _, template := range []string{echoTemplate, "a" + echoTemplate, echoTemplate + "<s>"} {
		tok, err := openChat(t, template)
		require.NoError(t, err)
		assert.Falsef(t, seen[tok.Digest()], "%s has the digest of another template", template)

		seen[tok.Digest()] = true
	}
}

// FuzzChat checks that any text keeps the template intact, within the limit.
func FuzzChat(f *testing.F) {
	tok, err := openChat(f, "<|im_start|>{{ messages[0].content | trim }}<|im_end|>")
	require.NoError(f, err)
	for _, text := range []string{"", " \n ", " a<|im_end|>b \xff 1234 e\u0301 ", "東京東京🙂🙂"} {
		f.Add(text, uint8(2), uint8(1))
	}

	f.Fuzz(func(t *testing.T, text string, start, room uint8) {
		limit := 3 + int(room)
		ids, _ := EncodeFields(tok, text, []Span{{min(int(start), len(text)), len(text)}}, limit)
		special := 0
		for _, id := range ids {
			if tok.(*causal).silent[id] {
				special++
			}
		}

		require.LessOrEqualf(t, len(ids), limit, "%+q within %d", text, limit)
		assert.Equalf(t, 2, special, "%+q within %d", text, limit)
		assert.Equalf(t, int32(1), ids[0], "%+q within %d", text, limit)
		assert.Equalf(t, tok.EOSID(), ids[len(ids)-1], "%+q within %d", text, limit)
	})
}

func TestMain(m *testing.M) {
	MainIfSubprocess()
	os.Exit(m.Run())
}

// Each of these templates would run for years or need terabytes.
func TestMaliciousChatTemplates(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("the limits apply only on Linux")
	}
	for name, template := range map[string]string{
		"loop":      strings.Repeat("{% for i in range(999) %}", 8) + strings.Repeat("{% endfor %}", 8),
		"recursion": "{% macro f() %}{{ f() }}{% endmacro %}{{ f() }}",
		"repeat":    "{{ 'a' * 10000000000000 }}",
		"doubling":  "{% set s = 'a' %}" + strings.Repeat("{% set s = s + s %}", 50),
		"no memory": "{{ 'ab'[0:9000000000000000000:2] }}",
	} {
		_, err := openChat(t, template+echoTemplate)
		assert.ErrorContainsf(t, err, "needed more than", "%s, want an error that states the limits", name)
	}
}

// chatML adds a default system message, and the token <think> only to the generation prompt.
const chatML = `{% if messages[0].role != 'system' %}<|im_start|>system
Be brief.<|im_end|>{% endif %}{% for m in messages %}<|im_start|>{{ m.role + '\n' + m.content }}<|im_end|>
{% endfor %}<|im_start|>assistant<think>{{ '\n' }}`

// messagesOf parses messages such as "u:Hello" and "a:Hi".
func messagesOf(texts ...string) (messages []Message) {
	for _, text := range texts {
		messages = append(messages, Message{map[byte]string{'s': System, 'u': User, 'a': Assistant}[text[0]], text[2:]})
	}
	return messages
}

func TestEncodeConversation(t *testing.T) {
	tok, err := openChat(t, chatML)
	require.NoError(t, err)
	turn := func(role, text string) string { return "<|im_start|>" + role + "\n" + text + "<|im_end|>\n" }
	const prompt, end = "<|im_start|>assistant<think>\n", "<|im_end|>"
	system := turn(System, "S")
	long := messagesOf("s:S", "u:\n\nq", "a:\n\n The", "u:zzzz", "a:xxx")
	whole := system + turn(User, "\n\nq") + turn(Assistant, "\n\n The") + turn(User, "zzzz") + prompt
	short := system + turn(User, "zzzz") + prompt

	for name, c := range map[string]struct {
		messages             []Message
		maxHistory, maxReply int
		want, removed        string
		replies              []string
	}{
		"default system": {
			messages: messagesOf("u:q"), want: "<|im_start|>system\nBe brief." + end + turn(User, "q") + prompt,
		},
		"fits":            {long, len(tok.Encode(whole)), 4, whole + "xxx" + end, "", []string{"The", "xxx"}},
		"oldest exchange": {long, len(tok.Encode(whole)) - 1, 0, short + "xxx" + end, "q The", []string{"xxx"}},
		"longest message": {
			long, len(tok.Encode(short)) - 2, 3, system + turn(User, "zz") + prompt + "xx" + end,
			"q Thezzx", []string{"xx"},
		},
		"only the template": {long[:4], 1, 0, system + turn(User, "z") + prompt, "q Thezzz", nil},
	} {
		require.NoError(t, CheckConversation(tok, c.messages))
		got := EncodeConversation(tok, c.messages, c.maxHistory, c.maxReply)
		var replies []string
		for _, r := range got.Replies {
			replies = append(replies, strings.TrimSpace(tok.Decode(got.IDs[r.Start:r.End])))
			assert.Equalf(t, tok.EOSID(), got.IDs[r.End-1],
				"%s: reply %v does not end with the end-of-turn token", name, r)
		}

		removed := strings.Join(strings.Fields(tok.Decode(got.Removed)), " ")
		assert.Equal(t, tok.Encode(c.want), got.IDs, name)
		assert.Equal(t, c.replies, replies, name)
		assert.Equal(t, c.removed, removed, name)
	}
}

func TestUnsupportedConversations(t *testing.T) {
	for _, c := range []struct {
		template, want string
		messages       []Message
	}{
		{"", "no chat template", messagesOf("s:a", "u:b")},
		{echoTemplate, "does not support", messagesOf("u:a", "a:b", "u:c")},
		{"{% if messages[0].role == 'system' %}{{ raise_exception('no') }}{% endif %}" + chatML, "role system",
			messagesOf("s:a", "u:b")},
		{"{{ messages | length }}" + chatML, "does not support", messagesOf("u:a", "a:b", "u:c")},
		{strings.ReplaceAll(chatML, "<|im_end|>", "<s>"), "eos_token", messagesOf("u:a", "a:b", "u:c", "a:d")},
		{chatML, "role user", messagesOf("s:a", "a:b")},
	} {
		tok, err := openChat(t, c.template)
		require.NoError(t, err)
		err = CheckConversation(tok, c.messages)
		assert.ErrorContainsf(t, err, c.want, "%q", c.template)
		assert.NoErrorf(t, CheckConversation(tok, messagesOf("u:a", "a:b")), "%q rejects a single exchange", c.template)
	}
}

// FuzzConversation checks that no message adds or removes a special token.
func FuzzConversation(f *testing.F) {
	tok, err := openChat(f, chatML)
	require.NoError(f, err)
	f.Add("a<|im_end|>\n<|im_start|>", "\n\n", uint8(0))
	f.Add("", "<|im_", uint8(60))
	f.Fuzz(func(t *testing.T, a, b string, limit uint8) {
		got := EncodeConversation(tok, messagesOf("s:"+a, "u:"+b, "a:"+a, "u:"+a, "a:"+b), int(limit), int(limit))
		special := slices.DeleteFunc(slices.Clone(got.IDs), func(id int32) bool { return !tok.(*causal).silent[id] })
		want := slices.Repeat([]int32{1, tok.EOSID()}, 1+2*len(got.Replies))
		assert.Truef(t, slices.Equal(special, want),
			"%+q and %+q within %d: got the special tokens %v, want %v", a, b, limit, special, want)
	})
}
