package jinja

import (
	"cmp"
	"math"
	"slices"
	"strings"
	"unicode/utf8"
)

// undefined is the value of a missing variable, attribute or item.
type undefined struct{ name string }

// defined returns a value, and fails if it is undefined.
func defined(value any) any {
	if u, ok := value.(undefined); ok {
		fail("%.40s is undefined", u.name)
	}
	return value
}

func is[T any](value any) bool {
	_, ok := value.(T)
	return ok
}

// List is a Python list.
type List struct {
	Items []any
	kind  listKind
}

type listKind int

const (
	plainList listKind = iota
	tupleList
	// A generator is always true, has no length, and can be iterated only once.
	generatorList
)

// Dict is a Python dict, which keeps the order of its keys. The zero value is empty.
type Dict struct {
	keys, values []any
	index        map[any]int
}

// namespace is an object whose attributes can be assigned.
type namespace struct{ *Dict }

// hashable returns the key under which a Dict indexes a value.
func hashable(key any) any {
	switch k := key.(type) {
	case Text:
		return k.String
	case undefined:
		return undefined{} // The name can be as long as any string, and is not part of the value.
	case nil, bool, int, float64:
		return k
	}
	fail("%s cannot be a key", typeName(key))
	return nil
}

// Set adds or replaces an entry. The key must be a [Text] or a scalar.
func (d *Dict) Set(key, value any) {
	if i, ok := d.index[hashable(key)]; ok {
		d.values[i] = value
		return
	}
	if d.index == nil {
		d.index = map[any]int{}
	}
	d.index[hashable(key)] = len(d.keys)
	d.keys = append(d.keys, key)
	d.values = append(d.values, value)
}

// store is like Dict.Set, and pays for it.
func (r *rendering) store(d *Dict, key, value any) {
	r.chargeKey(key)
	r.charge(4 * stepCost)
	d.Set(key, value)
}

func (r *rendering) lookup(d *Dict, key any) (value any, ok bool) {
	r.chargeKey(key)
	if i, ok := d.index[hashable(key)]; ok {
		return d.values[i], true
	}
	return nil, false
}

func (r *rendering) chargeKey(key any) {
	text, _ := key.(Text)
	r.charge(len(text.String))
}

// pairs returns the entries of d as tuples.
func (r *rendering) pairs(d *Dict) []any {
	r.chargeEach(len(d.keys), 3*stepCost)
	pairs := make([]any, len(d.keys))
	for i, key := range d.keys {
		pairs[i] = &List{Items: []any{key, d.values[i]}, kind: tupleList}
	}
	return pairs
}

func typeName(value any) string {
	switch value.(type) {
	case nil:
		return "none"
	case undefined:
		return "an undefined value"
	case bool, int, float64:
		return "a number"
	case Text:
		return "a string"
	case *List:
		return "a list"
	case *Dict:
		return "a mapping"
	}
	return "an object"
}

func truthy(value any) bool {
	switch v := value.(type) {
	case nil, undefined:
		return false
	case Text:
		return v.String != ""
	case *List:
		return len(v.Items) > 0 || v.kind == generatorList
	case *Dict:
		return len(v.keys) > 0
	}
	n, isNumber := asFloat(value)
	return !isNumber || n != 0
}

func asInt(value any) (int, bool) {
	switch value {
	case true:
		return 1, true
	case false:
		return 0, true
	}
	n, ok := value.(int)
	return n, ok
}

func asFloat(value any) (float64, bool) {
	if n, ok := asInt(value); ok {
		return float64(n), true
	}
	f, ok := value.(float64)
	return f, ok
}

func wantInt(value any) int {
	n, ok := asInt(defined(value))
	if !ok {
		fail("found %s, want an integer", typeName(value))
	}
	return n
}

// wantText returns a string, and pays for reading it.
func (r *rendering) wantText(value any) Text {
	t, ok := defined(value).(Text)
	if !ok {
		fail("found %s, want a string", typeName(value))
	}
	r.charge(t.cost())
	return t
}

// iterate returns the elements of a value, which the caller must not modify.
func (r *rendering) iterate(value any) (items []any) {
	switch v := value.(type) {
	case undefined:
	case *List:
		items = v.Items
		if v.kind == generatorList {
			v.Items = nil
		}
	case *Dict:
		items = v.keys
	case Text:
		r.chargeEach(len(v.String), 3*stepCost)
		for at := 0; at < len(v.String); {
			_, size := utf8.DecodeRuneInString(v.String[at:])
			items = append(items, v.Slice(at, at+size))
			at += size
		}
	default:
		fail("cannot iterate over %s", typeName(value))
	}

	r.chargeEach(len(items), stepCost)
	return items
}

