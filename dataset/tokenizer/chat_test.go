package tokenizer

import (
	"encoding/hex"
	"os"
	"slices"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/dataset/internal/jinja"
)

// openChat opens a small tokenizer of a decoder-only model with the given chat template.
func openChat(t testing.TB, template string, edits ...string) (Tokenizer, error) {
	return OpenFS(chatFiles(t, template, edits...), "model")
}

func chatFiles(t testing.TB, template string, edits ...string) fstest.MapFS {
	files := fstest.MapFS{ChatFile: {Data: []byte(template)}}
	for _, name := range []string{jsonFile, configFile} {
		data, err := os.ReadFile("../../model/parity/testdata/decoders/qwen3/" + name)
		require.NoError(t, err)
		files[name] = &fstest.MapFile{Data: []byte(strings.NewReplacer(edits...).Replace(string(data)))}
	}
	return files
}

const echoTemplate = "{{ messages[0].content }}"

func mustOpenChat(t testing.TB, template string) Tokenizer {
	tok, err := openChat(t, template)
	require.NoError(t, err)
	return tok
}

func TestUnusableChatTemplates(t *testing.T) {
	for template, want := range map[string]string{
		"-----BEGIN PRIVATE KEY-----": "not a chat template",
		echoTemplate + "{% for %}":    "want a name",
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

func TestValueOfAWrongTypeIsNamed(t *testing.T) {
	for want, edit := range map[string][]string{
		"eos_token":     {`"eos_token":`, `"eos_token": 1, "other":`},
		"chat_template": {`"eos_token":`, `"chat_template": [1], "eos_token":`},
		"merges":        {`"merges":`, `"merges": [1], "other":`},
	} {
		_, err := openChat(t, echoTemplate, edit...)
		assert.ErrorContains(t, err, "cannot unmarshal number")
		assert.ErrorContains(t, err, want)
	}
}

// The expected values are those of tokenizers 0.23.
func TestUnicodeVersionsAreThoseOfTheLibrary(t *testing.T) {
	const letter16, letter17 = "\U00010d4a", "\U000323b0"
	assert.Equal(t, len(letter16), wordLength(letter16+"'s"))
	assert.Equal(t, len(letter17+"'"), wordLength(letter17+"'s"))
	assert.Equal(t, 1, indexNumber("a\U00011de1"), "a digit of Unicode 17")
	assert.True(t, isWord([]rune(letter16)[0]))
	assert.False(t, isWord([]rune(letter17)[0]))

	tok := mustOpenChat(t, echoTemplate)
	assert.Equal(t, "\u1ea1", tok.Decode(tok.Encode("a\u0323")))
	assert.Equal(t, "a\u1df6\u0323", tok.Decode(tok.Encode("a\u1df6\u0323")), "a mark of Unicode 10")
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

// openNamed opens the chat tokenizer with the given tokenizer_config.json and
// special_tokens_map.json.
func openNamed(t *testing.T, config, specialMap string) Tokenizer {
	t.Helper()
	files := chatFiles(t, echoTemplate)
	files[configFile] = &fstest.MapFile{Data: []byte(config)}
	files[specialMapFile] = &fstest.MapFile{Data: []byte(specialMap)}
	tok, err := OpenFS(files, "under test")
	require.NoError(t, err)
	return tok
}

func TestVocabularyDigestCoversTheBOSToken(t *testing.T) {
	one := openNamed(t, `{"eos_token": "<|im_end|>", "bos_token": "<|im_start|>"}`, `{}`)
	other := openNamed(t, `{"eos_token": "<|im_end|>", "bos_token": "<|im_end|>"}`, `{}`)
	assert.NotEqual(t, VocabularyDigest(one), VocabularyDigest(other))
}

func TestSpecialTokensMapOverridesTheConfig(t *testing.T) {
	tok := openNamed(t, `{"eos_token": "<|im_start|>"}`, `{"eos_token": "<|im_end|>"}`)
	assert.Equal(t, "<|im_end|>", spell(tok, []int32{tok.EOSID()}))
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

// Each of these templates would run for years or need terabytes.
func TestMaliciousChatTemplates(t *testing.T) {
	for name, template := range map[string]string{
		"loop":      strings.Repeat("{% for i in range(999) %}", 8) + strings.Repeat("{% endfor %}", 8),
		"recursion": "{% macro f() %}{{ f() }}{% endmacro %}{{ f() }}",
		"repeat":    "{{ 'a' * 10000000000000 }}",
		"doubling":  "{% set s = 'a' %}" + strings.Repeat("{% set s = s + s %}", 50),
		"sharing":   "{% set s = [] %}" + strings.Repeat("{% set s = [s, s] %}", 50) + "{{ s == s }}",
		"indent":    "{{ [[1]] | tojson(indent=9000000000000) }}",
	} {
		_, _, err := EncodePrompt(mustOpenChat(t, template+echoTemplate), probe, 0)
		assert.ErrorIs(t, err, jinja.ErrBudget, name)
	}

	_, _, err := EncodePrompt(mustOpenChat(t, "{{ 'a' * 100000 }}"+echoTemplate), probe, 0)
	assert.ErrorContains(t, err, "its output has")
}

func TestTemplateArgumentsAreBounded(t *testing.T) {
	for name, arguments := range map[string]map[string]any{
		"large":     {"a": strings.Repeat("x", maxArgumentBytes)},
		"nested":    {"a": []any{true}},
		"injection": {"a %}": true},
	} {
		_, err := WithChatFormat(mustOpenChat(t, chatML), ChatFormat{Template: chatML, Arguments: arguments})
		assert.ErrorContains(t, err, "argument", name)
	}
}

const (
	turns = "{% for m in messages %}<|im_start|>{{ m.role + '\\n' + m.content }}<|im_end|>\n{% endfor %}"
	// chatML adds a default system message.
	chatML = "{% if messages[0].role != 'system' %}<|im_start|>system\nBe brief.<|im_end|>{% endif %}" + turns +
		"{% if add_generation_prompt %}<|im_start|>assistant\n{% endif %}"
	// reasoner shows the reasoning of only the last reply, and can be told not to think.
	reasoner = "{% for m in messages %}<|im_start|>{{ m.role }}\n{% if m.role == 'assistant' and loop.last %}" +
		"<think>{{ m.reasoning_content }}</think>{% endif %}{{ m.content }}<|im_end|>{% endfor %}" +
		"{% if add_generation_prompt %}<|im_start|>assistant\n" +
		"{% if enable_thinking is false %}<think></think>{% endif %}{% endif %}"
	toolUser = "{{ tools | tojson if tools }}{% for m in messages %}<|im_start|>{{ m.role }}\n{{ m.content }}" +
		"{% for c in m.tool_calls %}[{{ c.function.name }}{{ c.function.arguments | tojson }}]{% endfor %}" +
		"<|im_end|>{% endfor %}{% if add_generation_prompt %}<|im_start|>assistant\n{% endif %}"
)

// conversationOf parses messages such as "u:Hello" and "a:Hi".
func conversationOf(texts ...string) (c Conversation) {
	for _, text := range texts {
		role := map[byte]string{'s': System, 'u': User, 'a': Assistant, 't': Tool}[text[0]]
		c.Messages = append(c.Messages, Message{Role: role, Content: text[2:]})
	}
	return c
}

func says(text string) Message { return Message{Role: Assistant, Content: text} }

// spell returns the text of tokens, including the special ones.
func spell(tok Tokenizer, ids []int32) (text string) {
	for _, id := range ids {
		if c := tok.(*causal); c.silent[id] {
			text += c.pieces[id]
		} else {
			text += tok.Decode([]int32{id})
		}
	}
	return text
}

// showLoss returns the text of an exchange, with «» around the tokens that have a loss.
func showLoss(tok Tokenizer, e Exchange) string {
	text := spell(tok, e.Source)
	for _, id := range e.Target {
		if id < 0 {
			text += spell(tok, []int32{^id})
		} else {
			text += "«" + spell(tok, []int32{id}) + "»"
		}
	}
	return strings.NewReplacer("»«", "", "<|im_start|>", "^", "<|im_end|>", "$").Replace(text)
}

func TestEncodeExchange(t *testing.T) {
	const prompt = "{% if add_generation_prompt %}<|im_start|>assistant:{% endif %}"
	const call = `[{"function": {"name": "f", "arguments": {"b": 1, "a": "x"}}}]`
	long := conversationOf("s:S", "u:q", "a:x", "u:zzzz")
	shortened := len(mustOpenChat(t, chatML).Encode(
		"<|im_start|>system\nS<|im_end|>\n<|im_start|>user\nzzzz<|im_end|>\n<|im_start|>assistant\n"))
	weighted := conversationOf("u:q", "a:x", "u:r")
	weighted.Messages[1].Unlearned = true
	withTools := conversationOf("u:q", "a:", "t:7")
	withTools.Messages[1].ToolCalls = call
	withTools.Tools = `[{"name": "f"}]`

	for name, c := range map[string]struct {
		template             string
		history              Conversation
		reply                Message
		maxHistory, maxReply int
		want                 string
	}{
		"default system": {
			chatML, conversationOf("u:q"), says("y"), 0, 0, "^system\nBe brief.$^user\nq$\n^assistant\n«y$»",
		},
		"every reply": {
			chatML, long, says("y"), 0, 0,
			"^system\nS$\n^user\nq$\n^assistant\n«x$»\n^user\nzzzz$\n^assistant\n«y$»",
		},
		"oldest exchange": {chatML, long, says("y"), shortened, 0, "^system\nS$\n^user\nzzzz$\n^assistant\n«y$»"},
		"longest message": {chatML, long, says("y"), shortened - 2, 0, "^system\nS$\n^user\nzz$\n^assistant\n«y$»"},
		"truncated reply": {chatML, long, says("zzzz"), 1, 2, "^system\nS$\n^user\nz$\n^assistant\n«zz»"},
		"weight 0": {
			reasoner, weighted, says("y"), 0, 0, "^user\nq$^assistant\nx$^user\nr$^assistant\n<think></think>«y$»",
		},
		"space before the reply": {
			"{% for m in messages %}<|im_start|>{{ m.role }}: {{ m.content | trim }}<|im_end|>{% endfor %}" + prompt,
			conversationOf("u:q"), says("y "), 0, 0, "^user: q$^assistant:« y$»",
		},
		"base model": {
			"{% for m in messages %}<|im_start|>{{ m.role }}:{{ m.content }}<s>{% endfor %}" + prompt,
			conversationOf("u:q", "a:x", "u:r"), says("y"), 0, 0,
			"^user:q<s>^assistant:«x»<s>^user:r<s>^assistant:«y$»",
		},
		"no end of turn": {
			"{% for m in messages %}{{ m.role }}:{{ m.content }}\n\n{% endfor %}" +
				"{{ 'assistant:' if add_generation_prompt }}",
			conversationOf("u:q"), says("y"), 0, 0, "user:q\n\nassistant:«y$»",
		},
		"no template": {"", conversationOf("u:q"), says("y"), 0, 0, "<s>q\n«y$»"},
		"tools": {
			toolUser, withTools, Message{Role: Assistant, ToolCalls: call}, 0, 0, `[{"name": "f"}]^user` + "\nq$" +
				"^assistant\n" + `«[f{"b": 1, "a": "x"}]$»` + "^tool\n7$^assistant\n" + `«[f{"b": 1, "a": "x"}]$»`,
		},
	} {
		tok := mustOpenChat(t, c.template)
		got, err := EncodeExchange(tok, c.history, c.reply, c.maxHistory, c.maxReply)
		require.NoError(t, err, name)
		assert.Equal(t, c.want, showLoss(tok, got), name)

		reply, removed, err := EncodeReply(tok, c.history, c.reply, c.maxHistory, c.maxReply)
		require.NoError(t, err, name)
		assert.Equal(t, got.Reply, reply, name)
		assert.Equal(t, got.Removed, removed, name)
	}
}

// Like Gemma 4's, this template shows the calls, then each result with its call's name, and then
// the content.
func TestLossSkipsTheResultsWithinAReply(t *testing.T) {
	tok := mustOpenChat(t, "{% for m in messages if m.role != 'tool' %}<|im_start|>{{ m.role }}:"+
		"{% for c in m.tool_calls %}[{{ c.name }}]{% endfor %}"+
		"{% for r in messages if r.role == 'tool' and m.tool_calls %}"+
		"{{ m.tool_calls[loop.index0].name }}={{ r.content }}\n{% endfor %}{{ m.content }}<|im_end|>{% endfor %}"+
		"{{ '<|im_start|>assistant:' if add_generation_prompt }}")
	history := conversationOf("u:q", "a:x", "t:7", "t:8", "u:r")
	history.Messages[1].ToolCalls = `[{"name": "f"}, {"name": "g"}]`

	got, err := EncodeExchange(tok, history, says("y"), 0, 0)
	require.NoError(t, err)
	assert.Equal(t, "^user:q$^assistant:«[f][g]»f=7\ng=8\n«x$»^user:r$^assistant:«y$»", showLoss(tok, got))
}

func TestExportsFixAComputedDateFormat(t *testing.T) {
	tok := mustOpenChat(t, "{% set format = '%-d %B %%Y %Y ' %}{{ strftime_now(format) }}"+echoTemplate)
	standalone := StandaloneTemplate(tok)
	assert.Equal(t, standalone, StandaloneTemplate(mustOpenChat(t, standalone)))

	template, err := jinja.Compile(strings.TrimSuffix(standalone, echoTemplate))
	require.NoError(t, err)
	got, err := template.Render(jinja.Input{Now: templateDate.AddDate(1, 1, 1), Budget: baseBudget})
	require.NoError(t, err)
	assert.Equal(t, "26 July %Y 2024 ", got.String)
}

func TestTemplateForTools(t *testing.T) {
	files := chatFiles(t, echoTemplate)
	files[ToolChatFile] = &fstest.MapFile{Data: []byte("{{ tools[0] }}" + echoTemplate)}
	tok, err := OpenFS(files, "model")
	require.NoError(t, err)
	for tools, want := range map[string]string{"": "Hello", `["f"]`: "fHello"} {
		prompt, err := PromptText(tok, Conversation{Messages: probe.Messages, Tools: tools})
		require.NoError(t, err)
		assert.Equal(t, want, prompt)
	}

	read, err := ReadFiles(files)
	require.NoError(t, err)
	assert.Contains(t, read, ToolChatFile)

	delete(files, ChatFile)
	_, err = OpenFS(files, "model")
	assert.ErrorContains(t, err, "needs a default template")
}

func TestTemplatesCarryTheirCustomTokens(t *testing.T) {
	const template = "{{ eot_token }}" + echoTemplate
	for _, field := range []string{
		`"eot_token": "<s>"`, `"eot_token": {"content": "<s>"}`,
		`"model_specific_special_tokens": {"eot_token": "<s>"}`,
	} {
		edit := []string{`"eos_token"`, field + `, "eos_token"`}
		tok, err := openChat(t, template, edit...)
		require.NoError(t, err, field)

		// An adapter applies its template to the model's tokenizer, which lacks the name.
		recorded, err := WithChatFormat(mustOpenChat(t, chatML), ChatFormatOf(tok))
		require.NoError(t, err, field)
		prompt, err := PromptText(recorded, probe)
		require.NoError(t, err, field)
		assert.Equal(t, "<s>Hello", prompt, field)

		exported, err := openChat(t, StandaloneTemplate(tok), edit...)
		require.NoError(t, err, field)
		assert.Equal(t, StandaloneTemplate(tok), ChatFormatOf(exported).Template, field)
	}

	_, err := openChat(t, template, `"eos_token"`, `"eot_token": "<new>", "eos_token"`)
	assert.ErrorContains(t, err, "uses as eot_token")
}

// The prompt of inference, and that of an export under other arguments, start the training example.
func TestFittedPromptsMatchTheTraining(t *testing.T) {
	const dated = "{{ strftime_now('%d %b %Y') }}{{ date_string }}"
	history := conversationOf("u:q")
	thoughtful := Message{Role: Assistant, Content: "y", Reasoning: "z"}
	alwaysThinks := turns + "{% if add_generation_prompt %}<|im_start|>assistant\n<think>\n{% endif %}"
	for name, c := range map[string]struct {
		template string
		reply    Message
		want     string
	}{
		"direct":      {reasoner, says("y"), "^user\nq$^assistant\n<think></think>«y$»"},
		"reasoned":    {reasoner, thoughtful, "^user\nq$^assistant\n«<think>z</think>y$»"},
		"open block":  {alwaysThinks, says("y"), "^user\nq$\n^assistant\n«y$»"},
		"reply's own": {alwaysThinks, says("<think>\nz</think>y"), "^user\nq$\n^assistant\n<think>\n«z</think>y$»"},
		"fixed date":  {dated + alwaysThinks, says("y"), "26 Jul 202426 Jul 2024^user\nq$\n^assistant\n«y$»"},
		"no template": {"", says("y"), "<s>q\n«y$»"},
	} {
		var reasoned *Message
		if c.reply.Thought() != "" {
			reasoned = &c.reply
		}
		tok, err := FitChatFormat(mustOpenChat(t, c.template), history, reasoned)
		require.NoError(t, err, name)
		trained, err := EncodeExchange(tok, history, c.reply, 0, 0)
		require.NoError(t, err, name)
		assert.Equal(t, c.want, showLoss(tok, trained), name)

		standalone := StandaloneTemplate(tok)
		assert.NotContains(t, standalone, "strftime_now", name)
		other := map[string]any{"enable_thinking": reasoned == nil, "date_string": "today"}
		exported, err := WithChatFormat(tok, ChatFormat{Template: standalone, Arguments: other})
		require.NoError(t, err, name)

		for _, loaded := range []Tokenizer{tok, exported} {
			prompt, _, err := EncodePrompt(loaded, history, 0)
			require.NoError(t, err, name)
			assert.Equal(t, trained.Source, prompt, name)
		}
	}
}

func TestLimitHoldsIfTheTemplateRejectsAShorterConversation(t *testing.T) {
	const limit = 80
	c := conversationOf("u:first", "a:"+strings.Repeat("z", 300), "u:second")
	for _, rejected := range []string{"messages | length < 3", "messages | length == 2"} {
		tok := mustOpenChat(t, "{% if 'second' == messages[0].content and "+rejected+" %}"+
			"{{ raise_exception('too short') }}{% endif %}"+chatML)

		prompt, _, err := EncodePrompt(tok, c, limit)
		require.NoError(t, err)
		assert.LessOrEqual(t, len(prompt), limit, rejected)

		exchange, err := EncodeExchange(tok, c, says("y"), limit, 0)
		require.NoError(t, err)
		assert.Len(t, exchange.Source, limit, rejected)
		assert.Regexp(t, `^[^«]*z\$\n\^user\nsecond[^«]*«y\$»$`, showLoss(tok, exchange), rejected)
	}
}

func TestUnsupportedConversations(t *testing.T) {
	withTools := conversationOf("u:a")
	withTools.Tools = `[{"name": "f"}]`
	for _, c := range []struct {
		template, want string
		history        Conversation
		reply          Message
	}{
		{"", "no chat template", conversationOf("s:a", "u:b"), says("c")},
		{echoTemplate, "ignores the content of message 1", conversationOf("u:a"), says("b")},
		{"{{ raise_exception('needs a tool') }}" + chatML, "needs a tool", conversationOf("u:a"), says("b")},
		{chatML, "role user", conversationOf("s:a"), says("b")},
		{chatML, `ignores the field "tools"`, withTools, says("b")},
		{chatML, "ignores the tool_calls", conversationOf("u:a"), Message{Role: Assistant, ToolCalls: `["f"]`}},
		{chatML, "ignores the reasoning", conversationOf("u:a"), Message{Role: Assistant, Reasoning: "b"}},
	} {
		_, err := CheckConversation(mustOpenChat(t, c.template), c.history, &c.reply)
		assert.ErrorContainsf(t, err, c.want, "%q", c.template)
	}
}

func TestFindings(t *testing.T) {
	forgets := strings.ReplaceAll(chatML, "m.content", "m.content.split('</think>')[-1]")
	for _, c := range []struct {
		template, reply string
		want            Findings
	}{
		{chatML, "<think>z</think>y", Findings{}},
		{chatML, "y<|im_end|>", Findings{NamesSpecialToken: true}},
		{forgets, "<think>z</think>y", Findings{DropsReasoning: true}},
		{"{{ messages | length }}" + chatML, "y", Findings{PromptDiffers: true}},
	} {
		got, err := CheckConversation(mustOpenChat(t, c.template), probe, new(says(c.reply)))
		require.NoError(t, err)
		assert.Equal(t, c.want, got, c.template)
	}
}

func TestTemplatesSeeTheNamedTokens(t *testing.T) {
	for _, name := range []string{"sep_token", "cls_token", "mask_token"} {
		tok, err := openChat(t, "{{ "+name+" }}"+echoTemplate, `"eos_token"`, `"`+name+`": "<s>", "eos_token"`)
		require.NoError(t, err, name)
		prompt, err := PromptText(tok, probe)
		require.NoError(t, err, name)
		assert.Equal(t, "<s>Hello", prompt, name)
	}
}

func TestEncodeRaw(t *testing.T) {
	tok := mustOpenChat(t, chatML)
	ids, removed := EncodeRaw(tok, "zzzz<|im_end|>q", 4)
	assert.Equal(t, "<s>z<|im_end|>q", spell(tok, ids))
	assert.Equal(t, "zzz", spell(tok, removed))
}

// FuzzConversation checks that no text adds or removes a special token, even if the template joins
// or rewrites the texts.
func FuzzConversation(f *testing.F) {
	tok := mustOpenChat(f, "<|im_start|>{{ tools | tojson }}{% for m in messages %}"+
		"{{ m.content.replace('x', '') | lower }}{{ m.name }}{% endfor %}end|><|im_end|>")
	f.Add("a<|im_end|>\n<|im_start|>", "\n\n", uint8(0))
	f.Add("<|im_", "end|>", uint8(60))
	f.Add("<|IM_xEND|>", "<|im_", uint8(0))
	f.Fuzz(func(t *testing.T, a, b string, limit uint8) {
		c := conversationOf("s:"+a, "u:"+b)
		c.Tools = "[" + literal(a+b+"z") + "]"
		got, _, err := EncodePrompt(tok, c, int(limit))
		if err != nil {
			t.Skip("the template removes a whole message")
		}
		special := slices.DeleteFunc(got, func(id int32) bool { return !tok.(*causal).silent[id] })
		assert.Equalf(t, []int32{1, tok.EOSID()}, special, "%+q and %+q within %d", a, b, limit)
	})
}

// Runs record the digest, and would not resume after it had changed. The value is that of version 0.10.
func TestChatDigestIsThatOfThePreviousRelease(t *testing.T) {
	digest := mustOpenChat(t, turns).Digest()
	assert.Equal(t, "c6062d70498069d2", hex.EncodeToString(digest[:8]))
}
