package jinja

import (
	"math"
	"slices"
	"strconv"
	"strings"
)

// filter applies the named filter to a value.
func (c call) filter(name string, value any) any {
	c.enter()
	defer c.leave()

	switch name {
	case "default", "d":
		args := c.bind(name, "default_value", "boolean")
		if is[undefined](value) || (truthy(or(args[1], false)) && !truthy(value)) {
			return or(args[0], Text{})
		}
		return value
	case "length", "count":
		return c.length(value)
	case "tojson":
		return c.toJSON(value)
	case "items", "dictsort":
		return c.entries(name, value)
	case "int", "float":
		return c.convert(name, value)
	case "abs":
		if c.compare(value, 0) < 0 {
			return c.arithmetic("-", 0, value)
		}
		return value
	case "string", "safe", "escape", "e", "trim", "upper", "lower", "capitalize", "title",
		"replace", "indent", "format":
		return c.textFilter(name, c.wantText(c.str(value)))
	case "map", "select", "reject", "selectattr", "rejectattr":
		if !truthy(value) {
			return &List{kind: generatorList}
		}
		return &List{Items: c.transform(name, c.iterate(value)), kind: generatorList}
	case "reverse":
		if is[Text](value) {
			return c.slice(value, nil, nil, -1)
		}
		return c.listFilter(name, slices.Clone(c.iterate(value)))
	case "list", "first", "last", "join", "sort", "unique", "min", "max", "sum":
		return c.listFilter(name, slices.Clone(c.iterate(value)))
	}

	fail("the filter %.40q is not supported", name)
	return nil
}

func (c call) textFilter(name string, t Text) any {
	switch name {
	case "string":
		return t
	case "safe":
		t.safe = true
		return t
	case "escape", "e":
		return c.escape(t)
	case "trim":
		return c.textMethod(t, "strip")
	case "title":
		return c.changeCase(t, titleFilter)
	case "format":
		return c.percentFormat(t, c.positional)
	case "indent":
		return c.indent(t)
	}
	return c.textMethod(t, name)
}

func (c call) indent(t Text) Text {
	args := c.bind("indent", "width", "first", "blank")
	padding := c.indentation(or(args[0], 4))
	out := builder{rendering: c.rendering}
	for i, line := range c.lines(c.join(Text{}, t, Plain("\n"))) {
		padded := truthy(or(args[1], false))
		if i > 0 {
			out.writeString("\n")
			padded = truthy(line) || truthy(or(args[2], false))
		}
		if padded {
			out.write(padding)
		}
		out.write(line.(Text))
	}
	return out.text()
}

// convert implements the filters int and float.
func (c call) convert(name string, value any) any {
	fallback := c.bind(name, "default")[0]
	number, ok := asFloat(defined(value))
	if is[Text](value) {
		parsed, err := strconv.ParseFloat(strings.TrimSpace(c.wantText(value).String), 64)
		number = parsed
		ok = err == nil
	}

	switch {
	case name == "float" && ok:
		return number
	case name == "float":
		return or(fallback, 0.0)
	case ok && !math.IsNaN(number):
		return calculate("+", math.Trunc(number), 0, true)
	}
	return or(fallback, 0)
}

// entries implements the filters items and dictsort.
func (c call) entries(name string, value any) any {
	if name == "items" && is[undefined](value) {
		return &List{kind: generatorList}
	}
	d, ok := defined(value).(*Dict)
	if !ok {
		fail("the filter %s got %s, want a mapping", name, typeName(value))
	}
	if name == "items" {
		return &List{Items: c.pairs(d), kind: generatorList}
	}

	args := c.bind(name, "case_sensitive", "by", "reverse")
	position := 0
	if c.equal(or(args[1], nil), Plain("value")) {
		position = 1
	}
	return c.sorted(c.pairs(d), c.sortKey(args[0], position), args[2])
}

// path returns the item at an index or a dotted path, or the object itself if path is omitted.
func (r *rendering) path(object, path any) any {
	if or(path, nil) == nil {
		return object
	}
	if !is[Text](path) {
		return r.item(object, path)
	}

	for _, part := range r.split(r.wantText(path), Plain("."), -1, false) {
		if index, err := strconv.Atoi(part.(Text).String); err == nil {
			part = index
		}
		object = r.item(object, part)
	}
	return object
}

// sortKey returns the function that selects the value by which an item is compared.
func (r *rendering) sortKey(caseSensitive, path any) func(item any) any {
	return func(item any) any {
		key := r.path(item, path)
		if is[Text](key) && !truthy(or(caseSensitive, false)) {
			return Plain(r.changeCase(r.wantText(key), "lower").String)
		}
		return key
	}
}

func (r *rendering) sorted(items []any, key func(any) any, reverse any) *List {
	slices.SortStableFunc(items, func(a, b any) int {
		if truthy(or(reverse, false)) {
			a, b = b, a
		}
		return r.compare(key(a), key(b))
	})
	return &List{Items: items}
}

