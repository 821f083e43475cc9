package jinja

import (
	"slices"
	"strconv"
	"strings"
)

// The methods in this file follow Jinja's grammar, from the lowest precedence to the highest.

func constant(value any) expression { return func(*scope) any { return value } }

// counted makes an expression pay for its step and its nesting.
func counted(e expression) expression {
	return func(s *scope) any {
		s.enter()
		value := e(s)
		s.leave()
		return value
	}
}

// list calls item for each element of a comma-separated list, and consumes its closing bracket.
func (p *parser) list(closer string, item func()) {
	for !p.accept(closer) {
		item()
		if !p.at(closer) {
			p.expect(",")
		}
	}
}

func listOf(kind listKind, items []expression) expression {
	return counted(func(s *scope) any {
		s.chargeEach(len(items), stepCost)
		values := make([]any, len(items))
		for i, item := range items {
			values[i] = item(s)
		}
		return &List{Items: values, kind: kind}
	})
}

// tuple parses one item, or several that commas join to a tuple.
func (p *parser) tuple(item func() expression) expression {
	items := []expression{item()}
	if !p.at(",") {
		return items[0]
	}
	for p.accept(",") && !p.at(")") && p.peek().kind != endOfTag {
		items = append(items, item())
	}
	return listOf(tupleList, items)
}

func (p *parser) expression() expression {
	defer p.nest()()
	e := p.or()
	for p.accept("if") {
		then := e
		condition := p.or()
		otherwise := constant(undefined{"the else branch"})
		if p.accept("else") {
			otherwise = p.expression()
		}

		e = counted(func(s *scope) any {
			if truthy(condition(s)) {
				return then(s)
			}
			return otherwise(s)
		})
	}
	return e
}

func (p *parser) or() expression  { return p.logical("or", true, p.and) }
func (p *parser) and() expression { return p.logical("and", false, p.not) }

// logical parses an operator whose result is its left operand if that has the truth value decisive.
func (p *parser) logical(operator string, decisive bool, operand func() expression) expression {
	e := operand()
	for p.accept(operator) {
		left := e
		right := operand()
		e = counted(func(s *scope) any {
			if value := left(s); truthy(value) == decisive {
				return value
			}
			return right(s)
		})
	}
	return e
}

func (p *parser) not() expression {
	if !p.accept("not") {
		return p.comparison()
	}
	defer p.nest()()
	return negated(p.not())
}

func negated(e expression) expression {
	return counted(func(s *scope) any { return !truthy(e(s)) })
}

func (p *parser) comparison() expression {
	first := p.sum()
	var operators []string
	var operands []expression
	for p.at("==", "!=", "<", "<=", ">", ">=", "in", "not") {
		operator := p.next().text
		if operator == "not" {
			p.expect("in")
			operator = "not in"
		}
		operators = append(operators, operator)
		operands = append(operands, p.sum())
	}
	if operators == nil {
		return first
	}

	return counted(func(s *scope) any {
		left := first(s)
		for i, operator := range operators {
			right := operands[i](s)
			if !s.holds(operator, left, right) {
				return false
			}
			left = right
		}
		return true
	})
}

func (p *parser) sum() expression           { return p.binary(p.concatenation, "+", "-") }
func (p *parser) concatenation() expression { return p.binary(p.product, "~") }
func (p *parser) product() expression       { return p.binary(p.power, "*", "/", "//", "%") }
func (p *parser) power() expression         { return p.binary(p.filtered, "**") }

func (p *parser) binary(operand func() expression, operators ...string) expression {
	e := operand()
	for p.at(operators...) {
		left := e
		operator := p.next().text
		right := operand()
		e = counted(func(s *scope) any { return s.arithmetic(operator, left(s), right(s)) })
	}
	return e
}

func (p *parser) filtered() expression { return p.filters(p.signed()) }

func (p *parser) signed() expression {
	if !p.at("-", "+") {
		return p.postfix(p.primary())
	}
	defer p.nest()()
	operator := p.next().text
	operand := p.signed()
	return counted(func(s *scope) any { return s.arithmetic(operator, 0, operand(s)) })
}

// filters parses the filters and tests that follow e.
func (p *parser) filters(e expression) expression {
	for {
		switch {
		case p.accept("|"):
			e = p.filter(e)
		case p.accept("is"):
			e = p.test(e)
		default:
			return e
		}
	}
}

func (p *parser) filter(input expression) expression {
	name := p.name()
	var args arguments
	if p.accept("(") {
		args = p.arguments()
	}
	return counted(func(s *scope) any { return args.evaluate(s).filter(name, input(s)) })
}

func (p *parser) test(input expression) expression {
	isNegated := p.accept("not")
	name := p.name()

	var args arguments
	kind := p.peek().kind
	startsValue := kind == nameToken || kind == stringToken || kind == numberToken || p.at("[", "{")
	switch {
	case p.accept("("):
		args = p.arguments()
	case startsValue && !p.at("else", "or", "and"):
		args.positional = []expression{p.postfix(p.primary())}
	}

	e := counted(func(s *scope) any { return args.evaluate(s).test(name, input(s)) })
	if isNegated {
		return negated(e)
	}
	return e
}

