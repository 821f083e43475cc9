package jinja

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode"
	"unicode/utf16"
)

// ParseJSON converts JSON to a value for [Input], and keeps the order of keys. All of its strings
// get the given origin.
func ParseJSON(data []byte, origin int) (_ any, err error) {
	if !json.Valid(data) {
		return nil, fmt.Errorf("%.40q is not JSON", data)
	}

	defer catch(&err)
	decoder := json.NewDecoder(bytes.NewReader(data))
	decoder.UseNumber()
	return decodeValue(decoder, origin), nil
}

// decodeValue reads one value of valid JSON.
func decodeValue(decoder *json.Decoder, origin int) any {
	token, _ := decoder.Token()
	switch t := token.(type) {
	case string:
		return Marked(t, origin)
	case json.Number:
		return parseNumber(string(t))
	case json.Delim:
		var items []any
		for decoder.More() {
			items = append(items, decodeValue(decoder, origin))
		}
		_, _ = decoder.Token() // This is the closing bracket.
		if t == '[' {
			return &List{Items: items}
		}

		d := &Dict{}
		for pair := range slices.Chunk(items, 2) {
			d.Set(pair[0], pair[1])
		}
		return d
	}
	return token
}

// str is Python's str.
func (r *rendering) str(value any) Text {
	switch v := value.(type) {
	case Text:
		return v
	case undefined:
		return Text{}
	}
	out := builder{rendering: r}
	out.repr(value)
	return out.text()
}

// repr writes Python's repr of a value.
func (b *builder) repr(value any) {
	b.enter()
	defer b.leave()

	switch v := value.(type) {
	case nil:
		b.writeString("None")
	case undefined:
		b.writeString("Undefined")
	case bool:
		b.writeString(map[bool]string{true: "True", false: "False"}[v])
	case int:
		b.writeString(strconv.Itoa(v))
	case float64:
		b.writeString(formatFloat(v))
	case Text:
		b.reprText(v)
	case *List:
		b.reprList(v)
	case *Dict:
		b.writeString("{")
		for i, key := range v.keys {
			if i > 0 {
				b.writeString(", ")
			}
			b.repr(key)
			b.writeString(": ")
			b.repr(v.values[i])
		}
		b.writeString("}")
	default:
		fail("cannot print %s", typeName(value))
	}
}

func (b *builder) reprList(list *List) {
	opener, closer := "[", "]"
	switch {
	case list.kind == generatorList:
		fail("cannot print a generator")
	case list.kind == tupleList && len(list.Items) == 1:
		opener, closer = "(", ",)"
	case list.kind == tupleList:
		opener, closer = "(", ")"
	}

	b.writeString(opener)
	for i, item := range list.Items {
		if i > 0 {
			b.writeString(", ")
		}
		b.repr(item)
	}
	b.writeString(closer)
}

func (b *builder) reprText(t Text) {
	quote := '\''
	if strings.Contains(t.String, "'") && !strings.Contains(t.String, `"`) {
		quote = '"'
	}

	b.quoted(t, quote, func(r rune) string {
		switch {
		case unicode.IsPrint(r):
			return ""
		case r <= 0xff:
			return fmt.Sprintf(`\x%02x`, r)
		case r <= 0xffff:
			return fmt.Sprintf(`\u%04x`, r)
		}
		return fmt.Sprintf(`\U%08x`, r)
	})
}