// listFilter applies a filter to the elements of a value. It may modify items.
func (c call) listFilter(name string, items []any) any {
	if len(items) == 0 && slices.Contains([]string{"first", "last", "min", "max"}, name) {
		return undefined{"an item of an empty list"}
	}

	switch name {
	case "first":
		return items[0]
	case "last":
		return items[len(items)-1]
	case "reverse":
		slices.Reverse(items)
		return &List{Items: items, kind: generatorList}
	case "join":
		args := c.bind(name, "d", "attribute")
		for i, item := range items {
			items[i] = c.path(item, args[1])
		}
		return c.join(c.str(or(args[0], Text{})), items...)
	case "sum":
		args := c.bind(name, "attribute", "start")
		sum := or(args[1], 0)
		for _, item := range items {
			sum = c.arithmetic("+", sum, c.path(item, args[0]))
		}
		return sum
	case "sort":
		args := c.bind(name, "reverse", "case_sensitive", "attribute")
		return c.sorted(items, c.sortKey(args[1], args[2]), args[0])
	case "min", "max":
		args := c.bind(name, "case_sensitive", "attribute")
		return c.sorted(items, c.sortKey(args[0], args[1]), name == "max").Items[0]
	case "unique":
		args := c.bind(name, "case_sensitive", "attribute")
		key := c.sortKey(args[0], args[1])
		seen := &Dict{}
		for _, item := range items {
			if !c.contains(seen, key(item)) {
				c.store(seen, key(item), item)
			}
		}
		return &List{Items: seen.values, kind: generatorList}
	}
	return &List{Items: items}
}

// shift removes the first positional argument.
func (c *call) shift() any {
	if len(c.positional) == 0 {
		fail("a filter or a test lacks an argument")
	}
	first := c.positional[0]
	c.positional = c.positional[1:]
	return first
}

// transform implements the filters that map or select items.
func (c call) transform(name string, items []any) (results []any) {
	if name == "map" {
		apply := c.mapper()
		for _, item := range items {
			results = append(results, apply(item))
		}
		return results
	}

	path := omitted
	if strings.HasSuffix(name, "attr") {
		path = c.shift()
	}
	passes := truthy
	if len(c.positional) > 0 {
		test := c.wantText(c.shift()).String
		passes = func(value any) bool { return c.test(test, value) }
	}

	for _, item := range items {
		if passes(c.path(item, path)) == strings.HasPrefix(name, "select") {
			results = append(results, item)
		}
	}
	return results
}

// mapper returns the function that the arguments of the filter map describe.
func (c call) mapper() func(item any) any {
	if len(c.positional) > 0 {
		filter := c.wantText(c.shift()).String
		return func(item any) any { return c.filter(filter, item) }
	}

	args := c.bind("map", "attribute", "default")
	return func(item any) any {
		value := c.path(item, args[0])
		if is[undefined](value) {
			return or(args[1], value)
		}
		return value
	}
}

// comparisons maps the tests that compare two values to their operators.
var comparisons = map[string]string{
	"eq": "==", "equalto": "==", "==": "==", "ne": "!=", "!=": "!=", "lt": "<", "lessthan": "<", "<": "<",
	"le": "<=", "<=": "<=", "gt": ">", "greaterthan": ">", ">": ">", "ge": ">=", ">=": ">=", "in": "in",
}

// test applies the named test to a value.
func (c call) test(name string, value any) bool {
	if operator, ok := comparisons[name]; ok {
		return c.holds(operator, value, c.shift())
	}

	isCollection := is[Text](value) || is[*Dict](value) || is[undefined](value)
	list, isList := value.(*List)
	switch name {
	case "defined":
		return !is[undefined](value)
	case "undefined":
		return is[undefined](value)
	case "none":
		return value == nil
	case "true":
		return value == true
	case "false":
		return value == false
	case "boolean":
		return is[bool](value)
	case "integer":
		return is[int](value)
	case "float":
		return is[float64](value)
	case "number":
		return is[int](value) || is[float64](value) || is[bool](value)
	case "string":
		return is[Text](value)
	case "mapping":
		return is[*Dict](value)
	case "iterable":
		return isCollection || isList
	case "sequence":
		return isCollection || (isList && list.kind != generatorList)
	case "callable":
		return is[function](value) || is[undefined](value)
	case "even":
		return wantInt(value)%2 == 0
	case "odd":
		return wantInt(value)%2 != 0
	case "divisibleby":
		return !truthy(c.arithmetic("%", value, c.shift()))
	case "sameas":
		other := c.shift()
		return is[bool](value) == is[bool](other) && c.equal(value, other)
	}

	fail("the test %.40q is not supported", name)
	return false
}
