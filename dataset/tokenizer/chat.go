package tokenizer

import (
	"crypto/sha256"
	"encoding/json"
	"encoding/json/jsontext"
	jsonv2 "encoding/json/v2"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"regexp"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/dptune/dpt/dataset/internal/jinja"
)

// ChatFormat determines the text that a decoder-only model sees around messages.
type ChatFormat struct {
	// Template is the Jinja source. Without one, a message is followed by a newline and its reply.
	Template string
	// Arguments holds the template's variables besides the conversation: booleans and strings.
	Arguments map[string]any
	// OmitFromPrompt is the end of the template's generation prompt that the training examples
	// lack, such as the start of a reasoning block. Prompts omit it, so that they match the
	// training.
	OmitFromPrompt string
	// Stop holds the tokens besides eos_token at which the model stops.
	Stop []int32
}

// templateDate is the date that templates see, because results must not depend on the time. It is
// the default of Llama 3's templates.
var templateDate = time.Date(2024, time.July, 26, 0, 0, 0, 0, time.UTC)

// ChatArguments returns the template arguments for replies with or without reasoning.
func ChatArguments(thinking bool) map[string]any {
	return map[string]any{"enable_thinking": thinking, "date_string": templateDate.Format("02 Jan 2006")}
}

// chat is a compiled ChatFormat.
type chat struct {
	ChatFormat
	template *jinja.Template
	// endOfTurn is the special token that follows a reply, or -1. A base model may not stop at it.
	endOfTurn int32
}

// ChatFormatOf returns the format of a decoder-only model's tokenizer, or else the zero value.
func ChatFormatOf(t Tokenizer) ChatFormat {
	c, ok := t.(*causal)
	if !ok {
		return ChatFormat{}
	}
	format := c.chat.ChatFormat
	format.Arguments = maps.Clone(format.Arguments)
	return format
}

// WithChatFormat returns a copy of a decoder-only model's tokenizer with another format, which may
// be untrusted. It returns any other tokenizer unchanged.
func WithChatFormat(t Tokenizer, format ChatFormat) (Tokenizer, error) {
	c, ok := t.(*causal)
	if !ok {
		return t, nil
	}
	changed := *c
	if err := changed.setChat(format); err != nil {
		return nil, err
	}
	return &changed, nil
}

func (t *causal) setChat(format ChatFormat) error {
	if err := format.check(); err != nil {
		return err
	}
	template, err := jinja.Compile(t.templateSource(format))
	if err != nil {
		return fmt.Errorf("chat template: %w", err)
	}
	t.chat = chat{ChatFormat: format, template: template, endOfTurn: -1}

	// A template that rejects this exchange may still accept the real conversations.
	text, err := t.render(probe.with(probeReply), false)
	if reply, found := replyMarks(text, len(probe.Messages)); err == nil && found {
		if after := within(t.findMarkup(text), reply.End, len(text.String)); len(after) > 0 {
			t.chat.endOfTurn = after[0].id
		}
	}
	return nil
}

// probe and probeReply form the simplest exchange.
var (
	probe      = Conversation{Messages: []Message{{Role: User, Content: "Hello"}}}
	probeReply = Message{Role: Assistant, Content: "Hi"}
)

// templateSource returns the format's template, or the one that stands in for a missing template.
func (t *causal) templateSource(format ChatFormat) string {
	if format.Template != "" {
		return format.Template
	}

	var start string
	for _, id := range t.leading {
		start += t.pieces[id]
	}
	if start != "" && t.spaces.prepend == prependFirst {
		start += " " // The tokenizer would add this space if no token preceded the text.
	}
	return "{{ " + literal(start) + " }}{% for message in messages %}{{ message.content }}" +
		`{{ eos_token if message.role == 'assistant' else '\n' }}{% endfor %}`
}

// maxArgumentBytes limits the arguments and OmitFromPrompt together.
const maxArgumentBytes = 4 << 10

var argumentName = regexp.MustCompile(`^[A-Za-z_]\w*$`)