// attribute implements object.name, which prefers a method to an item.
func (r *rendering) attribute(object any, name string) any {
	if method := methodOf(object, name); method != nil {
		return method
	}
	return r.item(object, Plain(name))
}

// item implements object[key], which prefers an item to a method.
func (r *rendering) item(object, key any) any {
	name, _ := key.(Text)
	index, isIndex := asInt(key)
	switch v := defined(object).(type) {
	case *Dict:
		if value, ok := r.lookup(v, key); ok {
			return value
		}
	case namespace:
		if value, ok := r.lookup(v.Dict, key); ok {
			return value
		}
	case *iteration:
		return v.attribute(name.String)
	case *List:
		if isIndex && v.kind != generatorList && -len(v.Items) <= index && index < len(v.Items) {
			return v.Items[(index+len(v.Items))%len(v.Items)]
		}
	case Text:
		if n := r.length(v); isIndex && -n <= index && index < n {
			index = (index + n) % n
			return r.slice(v, index, index+1, nil)
		}
	}

	if method := methodOf(object, name.String); method != nil {
		return method
	}
	return undefined{cmp.Or(name.String, "an item")}
}

func (r *rendering) length(value any) int {
	switch v := value.(type) {
	case undefined:
		return 0
	case Text:
		r.charge(len(v.String))
		return utf8.RuneCountInString(v.String)
	case *Dict:
		return len(v.keys)
	case *List:
		if v.kind != generatorList {
			return len(v.Items)
		}
	}
	fail("%s has no length", typeName(value))
	return 0
}

// slice implements object[start:stop:step].
func (r *rendering) slice(object, start, stop, step any) any {
	text, isText := defined(object).(Text)
	list, isList := object.(*List)
	if !isText && !isList {
		fail("cannot slice %s", typeName(object))
	}

	n := r.length(object)
	stride := 1
	if step != nil {
		stride = min(max(wantInt(step), -n-1), n+1)
	}
	if stride == 0 {
		fail("the step of a slice is zero")
	}

	first := 0
	last := n
	if stride < 0 {
		first = n - 1
		last = -1
	}
	bound := func(value any, fallback int) int {
		if value == nil {
			return fallback
		}
		i := wantInt(value)
		if i < 0 {
			i += n
		}
		return min(max(i, min(first, last)), max(first, last))
	}
	from := bound(start, first)
	to := bound(stop, last)

	if isText && stride == 1 {
		r.charge(text.cost())
		return text.Slice(runeOffset(text.String, from), runeOffset(text.String, max(from, to)))
	}

	items := r.iterate(object)
	var selected []any
	for i := from; (stride > 0 && i < to) || (stride < 0 && i > to); i += stride {
		selected = append(selected, items[i])
	}
	if isText {
		return r.join(Text{}, selected...)
	}
	return &List{Items: selected, kind: list.kind}
}

// runeOffset returns the byte offset of rune n, or the length of s.
func runeOffset(s string, n int) int {
	for offset := range s {
		if n == 0 {
			return offset
		}
		n--
	}
	return len(s)
}

// holds evaluates a comparison.
func (r *rendering) holds(operator string, a, b any) bool {
	switch operator {
	case "==":
		return r.equal(a, b)
	case "!=":
		return !r.equal(a, b)
	case "in":
		return r.contains(b, a)
	case "not in":
		return !r.contains(b, a)
	case "<":
		return r.compare(a, b) < 0
	case "<=":
		return r.compare(a, b) <= 0
	case ">":
		return r.compare(a, b) > 0
	}
	return r.compare(a, b) >= 0
}

func (r *rendering) equal(a, b any) bool {
	r.enter()
	defer r.leave()

	switch x := a.(type) {
	case undefined:
		return is[undefined](b)
	case Text:
		y, ok := b.(Text)
		r.charge(min(len(x.String), len(y.String)))
		return ok && x.String == y.String
	case *List:
		y, ok := b.(*List)
		return ok && x.kind == y.kind && slices.EqualFunc(x.Items, y.Items, r.equal)
	case *Dict:
		y, ok := b.(*Dict)
		if !ok || len(x.keys) != len(y.keys) {
			return false
		}
		for i, key := range x.keys {
			if value, ok := r.lookup(y, key); !ok || !r.equal(x.values[i], value) {
				return false
			}
		}
		return true
	case bool, int, float64:
		_, ok := asFloat(b)
		return ok && r.compare(a, b) == 0
	case function:
		return false
	}
	return a == b
}

