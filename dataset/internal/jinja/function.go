package jinja

import (
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/dptune/dpt/dataset/internal/pystr"
)

// function is a macro, a global function or a bound method.
type function func(c call) any

// call holds evaluated arguments.
type call struct {
	*rendering
	positional []any
	names      []Text // names keep their marks, because ** can take them from an input.
	named      []any
}

type omittedArgument struct{}

// omitted is the value of a parameter for which a call has no argument.
var omitted any = omittedArgument{}

// or returns fallback if an argument is omitted.
func or(argument, fallback any) any {
	if argument == omitted {
		return fallback
	}
	return argument
}

// bind returns the argument of each parameter of the named function, and rejects all others.
func (c call) bind(function string, parameters ...string) []any {
	if len(c.positional) > len(parameters) {
		fail("%s got %d arguments, want at most %d", function, len(c.positional), len(parameters))
	}

	c.chargeEach(len(parameters), stepCost*(1+len(c.names)))
	values := slices.Repeat([]any{omitted}, len(parameters))
	copy(values, c.positional)
	for i, name := range c.names {
		at := slices.Index(parameters, name.String)
		if at < len(c.positional) {
			fail("%s got the unexpected argument %.40s", function, name.String)
		}
		values[at] = c.named[i]
	}
	return values
}

var globals = map[string]function{
	"range":     call.numbers,
	"dict":      func(c call) any { return c.dict() },
	"namespace": func(c call) any { return namespace{c.dict()} },
	"raise_exception": func(c call) any {
		fail("%.300s", c.str(c.bind("raise_exception", "message")[0]).String)
		return nil
	},
	"strftime_now": func(c call) any {
		const maxGrowth = 5
		format := c.wantText(c.bind("strftime_now", "format")[0])
		c.chargeEach(len(format.String), maxGrowth)
		text, err := Strftime(c.now, format.String)
		if err != nil {
			panic(failure{err})
		}
		return format.derive(text)
	},
}

// numbers implements range.
func (c call) numbers() any {
	args := c.bind("range", "start", "stop", "step")
	if args[1] == omitted {
		args[0], args[1] = 0, args[0]
	}
	stop := wantInt(args[1])
	step := wantInt(or(args[2], 1))
	if step == 0 {
		fail("the step of a range is zero")
	}

	list := &List{}
	for i := wantInt(args[0]); (step > 0 && i < stop) || (step < 0 && i > stop); i += step {
		c.charge(2 * stepCost)
		list.Items = append(list.Items, i)
	}
	return list
}

func (c call) dict() *Dict {
	c.charge(8 * stepCost)
	d := &Dict{}
	for _, source := range c.positional {
		if other, ok := source.(*Dict); ok {
			source = &List{Items: c.pairs(other)}
		}
		for _, pair := range c.iterate(source) {
			c.store(d, c.item(pair, 0), c.item(pair, 1))
		}
	}
	for i, name := range c.names {
		c.store(d, name, c.named[i])
	}
	return d
}

// methodOf returns a bound method, or nil. As in the sandbox, none of them modifies its object.
func methodOf(object any, name string) function {
	switch v := object.(type) {
	case *Dict:
		if slices.Contains([]string{"get", "items", "keys", "values", "copy"}, name) {
			return func(c call) any { return c.dictMethod(v, name) }
		}
	case Text:
		if slices.Contains(textMethods, name) {
			return func(c call) any { return c.textMethod(c.wantText(v), name) }
		}
	}
	return nil
}

func (c call) dictMethod(d *Dict, name string) any {
	switch name {
	case "items":
		return &List{Items: c.pairs(d)}
	case "keys":
		return &List{Items: d.keys}
	case "values":
		return &List{Items: d.values}
	case "copy":
		return d
	}

	args := c.bind(name, "key", "default")
	if value, ok := c.lookup(d, args[0]); ok {
		return value
	}
	return or(args[1], nil)
}

var textMethods = []string{
	"strip", "lstrip", "rstrip", "split", "rsplit", "splitlines", "startswith", "endswith", "removeprefix",
	"removesuffix", "replace", "upper", "lower", "title", "capitalize", "find", "rfind", "count", "join", "format",
	"isdigit", "isspace",
}