func (f ChatFormat) check() error {
	size := len(f.OmitFromPrompt)
	for name, value := range f.Arguments {
		text, isText := value.(string)
		_, isBool := value.(bool)
		if !argumentName.MatchString(name) || (!isText && !isBool) {
			return fmt.Errorf("the chat template's argument %.40q is invalid, want a name with a boolean or a string",
				name)
		}
		size += len(name) + len(text)
	}

	if size > maxArgumentBytes {
		return fmt.Errorf("the chat template's arguments have %d bytes, want at most %d", size, maxArgumentBytes)
	}
	return nil
}

// literal returns a Jinja literal for a boolean or a string.
func literal(value any) string {
	var out strings.Builder
	encoder := json.NewEncoder(&out)
	encoder.SetEscapeHTML(false)
	_ = encoder.Encode(value) // These types can be encoded.
	return strings.TrimSpace(out.String())
}

var timeCall = regexp.MustCompile(`\bstrftime_now\(\s*("[^"\\]*"|'[^'\\]*')\s*\)`)

// timeTest matches a use of strftime_now that does not read the time.
var timeTest = regexp.MustCompile(`\bstrftime_now\s+is\s`)

// withFixedDate returns a template in which strftime_now formats templateDate.
func withFixedDate(source string) string {
	source = timeCall.ReplaceAllStringFunc(source, func(call string) string {
		quoted := timeCall.FindStringSubmatch(call)[1]
		text, err := jinja.Strftime(templateDate, quoted[1:len(quoted)-1])
		if err != nil {
			return call // Rendering reports the error if it reaches the call.
		}
		return literal(text)
	})

	macro := jinja.StrftimeMacro(templateDate)
	computesFormat := strings.Contains(timeTest.ReplaceAllString(source, ""), "strftime_now")
	if computesFormat && !strings.Contains(source, macro) {
		return macro + source
	}
	return source
}

// assignment returns the statement that sets a variable to a boolean or a string.
func assignment(name string, value any) string {
	return "{% set " + name + " = " + literal(value) + " %}\n"
}

// StandaloneTemplate returns a chat template that gives the text of t in other programs, whatever
// arguments they pass and whatever the date. It returns "" unless t is a decoder-only model's.
func StandaloneTemplate(t Tokenizer) string {
	c, ok := t.(*causal)
	if !ok {
		return ""
	}

	source := withFixedDate(c.templateSource(c.chat.ChatFormat))

	var assignments string
	for _, name := range slices.Sorted(maps.Keys(c.chat.Arguments)) {
		statement := assignment(name, c.chat.Arguments[name])
		if strings.Contains(source, name) && !strings.HasPrefix(source, assignments+statement) {
			assignments += statement
		}
	}

	if omitted := c.chat.OmitFromPrompt; omitted != "" {
		// The index is a difference, because llama.cpp cannot negate an expression.
		source = fmt.Sprintf("{%% set whole_prompt %%}\n%s{%% endset %%}"+
			"{%% if add_generation_prompt and whole_prompt.endswith(%s) %%}"+
			"{{ whole_prompt[:(whole_prompt | length) - (%[2]s | length)] }}"+
			"{%% else %%}{{ whole_prompt }}{%% endif %%}", embeddable(source), literal(omitted))
	}
	return assignments + source
}

// WithUserWording returns a decoder-only model's tokenizer whose template inserts each of the user's messages
// between the given texts.
func WithUserWording(t Tokenizer, texts []string) (Tokenizer, error) {
	c, ok := t.(*causal)
	if !ok {
		return t, nil
	}

	literals := make([]string, len(texts))
	for i, text := range texts {
		literals[i] = literal(text)
	}
	format := ChatFormatOf(t)
	format.Template = fmt.Sprintf(wordingFormat, strings.Join(literals, " + m.content + ")) + c.templateSource(format)
	return WithChatFormat(t, format)
}

const wordingFormat = `{%% set worded = namespace(messages=[]) %%}{%% for m in messages %%}` +
	`{%% if m.role == 'user' %%}{%% set worded.messages = worded.messages + [{'role': 'user', 'content': %s}] %%}` +
	`{%% else %%}{%% set worded.messages = worded.messages + [m] %%}{%% endif %%}` +
	`{%% endfor %%}{%% set messages = worded.messages %%}` + "\n"

