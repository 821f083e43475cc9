package rows

import (
	"bytes"
	"encoding/json"
	"encoding/json/jsontext"
	"fmt"
	"iter"
	"slices"
	"strings"
	"sync"
	"unicode/utf8"
)

// These functions take a row's values apart without copying them, which json.Unmarshal would do at each
// level of nesting. Their arguments must be valid JSON without leading white space.

// membersOf returns the members of an object. Of two with the same name, the last one counts.
func membersOf(object []byte) map[string]json.RawMessage {
	members := map[string]json.RawMessage{}
	addMembers(members, object)
	return members
}

func addMembers(members map[string]json.RawMessage, object []byte) {
	for name, value := range eachMember(object) {
		members[unquote(name)] = value
	}
}

// eachMember yields the quoted names and the values of an object's members, in order.
func eachMember(object []byte) iter.Seq2[[]byte, json.RawMessage] {
	return func(yield func([]byte, json.RawMessage) bool) {
		c := openContainer(object)
		defer c.close()
		for name := c.next(); name != nil; name = c.next() {
			if !yield(name, c.next()) {
				return
			}
		}
	}
}

// elementsOf returns the elements of an array. The result is not nil.
func elementsOf(array []byte) []json.RawMessage {
	return slices.AppendSeq([]json.RawMessage{}, eachElement(array))
}

func eachElement(array []byte) iter.Seq[json.RawMessage] {
	return func(yield func(json.RawMessage) bool) {
		c := openContainer(array)
		defer c.close()
		for value := c.next(); value != nil; value = c.next() {
			if !yield(value) {
				return
			}
		}
	}
}

// lenient accepts what json.Valid does. Only a used field must be UTF-8, which is checked later.
var lenient = []jsontext.Options{jsontext.AllowDuplicateNames(true), jsontext.AllowInvalidUTF8(true)}

// container reads the names and values directly inside an object or an array.
type container struct {
	text    []byte
	unread  bytes.Buffer // The decoder reads this type in place.
	decoder jsontext.Decoder
}

// containers spares each row the allocation of a decoder.
var containers = sync.Pool{New: func() any { return new(container) }}

func openContainer(text []byte) *container {
	c := containers.Get().(*container)
	c.text = text
	c.unread = *bytes.NewBuffer(text)
	c.decoder.Reset(&c.unread, lenient...)
	_, _ = c.decoder.ReadToken() // It is the opening bracket.
	return c
}

// next returns the next name or value as a part of the text, or nil after the last.
func (c *container) next() []byte {
	if kind := c.decoder.PeekKind(); kind == '}' || kind == ']' {
		return nil
	}
	value, _ := c.decoder.ReadValue() // The text is valid.
	end := int(c.decoder.InputOffset())
	return c.text[end-len(value) : end : end]
}

func (c *container) close() { containers.Put(c) }

// unquote returns the text of a string, in which U+FFFD replaces whatever is not Unicode.
func unquote(quoted []byte) string {
	if inner := quoted[1 : len(quoted)-1]; bytes.IndexByte(inner, '\\') < 0 && utf8.Valid(inner) {
		return string(inner)
	}
	text, _ := jsontext.AppendUnquote(make([]byte, 0, len(quoted)), quoted) // An error reports a replacement.
	return string(text)
}

// MaxItems limits the values in one cell, at any depth. Each takes far more memory than its text.
const MaxItems = 1 << 20

// ErrTooManyItems reports a cell that exceeds MaxItems.
var ErrTooManyItems = fmt.Errorf("has more than %d items, the limit of a list", MaxItems)

// hasTooManyItems reports whether a value exceeds MaxItems. A string counts if it starts like a list,
// because tables store lists as text.
func hasTooManyItems(value []byte) bool {
	if len(value) <= MaxItems {
		return false
	}
	if value[0] == '"' {
		text := strings.TrimSpace(unquote(value))
		return strings.IndexAny(text, "[{(") == 0 && strings.Count(text, ",") >= MaxItems
	}

	commas := 0
	for i := range outsideStrings(value) {
		if value[i] == ',' {
			commas++
		}
	}
	return commas >= MaxItems
}

// appendQuoted appends a text as a JSON string.
func appendQuoted(b, text []byte) []byte {
	const hex = "0123456789abcdef"
	b = append(b, '"')
	start := 0
	for i, c := range text {
		if c >= ' ' && c != '"' && c != '\\' {
			continue
		}
		b = append(b, text[start:i]...)
		start = i + 1
		if c < ' ' {
			b = append(b, '\\', 'u', '0', '0', hex[c>>4], hex[c&15])
		} else {
			b = append(b, '\\', c)
		}
	}
	return append(append(b, text[start:]...), '"')
}

// nonFinite maps the constants that Python writes, although JSON lacks them, to JSON. pandas uses NaN
// for an empty cell.
var nonFinite = [][2]string{{"NaN", "null"}, {"Infinity", `"inf"`}, {"-Infinity", `"-inf"`}}

// WithoutNaN replaces NaN with null in JSON text, and the infinities with the text that Python
// prints. Unlike the other functions here, it accepts invalid JSON.
func WithoutNaN(data []byte) []byte {
	if !bytes.Contains(data, []byte("NaN")) && !bytes.Contains(data, []byte("Infinity")) {
		return data
	}

	var out []byte
	copied := 0
	for i := range outsideStrings(data) {
		for _, constant := range nonFinite {
			if i >= copied && data[i] == constant[0][0] && bytes.HasPrefix(data[i:], []byte(constant[0])) {
				if out == nil {
					out = make([]byte, 0, len(data)+len(data)/8)
				}
				out = append(append(out, data[copied:i]...), constant[1]...)
				copied = i + len(constant[0])
			}
		}
	}
	if out == nil {
		return data
	}
	return append(out, data[copied:]...)
}

// outsideStrings yields the offsets of the bytes of JSON text that are not part of a string.
func outsideStrings(text []byte) iter.Seq[int] {
	return func(yield func(int) bool) {
		inString := false
		for i := 0; i < len(text); i++ {
			switch {
			case text[i] == '"':
				inString = !inString
			case inString && text[i] == '\\':
				i++
			case !inString && !yield(i):
				return
			}
		}
	}
}
