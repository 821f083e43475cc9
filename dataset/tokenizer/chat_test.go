package tokenizer

import (
	"os"
	"strings"
	"testing"
	"testing/fstest"
)

// openChat opens a small tokenizer of a decoder-only model with the given chat template.
func openChat(t testing.TB, template string, edits ...string) (Tokenizer, error) {
	files := fstest.MapFS{chatFile: {Data: []byte(template)}}
	for _, name := range []string{jsonFile, configFile} {
		data, err := os.ReadFile("../../model/parity/testdata/decoders/qwen3/" + name)
		if err != nil {
			t.Fatal(err)
		}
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
		if _, err := openChat(t, template); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want an error with %q", template, err, want)
		}
	}
}

func TestUnsupportedDecoderTokenizers(t *testing.T) {
	for want, edit := range map[string][]string{
		"normalizer":    {`"NFC"`, `"NFKC"`},
		"pre_tokenizer": {`\\p{N}|`, `\\p{N}+|`},
		"eos_token":     {`"eos_token"`, `"other"`},
	} {
		if _, err := openChat(t, echoTemplate, edit...); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: got %v, want an error with %q", edit, err, want)
		}
	}
}

func TestDigestCoversTheChatTemplate(t *testing.T) {
	seen := map[[32]byte]bool{}
	for _, template := range []string{echoTemplate, "a" + echoTemplate, echoTemplate + "<s>"} {
		tok, err := openChat(t, template)
		if err != nil {
			t.Fatal(err)
		}
		if seen[tok.Digest()] {
			t.Errorf("%s has the digest of another template", template)
		}
		seen[tok.Digest()] = true
	}
}

// FuzzChat checks that any text keeps the template intact, within the limit.
func FuzzChat(f *testing.F) {
	tok, err := openChat(f, "<|im_start|>{{ messages[0].content | trim }}<|im_end|>")
	if err != nil {
		f.Fatal(err)
	}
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
		if len(ids) > limit || special != 2 || ids[0] != 1 || ids[len(ids)-1] != tok.EOSID() {
			t.Errorf("%+q within %d: got %v", text, limit, ids)
		}
	})
}