// embeddable returns a template that renders the same at the start of a line and before a tag.
func embeddable(source string) string { return strings.TrimSuffix(source, "\n") + `{{ "" }}` }

// FitChatFormat returns t with the format for training on replies like the given one, which is nil
// if the replies have no reasoning. It returns any tokenizer but a decoder-only model's unchanged.
func FitChatFormat(t Tokenizer, history Conversation, reasoned *Message) (Tokenizer, error) {
	format := ChatFormatOf(t)
	format.Arguments = ChatArguments(reasoned != nil)
	format.OmitFromPrompt = ""
	t, err := WithChatFormat(t, format)
	c, ok := t.(*causal)
	if !ok {
		return t, err
	}

	if reasoned == nil {
		history = probe
		reasoned = &probeReply
	}
	c.chat.OmitFromPrompt = c.unseenPromptEnd(history, *reasoned)
	return c, nil
}

// unseenPromptEnd returns the shortest end of the generation prompt without which its tokens start
// those of the whole exchange. It returns "" if there is none.
func (t *causal) unseenPromptEnd(history Conversation, reply Message) string {
	const maxOmitted = 256
	prompt, promptErr := t.render(history, true)
	whole, wholeErr := t.render(history.with(reply), false)
	if promptErr != nil || wholeErr != nil {
		return "" // Checking the examples reports the error.
	}

	wholeIDs := t.tokenize(whole).ids
	shortest := max(lastMarkEnd(prompt, len(prompt.String)), len(prompt.String)-maxOmitted)
	for end := len(prompt.String); end >= shortest; end-- {
		if !strings.HasPrefix(whole.String, prompt.String[:end]) || !utf8.ValidString(prompt.String[end:]) {
			continue
		}
		if ids := t.tokenize(prompt.Slice(0, end)).ids; commonPrefix(ids, wholeIDs) == len(ids) {
			return prompt.String[end:]
		}
	}
	return ""
}

func (t *causal) Digest() [32]byte {
	// A run resumes only with the digest that it has recorded, so the encoding keeps a former field.
	type recordedFormat struct {
		ChatFormat
		AppendsReply bool
	}
	format, _ := json.Marshal(recordedFormat{ChatFormat: t.chat.ChatFormat}) // Its values have been checked.
	return sha256.Sum256(fmt.Appendf(nil, "%x %v %q %s", VocabularyDigest(t), t.leading, t.named, format))
}

// VocabularyDigest is like Tokenizer.Digest, but excludes the chat format and the settings of
// sentence-transformers.
func VocabularyDigest(t Tokenizer) [32]byte {
	switch t := t.(type) {
	case *causal:
		return sha256.Sum256(fmt.Appendf(nil, "%x %d %d %v", t.digest, t.bos, t.eos, t.spaces))
	case *templated:
		return t.Tokenizer.Digest()
	}
	return t.Digest()
}

// tokenText is a token in tokenizer_config.json: a string, or an object with a content field.
type tokenText string

func (t *tokenText) UnmarshalJSONFrom(d *jsontext.Decoder) error {
	if d.PeekKind() == '{' {
		return jsonv2.UnmarshalDecode(d, &struct{ Content *string }{(*string)(t)})
	}
	return jsonv2.UnmarshalDecode(d, (*string)(t))
}

// chatTemplate is stored as a string, or as a list of named templates.
type chatTemplate string

func (t *chatTemplate) UnmarshalJSONFrom(d *jsontext.Decoder) error {
	if d.PeekKind() != '[' {
		return jsonv2.UnmarshalDecode(d, (*string)(t))
	}

	var list []struct{ Name, Template string }
	if err := jsonv2.UnmarshalDecode(d, &list); err != nil {
		return err
	}

	named := map[string]string{}
	for _, n := range list {
		named[n.Name] = n.Template
	}
	source, ok := named["default"]
	if !ok && len(list) > 0 {
		return errors.New("no chat_template has the name \"default\"")
	}

	if withTools, ok := named["tool_use"]; ok {
		source = selectingTools(source, withTools)
	}
	*t = chatTemplate(source)
	return nil
}

