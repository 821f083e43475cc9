package dataset

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"
)

// object is a JSON object within a row. Its accessors check presence and type. All objects of a row
// share a sticky error, so a parser can read every field and check err once.
type object struct {
	path   string // path locates the object in the row, such as "passage.questions[1]".
	fields map[string]json.RawMessage
	loose  bool // If loose is set, numbers may be strings, as in CSV.
	err    *error
}

// parseLine reads a whole line as one object. Field names are case-sensitive; where two fields have
// the same name, the last one counts.
func parseLine(line []byte) object {
	o := object{err: new(error)}
	if !utf8.Valid(line) {
		*o.err = errors.New("line is not valid UTF-8, want a JSON object")
		return o
	}
	if line[0] != '{' {
		*o.err = fmt.Errorf("line starts with %s, want a JSON object", clip(string(line)))
		return o
	}
	if err := json.Unmarshal(line, &o.fields); err != nil {
		*o.err = fmt.Errorf("line is not a JSON object: %w", err)
	}
	return o
}

// fail records an error unless the row already has one.
func (o object) fail(format string, args ...any) {
	if *o.err == nil {
		*o.err = fmt.Errorf(format, args...)
	}
}

// ok reports whether the line has no error so far.
func (o object) ok() bool { return *o.err == nil }

// name returns the full path of a field for error messages.
func (o object) name(field string) string {
	if o.path == "" {
		return field
	}
	return o.path + "." + field
}

// has reports whether the field is present and not null.
func (o object) has(field string) bool {
	raw, ok := o.fields[field]
	return ok && string(raw) != "null"
}

// get returns a required field. isType checks the first byte of its value; want describes the type
// for the error message.
func (o object) get(field, want string, isType func(first byte) bool) (json.RawMessage, bool) {
	raw, ok := o.fields[field]
	if !ok {
		o.fail("field %q is missing, want %s", o.name(field), want)
		return nil, false
	}
	if !isType(raw[0]) {
		o.mistyped(field, want)
		return nil, false
	}
	return raw, true
}

// mistyped records a type error for the field.
func (o object) mistyped(field, want string) {
	o.fail("field %q is %s, want %s", o.name(field), describe(o.fields[field]), want)
}

// text returns a string field.
func (o object) text(field string) string {
	raw, ok := o.get(field, "a string", func(c byte) bool { return c == '"' })
	if !ok {
		return ""
	}
	var s string
	if err := json.Unmarshal(raw, &s); err != nil {
		o.fail("field %q cannot be read as a string: %w", o.name(field), err)
	}
	return s
}

// integer returns an integer field.
func (o object) integer(field string) int {
	const want = "an integer"
	raw, ok := o.get(field, want, func(c byte) bool { return isNumber(c) || o.loose && c == '"' })
	if !ok {
		return 0
	}
	text := string(raw)
	if o.loose {
		text = strings.Trim(text, `"`)
	}
	n, err := strconv.Atoi(text)
	if err != nil {
		o.mistyped(field, want)
		return 0
	}
	return n
}

// object returns an object field.
func (o object) object(field string) object {
	inner := object{path: o.name(field), loose: o.loose, err: o.err}
	if raw, ok := o.get(field, "an object", func(c byte) bool { return c == '{' }); ok {
		if err := json.Unmarshal(raw, &inner.fields); err != nil {
			o.fail("field %q cannot be read as an object: %w", inner.path, err)
		}
	}
	return inner
}

// objects returns a field that is an array of objects.
func (o object) objects(field string) []object {
	raw, ok := o.get(field, "an array of objects", func(c byte) bool { return c == '[' })
	if !ok {
		return nil
	}
	var elements []json.RawMessage
	if err := json.Unmarshal(raw, &elements); err != nil {
		o.fail("field %q cannot be read as an array: %w", o.name(field), err)
		return nil
	}
	objects := make([]object, len(elements))
	for i, e := range elements {
		objects[i] = object{path: fmt.Sprintf("%s[%d]", o.name(field), i), loose: o.loose, err: o.err}
		if e[0] != '{' {
			o.fail("field %q is %s, want an object", objects[i].path, describe(e))
			return nil
		}
		if err := json.Unmarshal(e, &objects[i].fields); err != nil {
			o.fail("field %q cannot be read as an object: %w", objects[i].path, err)
			return nil
		}
	}
	return objects
}

// strings returns a field that is an array of strings or, in a row of strings, holds one as JSON.
func (o object) strings(field string) (texts []string) {
	if o.loose && o.has(field) && json.Unmarshal([]byte(o.plain(field)), &texts) == nil {
		return texts
	}
	raw, ok := o.get(field, "an array of strings", func(c byte) bool { return c == '[' })
	if !ok {
		return nil
	}
	if err := json.Unmarshal(raw, &texts); err != nil {
		o.fail("field %q has a non-string element, want an array of strings", o.name(field))
	}
	return texts
}

// find returns the value of a field. If no field has that exact name, it is treated as a dotted
// path. A path through a list of objects yields the list of their values.
func (o object) find(field string) (json.RawMessage, bool) {
	if raw, ok := o.fields[field]; ok {
		return raw, true
	}
	outer, inner, nested := strings.Cut(field, ".")
	raw, ok := o.fields[outer]
	if !ok || !nested {
		return nil, false
	}
	var items []json.RawMessage
	if raw[0] != '[' || json.Unmarshal(raw, &items) != nil {
		return parseLine(raw).find(inner)
	}
	for i, item := range items {
		if items[i], ok = parseLine(item).find(inner); !ok {
			return nil, false
		}
	}
	raw, err := json.Marshal(items)
	return raw, err == nil
}