// arguments holds the arguments of a call, a filter or a test.
type arguments struct {
	positional []expression
	names      []Text
	named      []expression
	unpacked   expression // unpacked follows **, or is nil.
}

// arguments parses the rest of an argument list.
func (p *parser) arguments() (a arguments) {
	p.list(")", func() {
		if p.accept("**") {
			a.unpacked = p.expression()
			return
		}
		isNamed := p.peek().kind == nameToken && p.tokens[1].kind == operatorToken && p.tokens[1].text == "="
		if !isNamed {
			a.positional = append(a.positional, p.expression())
			return
		}
		a.names = append(a.names, Plain(p.name()))
		p.expect("=")
		a.named = append(a.named, p.expression())
	})
	return a
}

func (a arguments) evaluate(s *scope) call {
	s.chargeEach(len(a.positional)+len(a.named), stepCost)
	c := call{rendering: s.rendering, names: slices.Clip(a.names)}
	for _, e := range a.positional {
		c.positional = append(c.positional, e(s))
	}
	for _, e := range a.named {
		c.named = append(c.named, e(s))
	}

	if a.unpacked != nil {
		entries := a.unpacked(s)
		for _, key := range s.iterate(entries) {
			c.names = append(c.names, s.wantText(key))
			c.named = append(c.named, s.item(entries, key))
		}
	}
	return c
}

// postfix parses the attributes, subscripts and calls that follow e.
func (p *parser) postfix(e expression) expression {
	for {
		object := e
		switch {
		case p.accept("."):
			e = p.attribute(object)
		case p.accept("["):
			e = p.subscript(object)
		case p.accept("("):
			args := p.arguments()
			e = func(s *scope) any {
				value := defined(object(s))
				f, ok := value.(function)
				if !ok {
					fail("cannot call %s", typeName(value))
				}
				return f(args.evaluate(s))
			}
		default:
			return e
		}
		e = counted(e)
	}
}

func (p *parser) attribute(object expression) expression {
	if p.peek().kind == numberToken {
		// The scanner reads the two indices of list.0.1 as one number.
		first, second, nested := strings.Cut(strings.ReplaceAll(p.next().text, "_", ""), ".")
		indices := []any{parseNumber(first)}
		if nested {
			indices = append(indices, parseNumber(second))
		}
		return func(s *scope) any {
			value := object(s)
			for _, index := range indices {
				value = s.item(value, index)
			}
			return value
		}
	}
	name := p.name()
	return func(s *scope) any { return s.attribute(object(s), name) }
}

func (p *parser) subscript(object expression) expression {
	bounds := [3]expression{constant(nil), constant(nil), constant(nil)}
	colons := 0
	for {
		if !p.at(":", "]") {
			bounds[colons] = p.expression()
		}
		if colons == 2 || !p.accept(":") {
			break
		}
		colons++
	}
	p.expect("]")

	if colons == 0 {
		return func(s *scope) any { return s.item(object(s), bounds[0](s)) }
	}
	return func(s *scope) any { return s.slice(object(s), bounds[0](s), bounds[1](s), bounds[2](s)) }
}

var keywords = map[string]any{"true": true, "True": true, "false": false, "False": false, "none": nil, "None": nil}

func (p *parser) primary() expression {
	defer p.nest()()
	switch kind := p.peek().kind; {
	case kind == nameToken:
		name := p.name()
		if value, ok := keywords[name]; ok {
			return constant(value)
		}
		return func(s *scope) any { return s.get(name) }
	case kind == stringToken:
		var text strings.Builder
		for p.peek().kind == stringToken {
			text.WriteString(unquote(p.next().text))
		}
		return constant(Plain(text.String()))
	case kind == numberToken:
		return constant(parseNumber(strings.ReplaceAll(p.next().text, "_", "")))
	case p.accept("("):
		if p.accept(")") {
			return listOf(tupleList, nil)
		}
		e := p.tuple(p.expression)
		p.expect(")")
		return e
	case p.accept("["):
		var items []expression
		p.list("]", func() { items = append(items, p.expression()) })
		return listOf(plainList, items)
	case p.accept("{"):
		return p.dict()
	}

	p.unexpected("an expression")
	return nil
}

func (p *parser) dict() expression {
	var keys, values []expression
	p.list("}", func() {
		keys = append(keys, p.expression())
		p.expect(":")
		values = append(values, p.expression())
	})

	return counted(func(s *scope) any {
		s.charge(8 * stepCost)
		d := &Dict{}
		for i, key := range keys {
			s.store(d, key(s), values[i](s))
		}
		return d
	})
}

// parseNumber returns the int or float64 that a valid literal denotes.
func parseNumber(literal string) any {
	if strings.ContainsAny(literal, ".eE") {
		f, _ := strconv.ParseFloat(literal, 64) // As in Python, it overflows to infinity.
		return f
	}
	n, err := strconv.Atoi(literal)
	if err != nil {
		fail("the integer %.40s has more than 64 bits", literal)
	}
	return n
}