// quoted writes a string literal. escape returns the escape sequence of an unusual rune, or "".
func (b *builder) quoted(t Text, quote rune, escape func(rune) string) {
	const maxGrowth = 6
	b.chargeEach(t.cost(), maxGrowth)

	body := t.convert(func(part string) string {
		var out strings.Builder
		for _, r := range part {
			if i := strings.IndexRune("\n\r\t", r); i >= 0 {
				out.WriteString(`\` + "nrt"[i:i+1])
			} else if r == quote || r == '\\' {
				out.WriteString(`\` + string(r))
			} else if sequence := escape(r); sequence != "" {
				out.WriteString(sequence)
			} else {
				out.WriteRune(r)
			}
		}
		return out.String()
	})

	b.writeString(string(quote))
	b.write(body)
	b.writeString(string(quote))
}

// formatFloat is Python's repr of a float.
func formatFloat(f float64) string {
	if math.IsInf(f, 0) || math.IsNaN(f) {
		fail("cannot print a number that is not finite")
	}
	if size := math.Abs(f); size != 0 && (size < 1e-4 || size >= 1e16) {
		return strconv.FormatFloat(f, 'e', -1, 64)
	}

	text := strconv.FormatFloat(f, 'f', -1, 64)
	if !strings.Contains(text, ".") {
		text += ".0"
	}
	return text
}

// jsonWriter implements Python's json.dumps.
type jsonWriter struct {
	builder
	indent          *Text // indent is nil for a single line.
	comma, colon    Text
	ascii, sortKeys bool
}

// toJSON is the filter tojson of Transformers, which does not escape HTML.
func (c call) toJSON(value any) Text {
	args := c.bind("tojson", "ensure_ascii", "indent", "separators", "sort_keys")
	w := jsonWriter{builder: builder{rendering: c.rendering}, comma: Plain(", "), colon: Plain(": ")}
	w.ascii = truthy(or(args[0], false))
	w.sortKeys = truthy(or(args[3], false))

	if indent := or(args[1], nil); indent != nil {
		w.indent = new(c.indentation(indent))
		w.comma = Plain(",")
	}
	if separators := or(args[2], nil); separators != nil {
		w.comma = c.wantText(c.item(separators, 0))
		w.colon = c.wantText(c.item(separators, 1))
	}

	w.value(value, 0)
	return w.text()
}

// indentation converts a string or a number of spaces.
func (r *rendering) indentation(width any) Text {
	if text, ok := width.(Text); ok {
		return text
	}
	return r.repeat(Plain(" "), wantInt(width)).(Text)
}

func (w *jsonWriter) value(value any, level int) {
	w.enter()
	defer w.leave()

	switch v := defined(value).(type) {
	case nil:
		w.writeString("null")
	case bool:
		w.writeString(strconv.FormatBool(v))
	case int, float64:
		w.repr(v)
	case Text:
		w.quoted(v, '"', w.escape)
	case *List:
		w.length(v) // This rejects a generator.
		w.container("[]", v.Items, level, func(item any) { w.value(item, level+1) })
	case *Dict:
		pairs := w.pairs(v)
		if w.sortKeys {
			slices.SortFunc(pairs, w.compare)
		}
		w.container("{}", pairs, level, func(pair any) {
			entry := pair.(*List).Items
			key := entry[0]
			if !is[Text](key) {
				key = call{rendering: w.rendering}.toJSON(key)
			}
			w.value(key, level)
			w.write(w.colon)
			w.value(entry[1], level+1)
		})
	default:
		fail("cannot convert %s to JSON", typeName(value))
	}
}

func (w *jsonWriter) container(brackets string, items []any, level int, write func(item any)) {
	w.writeString(brackets[:1])
	for i, item := range items {
		if i > 0 {
			w.write(w.comma)
		}
		w.newline(level + 1)
		write(item)
	}
	if len(items) > 0 {
		w.newline(level)
	}
	w.writeString(brackets[1:])
}

func (w *jsonWriter) newline(level int) {
	if w.indent != nil {
		w.writeString("\n")
		w.write(w.repeat(*w.indent, level).(Text))
	}
}

func (w *jsonWriter) escape(r rune) (sequence string) {
	switch {
	case r == '\b':
		return `\b`
	case r == '\f':
		return `\f`
	case r < ' ' || (w.ascii && r > '~'):
		for _, unit := range utf16.AppendRune(nil, r) {
			sequence += fmt.Sprintf(`\u%04x`, unit)
		}
	}
	return sequence
}

var htmlEscaper = strings.NewReplacer("&", "&amp;", "<", "&lt;", ">", "&gt;", "'", "&#39;", `"`, "&#34;")

// escape is the filter of that name.
func (r *rendering) escape(t Text) Text {
	if !t.safe {
		const maxGrowth = 5
		r.chargeEach(t.cost(), maxGrowth)
		t = t.convert(htmlEscaper.Replace)
		t.safe = true
	}
	return t
}

// percentFormat implements Python's % operator for %s, %d and %%.
func (r *rendering) percentFormat(format Text, values []any) Text {
	out := builder{rendering: r}
	at := 0
	for {
		skip := strings.IndexByte(format.String[at:], '%')
		if skip < 0 {
			break
		}
		out.write(format.Slice(at, at+skip))
		r.charge(stepCost)

		verb := format.String[at+skip:]
		at += skip + 2
		switch {
		case strings.HasPrefix(verb, "%%"):
			out.write(format.Slice(at-1, at))
		case len(values) > 0 && (strings.HasPrefix(verb, "%s") || strings.HasPrefix(verb, "%d") && is[int](values[0])):
			out.write(r.str(values[0]))
			values = values[1:]
		default:
			fail("the format %.4q is not supported or lacks a value", verb)
		}
	}

	if len(values) > 0 {
		fail("a format has too many values")
	}
	out.write(format.Slice(at, len(format.String)))
	return out.text()
}

// braceFormat implements Python's str.format for fields without a format specification.
func (c call) braceFormat(format Text) Text {
	out := builder{rendering: c.rendering}
	next := 0
	for at := 0; at < len(format.String); {
		c.charge(stepCost * (1 + len(c.names)))
		rest := format.String[at:]
		literal := strings.IndexAny(rest, "{}")
		switch {
		case literal != 0:
			if literal < 0 {
				literal = len(rest)
			}
			out.write(format.Slice(at, at+literal))
			at += literal
			continue
		case strings.HasPrefix(rest, "{{") || strings.HasPrefix(rest, "}}"):
			out.write(format.Slice(at, at+1))
			at += 2
			continue
		}

		field, _, closed := strings.Cut(rest[1:], "}")
		at += len(field) + 2
		index, err := strconv.Atoi(field)
		if field == "" {
			index, err = next, nil
			next++
		}

		named := slices.IndexFunc(c.names, func(name Text) bool { return name.String == field })
		switch {
		case closed && named >= 0:
			out.write(c.str(c.named[named]))
		case closed && err == nil && 0 <= index && index < len(c.positional):
			out.write(c.str(c.positional[index]))
		default:
			fail("the format field %.20q is not supported or lacks a value", field)
		}
	}
	return out.text()
}

// timeLayouts maps the directives of strftime to the layouts of package time.
var timeLayouts = map[string]string{
	"Y": "2006", "y": "06", "m": "01", "-m": "1", "d": "02", "-d": "2", "e": "_2", "j": "002", "B": "January",
	"b": "Jan", "A": "Monday", "a": "Mon", "H": "15", "I": "03", "M": "04", "S": "05", "p": "PM", "%": "%",
	"F": time.DateOnly, "T": time.TimeOnly,
}

// StrftimeMacro returns the definition of a macro that replaces strftime_now, and formats t.
func StrftimeMacro(t time.Time) string {
	var replacements strings.Builder
	for _, directive := range slices.Sorted(maps.Keys(timeLayouts)) {
		if directive != "%" {
			fmt.Fprintf(&replacements, ".replace('%%%s', '%s')", directive, t.Format(timeLayouts[directive]))
		}
	}
	return "{% macro strftime_now(format) %}{% for part in format.split('%%') %}{{ '' if loop.first else '%' }}" +
		"{{ part" + replacements.String() + " }}{% endfor %}{% endmacro %}\n"
}

// Strftime formats a time like the template function strftime_now.
func Strftime(t time.Time, format string) (string, error) {
	var out strings.Builder
	for {
		before, after, found := strings.Cut(format, "%")
		out.WriteString(before)
		if !found {
			return out.String(), nil
		}

		size := 1
		if strings.HasPrefix(after, "-") {
			size = 2
		}
		layout, ok := timeLayouts[after[:min(size, len(after))]]
		if !ok {
			return "", fmt.Errorf("the time format %%%.2s is not supported", after)
		}
		out.WriteString(t.Format(layout))
		format = after[size:]
	}
}