// plain formats a scalar field like Python's str, so that Parquet, JSON and CSV files yield the
// same text.
func (o object) plain(field string) string {
	const want = "a string or a number"
	raw, ok := o.find(field)
	if !ok {
		o.fail("field %q is missing, want %s; the row has %s", o.name(field), want, o.fieldNames())
		return ""
	}
	text, ok := plainText(raw)
	if !ok {
		o.fail("field %q is %s, want %s", o.name(field), describe(raw), want)
	}
	return text
}

// fieldNames lists the object's fields for an error.
func (o object) fieldNames() string {
	const limit = 10
	names := slices.Sorted(maps.Keys(o.fields))
	for i, name := range names {
		names[i] = clip(name)
	}
	switch {
	case len(names) == 0:
		return "no fields"
	case len(names) > limit:
		return strings.Join(names[:limit], ", ") + " and others"
	}
	return strings.Join(names, ", ")
}

// plainText formats a non-null scalar. ok is false for other values.
func plainText(raw json.RawMessage) (text string, ok bool) {
	switch c := raw[0]; {
	case c == '"':
		err := json.Unmarshal(raw, &text)
		return text, err == nil
	case isNumber(c):
		if !strings.ContainsAny(string(raw), ".eE") {
			return string(raw), true
		}
		f, err := strconv.ParseFloat(string(raw), 64)
		return pythonFloat(f), err == nil
	case c == 't':
		return "True", true
	case c == 'f':
		return "False", true
	}
	return "", false
}

// pythonFloat is Python's repr of a number.
func pythonFloat(f float64) string {
	scientific := strconv.FormatFloat(f, 'e', -1, 64)
	_, exponent, ok := strings.Cut(scientific, "e")
	if n, err := strconv.Atoi(exponent); !ok || err != nil || n < -4 || n >= 16 {
		return scientific // This also covers NaN and the infinities.
	}
	text := strconv.FormatFloat(f, 'f', -1, 64)
	if !strings.Contains(text, ".") {
		text += ".0"
	}
	return text
}

// answers returns a field that is a scalar or an array of scalars. It returns nil if the field is
// missing, null or empty.
func (o object) answers(field string) []string {
	raw, ok := o.find(field)
	if !ok || string(raw) == "null" {
		return nil
	}
	if raw[0] == '[' {
		var texts []string
		items, _ := labelItems(raw)
		for _, item := range items {
			text, ok := plainText(item)
			if !ok {
				o.fail("field %q contains %s, want strings or numbers; select a member of objects as %s.NAME",
					o.name(field), describe(item), field)
			}
			texts = append(texts, text)
		}
		return texts
	}
	if text := o.plain(field); text != "" {
		return []string{text}
	}
	return nil
}

// class returns the index of the label in a field, or -1 if the row is unlabeled. The field may
// hold a Label.Data value or, as in Hugging Face datasets, a class index with -1 for unlabeled.
// Booleans map to 1 and 0.
func (o object) class(field string, task *TaskConfig) int {
	labels := task.Labels
	raw, ok := o.find(field)
	if !ok || string(raw) == "null" {
		return -1
	}
	text, ok := plainText(raw)
	if !ok {
		o.fail("field %q is %s, want %s", o.name(field), describe(raw), wantLabel(labels))
		return -1
	}
	at := func(text string) int { return slices.IndexFunc(labels, func(l Label) bool { return l.Data == text }) }
	if class := at(text); class >= 0 {
		return class
	}
	isNumeral := o.loose || isNumber(raw[0])
	if len(labels) == 2 {
		switch strings.ToLower(text) {
		case "false":
			text, isNumeral = "0", true
		case "true":
			text, isNumeral = "1", true
		}
	}
	if class := at(text); class >= 0 && isNumeral {
		return class
	}
	numbered := slices.ContainsFunc(labels, func(l Label) bool { _, err := strconv.Atoi(l.Data); return err == nil })
	n, err := strconv.Atoi(text)
	switch {
	case isNumeral && err == nil && n == -1, o.loose && text == "":
		return -1
	case isNumeral && err == nil && !numbered && !task.StrictLabels && n >= 0 && n < len(labels):
		return n
	}
	o.fail("field %q is %s, want %s", o.name(field), describe(raw), wantLabel(labels))
	return -1
}

// binary returns the class of a label that is true or false.
func (o object) binary(field string) int { return o.class(field, trueOrFalse) }

var trueOrFalse = &TaskConfig{Labels: []Label{{Data: "false"}, {Data: "true"}}}

func isNumber(c byte) bool { return c == '-' || '0' <= c && c <= '9' }

// describe summarizes a JSON value for an error message.
func describe(raw json.RawMessage) string {
	switch c := raw[0]; {
	case c == '{':
		return "an object"
	case c == '[':
		return "an array"
	case c == '"':
		var s string
		if err := json.Unmarshal(raw, &s); err != nil {
			return "an invalid string"
		}
		return "the string " + clip(s)
	case isNumber(c):
		return "the number " + strings.Trim(clip(string(raw)), `"`)
	}
	return string(raw) // The value is true, false or null.
}

// clip quotes s for an error message, truncating it if it is long.
func clip(s string) string {
	const limit = 40
	if utf8.RuneCountInString(s) <= limit {
		return strconv.Quote(s)
	}
	return strconv.Quote(string([]rune(s)[:limit])) + "..."
}