// selectingTools combines two templates. As in Transformers, the second applies if there are tools.
func selectingTools(source, withTools string) string {
	return "{% if tools %}\n" + embeddable(withTools) + "{% else %}\n" + embeddable(source) + "{% endif %}"
}

// readChat completes c.Chat. The template files take precedence over tokenizer_config.json. Other
// tokenizers must not open them, because a coordinator passes on the files that a parser opens.
func (c *config) readChat() error {
	if c.files == nil {
		return nil
	}
	source, found, err := readTemplate(c.files, ChatFile)
	if err != nil {
		return err
	}
	withTools, foundTools, err := readTemplate(c.files, ToolChatFile)
	switch {
	case err != nil:
		return err
	case foundTools && source == "":
		return fmt.Errorf("%s needs a default template; add it as %s", ToolChatFile, ChatFile)
	case foundTools:
		c.Chat = chatTemplate(selectingTools(source, withTools))
	case found:
		c.Chat = chatTemplate(source)
	}

	c.embedTokens()
	return nil
}

func readTemplate(fsys fs.FS, name string) (source string, found bool, _ error) {
	data, err := readFile(fsys, name)
	if errors.Is(err, fs.ErrNotExist) {
		return "", false, nil
	}

	// Any text is valid Jinja, even a key to which the file links.
	source = string(data)
	isTemplate := strings.Contains(source, "messages") && strings.Contains(source, "{{")
	if err == nil && source != "" && !isTemplate {
		err = fmt.Errorf("%s is not a chat template, because it prints no messages; replace or remove it", name)
	}
	return source, true, err
}

// embedTokens makes c.Chat define the named tokens that it uses, such as eot_token. That puts them
// in adapters, which record the template, and in llama.cpp, which has only bos_token and eos_token.
func (c *config) embedTokens() {
	source := string(c.Chat)
	c.embedded = map[string]string{}
	for name := range strings.FieldsFuncSeq(source, func(r rune) bool { return !isWord(r) }) {
		text, ok := c.variables[name]
		if ok && argumentName.MatchString(name) && name != "bos_token" && name != "eos_token" {
			c.embedded[name] = text
		}
	}

	var assignments strings.Builder
	for _, name := range slices.Sorted(maps.Keys(c.embedded)) {
		assignments.WriteString(assignment(name, c.embedded[name]))
	}
	if !strings.Contains(source, assignments.String()) { // An exported template has them already.
		c.Chat = chatTemplate(assignments.String() + source)
	}
}

// ReadChatTemplate returns the chat template in a directory that need not have a vocabulary, or "".
func ReadChatTemplate(fsys fs.FS) (string, error) {
	cfg := &config{}
	data, err := readFile(fsys, configFile)
	if err == nil {
		cfg, err = parseConfig(data)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return "", err
	}

	cfg.files = fsys
	err = cfg.readChat()
	return string(cfg.Chat), err
}

// leadingTokens returns the tokens that p, which may be nil, puts before a text.
func (p *postProcessor) leadingTokens(vocabulary int) (ids []int32, _ error) {
	if p == nil || p.Type == "ByteLevel" {
		return nil, nil
	}

	if p.Type == "Sequence" {
		for _, step := range p.Processors {
			more, err := step.leadingTokens(vocabulary)
			if err != nil {
				return nil, err
			}
			ids = append(more, ids...)
		}
		return ids, nil
	}

	single, _, err := p.templates()
	if err != nil {
		return nil, err
	}

	const maxLeading = 16
	invalid := func(id int32) bool { return id < 0 || int(id) >= vocabulary }
	if len(single.Parts[1]) > 0 || len(single.Parts[0]) > maxLeading || slices.ContainsFunc(single.Parts[0], invalid) {
		return nil, fmt.Errorf("it adds the ids %v, want only a few tokens of the vocabulary before the text",
			single.Parts)
	}
	return single.Parts[0], nil
}