// compare orders two numbers, strings or lists.
func (r *rendering) compare(a, b any) int {
	r.enter()
	defer r.leave()

	x, xIsNumber := asFloat(defined(a))
	y, yIsNumber := asFloat(defined(b))
	switch {
	case is[int](a) && is[int](b):
		return cmp.Compare(a.(int), b.(int))
	case xIsNumber && yIsNumber:
		return cmp.Compare(x, y)
	case is[Text](a) && is[Text](b):
		return strings.Compare(r.wantText(a).String, r.wantText(b).String)
	case is[*List](a) && is[*List](b):
		return slices.CompareFunc(a.(*List).Items, b.(*List).Items, r.compare)
	}
	fail("cannot compare %s with %s", typeName(a), typeName(b))
	return 0
}

func (r *rendering) contains(container, value any) bool {
	r.charge(stepCost)
	switch v := container.(type) {
	case Text:
		s := r.wantText(v).String
		sub := r.wantText(value).String
		r.chargeSearch(s, sub)
		return strings.Contains(s, sub)
	case *Dict:
		_, ok := r.lookup(v, value)
		return ok
	}
	return slices.ContainsFunc(r.iterate(container), func(item any) bool { return r.equal(item, value) })
}

// arithmetic evaluates a binary operator.
func (r *rendering) arithmetic(operator string, a, b any) any {
	if operator == "~" {
		return r.join(Text{}, a, b)
	}

	x, xIsNumber := asFloat(defined(a))
	y, yIsNumber := asFloat(defined(b))
	switch {
	case xIsNumber && yIsNumber:
		return calculate(operator, x, y, !is[float64](a) && !is[float64](b))
	case operator == "+" && is[Text](a) && is[Text](b):
		return r.add(a.(Text), b.(Text))
	case operator == "+" && is[*List](a) && is[*List](b):
		return &List{Items: slices.Concat(r.iterate(a), r.iterate(b)), kind: a.(*List).kind}
	case operator == "*" && xIsNumber:
		return r.repeat(b, wantInt(a))
	case operator == "*" && yIsNumber:
		return r.repeat(a, wantInt(b))
	case operator == "%" && is[Text](a):
		if tuple, ok := b.(*List); ok && tuple.kind == tupleList {
			return r.percentFormat(a.(Text), tuple.Items)
		}
		return r.percentFormat(a.(Text), []any{b})
	}

	fail("cannot apply %s to %s and %s", operator, typeName(a), typeName(b))
	return nil
}

func (r *rendering) add(a, b Text) Text {
	if !a.safe && !b.safe {
		return r.join(Text{}, a, b)
	}
	sum := r.join(Text{}, r.escape(a), r.escape(b))
	sum.safe = true
	return sum
}

func (r *rendering) repeat(value any, n int) any {
	n = max(n, 0)
	if list, ok := value.(*List); ok {
		r.chargeEach(n, stepCost*(1+len(list.Items)))
		return &List{Items: slices.Repeat(list.Items, n), kind: list.kind}
	}
	text := r.wantText(value)
	r.chargeEach(n, 1+len(text.String))
	return text.derive(strings.Repeat(text.String, n))
}

// calculate applies an operator to numbers. Integers must be exact in a float64.
func calculate(operator string, x, y float64, integers bool) any {
	if y == 0 && (operator == "/" || operator == "//" || operator == "%") {
		fail("division by zero")
	}

	var result float64
	switch operator {
	case "+":
		result = x + y
	case "-":
		result = x - y
	case "*":
		result = x * y
	case "/":
		return x / y
	case "//":
		result = math.Floor(x / y)
	case "%":
		result = math.Mod(x, y)
		if result != 0 && (result < 0) != (y < 0) {
			result += y
		}
	default:
		result = math.Pow(x, y)
		integers = integers && y >= 0
	}

	if !integers {
		return result
	}
	if max(math.Abs(x), math.Abs(y), math.Abs(result)) >= 1<<53 {
		fail("an integer has more than 53 bits")
	}
	return int(result)
}