func (c call) textMethod(t Text, name string) any {
	switch name {
	case "strip", "lstrip", "rstrip":
		cut := pystr.IsSpace
		if chars := or(c.bind(name, "chars")[0], nil); chars != nil {
			set := c.wantText(chars).String
			cut = func(r rune) bool {
				c.charge(len(set))
				return strings.ContainsRune(set, r)
			}
		}
		return t.trim(name != "rstrip", name != "lstrip", cut)
	case "split", "rsplit":
		args := c.bind(name, "sep", "maxsplit")
		return &List{Items: c.split(t, or(args[0], nil), wantInt(or(args[1], -1)), name == "rsplit")}
	case "splitlines":
		c.bind(name)
		return &List{Items: c.lines(t)}
	case "replace":
		args := c.bind(name, "old", "new", "count")
		return c.join(c.wantText(args[1]), c.split(t, c.wantText(args[0]), wantInt(or(args[2], -1)), false)...)
	case "join":
		return c.join(t, c.iterate(c.bind(name, "iterable")[0])...)
	case "format":
		return c.braceFormat(t)
	case "upper", "lower", "title", "capitalize":
		c.bind(name)
		return c.changeCase(t, name)
	case "isdigit":
		return t.String != "" && strings.TrimFunc(t.String, unicode.IsDigit) == ""
	case "isspace":
		return t.String != "" && strings.TrimFunc(t.String, pystr.IsSpace) == ""
	}
	return c.search(t, name, c.bind(name, "sub")[0])
}

// search implements the methods that look for a substring.
func (c call) search(t Text, method string, argument any) any {
	if tuple, ok := argument.(*List); ok && strings.HasSuffix(method, "with") {
		return slices.ContainsFunc(c.iterate(tuple), func(item any) bool {
			return c.search(t, method, c.wantText(item)) == true
		})
	}

	s := t.String
	sub := c.wantText(argument).String
	switch method {
	case "startswith":
		return strings.HasPrefix(s, sub)
	case "endswith":
		return strings.HasSuffix(s, sub)
	case "removeprefix":
		return t.Slice(len(s)-len(strings.TrimPrefix(s, sub)), len(s))
	case "removesuffix":
		return t.Slice(0, len(strings.TrimSuffix(s, sub)))
	}

	c.chargeSearch(s, sub)
	var at int
	switch method {
	case "count":
		return strings.Count(s, sub)
	case "find":
		at = strings.Index(s, sub)
	default:
		at = strings.LastIndex(s, sub)
	}

	if at < 0 {
		return -1
	}
	return utf8.RuneCountInString(s[:at])
}

// split divides t at up to limit separators, or at all if limit is negative. A nil separator stands
// for runs of white space.
func (r *rendering) split(t Text, separator any, limit int, fromRight bool) (parts []any) {
	if separator == nil {
		if fromRight && limit >= 0 {
			fail("rsplit with a limit needs a separator")
		}
		return r.words(t, limit)
	}
	sep := r.wantText(separator).String
	if sep == "" {
		fail("a separator is empty")
	}

	r.chargeSearch(t.String, sep)
	start := 0
	end := len(t.String)
	for ; limit != 0; limit-- {
		r.charge(3 * stepCost)
		rest := t.String[start:end]
		if !strings.Contains(rest, sep) {
			break
		}
		if fromRight {
			at := start + strings.LastIndex(rest, sep)
			r.charge(len(rest))
			r.chargeSearch(rest, sep)
			parts = append(parts, t.Slice(at+len(sep), end))
			end = at
		} else {
			at := start + strings.Index(rest, sep)
			parts = append(parts, t.Slice(start, at))
			start = at + len(sep)
		}
	}

	parts = append(parts, t.Slice(start, end))
	if fromRight {
		slices.Reverse(parts)
	}
	return parts
}

func (r *rendering) words(t Text, limit int) (words []any) {
	for at := 0; ; limit-- {
		r.charge(3 * stepCost)
		rest := strings.TrimLeftFunc(t.String[at:], pystr.IsSpace)
		if rest == "" {
			return words
		}

		at = len(t.String) - len(rest)
		size := strings.IndexFunc(rest, pystr.IsSpace)
		if size < 0 || limit == 0 {
			size = len(rest)
		}
		words = append(words, t.Slice(at, at+size))
		at += size
	}
}

// lines is Python's str.splitlines.
func (r *rendering) lines(t Text) (lines []any) {
	for at := 0; at < len(t.String); {
		r.charge(3 * stepCost)
		size := strings.IndexAny(t.String[at:], "\n\r\v\f\x1c\x1d\x1e\u0085\u2028\u2029")
		if size < 0 {
			return append(lines, t.Slice(at, len(t.String)))
		}

		lines = append(lines, t.Slice(at, at+size))
		at += size
		_, size = utf8.DecodeRuneInString(t.String[at:])
		if strings.HasPrefix(t.String[at:], "\r\n") {
			size = 2
		}
		at += size
	}
	return lines
}
