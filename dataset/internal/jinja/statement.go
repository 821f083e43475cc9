package jinja

import (
	"slices"
)

// A template compiles to closures: a statement writes output, and an expression returns a value.
type (
	statement  func(s *scope, out *builder) flow
	expression func(s *scope) any
)

// flow tells a loop how its body ended.
type flow int

const (
	proceed flow = iota
	breakLoop
	continueLoop
)

type parser struct {
	tokens []token
	depth  int
}

func (p *parser) peek() token { return p.tokens[0] }

func (p *parser) next() token {
	t := p.peek()
	if t.kind != endOfTemplate {
		p.tokens = p.tokens[1:]
	}
	return t
}

// at reports whether the next token is one of the keywords or operators.
func (p *parser) at(words ...string) bool {
	t := p.peek()
	return (t.kind == nameToken || t.kind == operatorToken) && slices.Contains(words, t.text)
}

// accept consumes a keyword or an operator if it is next.
func (p *parser) accept(word string) bool {
	found := p.at(word)
	if found {
		p.next()
	}
	return found
}

func (p *parser) unexpected(want string) {
	fail("line %d: found %.40q, want %s", p.peek().line, p.peek().text, want)
}

func (p *parser) expect(word string) {
	if !p.accept(word) {
		p.unexpected(word)
	}
}

func (p *parser) name() string {
	if p.peek().kind != nameToken {
		p.unexpected("a name")
	}
	return p.next().text
}

func (p *parser) endTag() {
	if p.peek().kind != endOfTag {
		p.unexpected("the end of the tag")
	}
	p.next()
}

// nest starts a level of nesting, and returns the function that ends it.
func (p *parser) nest() func() {
	p.depth++
	if p.depth > maxDepth {
		panic(failure{ErrBudget})
	}
	return func() { p.depth-- }
}

// block parses statements up to a tag that starts with one of the keywords, which it consumes and
// returns. Without keywords, it parses the rest of the template.
func (p *parser) block(ends ...string) (_ statement, end string) {
	defer p.nest()()
	var body []statement
	for {
		switch t := p.next(); t.kind {
		case endOfTemplate:
			if len(ends) > 0 {
				p.unexpected(ends[len(ends)-1])
			}
			return sequence(body), ""
		case textToken:
			if t.text != "" {
				body = append(body, output(constant(Plain(t.text))))
			}
		case beginOutput:
			body = append(body, output(p.tuple(p.expression)))
			p.endTag()
		default:
			if p.at(ends...) {
				return sequence(body), p.name()
			}
			body = append(body, p.statement())
		}
	}
}

// body parses the end of a tag and the statements up to the keyword end.
func (p *parser) body(end string) statement {
	p.endTag()
	body, _ := p.block(end)
	p.endTag()
	return body
}

func sequence(body []statement) statement {
	return func(s *scope, out *builder) flow {
		s.enter()
		defer s.leave()

		for _, step := range body {
			s.charge(stepCost)
			if f := step(s, out); f != proceed {
				return f
			}
		}
		return proceed
	}
}

func output(e expression) statement {
	return func(s *scope, out *builder) flow {
		out.write(s.str(e(s)))
		return proceed
	}
}

// captured returns an expression whose value is the output of body.
func captured(body statement) expression {
	return func(s *scope) any {
		out := builder{rendering: s.rendering}
		body(s.child(), &out)
		return out.text()
	}
}

func (p *parser) statement() statement {
	line := p.peek().line
	keyword := p.name()
	switch keyword {
	case "if":
		return p.conditional()
	case "for":
		return p.loop()
	case "set":
		return p.assignment()
	case "macro":
		return p.macro()
	case "filter":
		var body expression
		filtered := p.filters(p.filter(func(s *scope) any { return body(s) }))
		body = captured(p.body("endfilter"))
		return output(filtered)
	case "generation": // Transformers marks the assistant's turns with this.
		return output(captured(p.body("endgeneration")))
	case "break":
		p.endTag()
		return func(*scope, *builder) flow { return breakLoop }
	case "continue":
		p.endTag()
		return func(*scope, *builder) flow { return continueLoop }
	}

	fail("line %d: the tag %.40q is unexpected or not supported", line, keyword)
	return nil
}

func (p *parser) conditional() statement {
	defer p.nest()()
	condition := p.tuple(p.expression)
	p.endTag()
	then, end := p.block("elif", "else", "endif")

	var otherwise []statement
	switch end {
	case "elif":
		otherwise = append(otherwise, p.conditional())
	case "else":
		otherwise = append(otherwise, p.body("endif"))
	default:
		p.endTag()
	}

	alternative := sequence(otherwise)
	return func(s *scope, out *builder) flow {
		if truthy(condition(s)) {
			return then(s, out)
		}
		return alternative(s, out)
	}
}

// target parses the names to which a value is assigned, and returns the function that does so.
func (p *parser) target() func(s *scope, value any) {
	parenthesized := p.accept("(")
	names := []string{p.name()}
	for p.accept(",") {
		names = append(names, p.name())
	}
	if parenthesized {
		p.expect(")")
	}

	if len(names) == 1 && p.accept(".") {
		field := Plain(p.name())
		return func(s *scope, value any) {
			object, ok := s.get(names[0]).(namespace)
			if !ok {
				fail("%s is not a namespace", names[0])
			}
			s.charge(field.cost())
			object.Set(field, value)
		}
	}

	return func(s *scope, value any) {
		values := []any{value}
		if len(names) > 1 {
			values = s.iterate(value)
		}
		if len(values) != len(names) {
			fail("cannot unpack %d values into %d names", len(values), len(names))
		}
		for i, name := range names {
			s.set(name, values[i])
		}
	}
}

func (p *parser) assignment() statement {
	assign := p.target()
	var value expression
	if p.accept("=") {
		value = p.tuple(p.expression)
		p.endTag()
	} else {
		var body expression
		value = p.filters(func(s *scope) any { return body(s) })
		body = captured(p.body("endset"))
	}

	return func(s *scope, _ *builder) flow {
		assign(s, value(s))
		return proceed
	}
}

// iteration is the value of the variable loop.
type iteration struct {
	items []any
	index int
}

func (p *parser) loop() statement {
	assign := p.target()
	p.expect("in")
	source := p.tuple(p.or)
	var condition expression
	if p.accept("if") {
		condition = p.expression()
	}
	p.endTag()

	body, end := p.block("else", "endfor")
	otherwise := sequence(nil)
	if end == "else" {
		otherwise = p.body("endfor")
	} else {
		p.endTag()
	}

	return func(s *scope, out *builder) flow {
		items := s.iterate(source(s))
		if condition != nil {
			items = slices.DeleteFunc(slices.Clone(items), func(item any) bool {
				inner := s.child()
				assign(inner, item)
				return !truthy(condition(inner))
			})
		}
		if len(items) == 0 {
			return otherwise(s.child(), out)
		}

		for i, item := range items {
			inner := s.child()
			assign(inner, item)
			inner.set("loop", &iteration{items, i})
			if body(inner, out) == breakLoop {
				break
			}
		}
		return proceed
	}
}

func (it *iteration) attribute(name string) any {
	last := len(it.items) - 1
	switch name {
	case "index":
		return it.index + 1
	case "index0":
		return it.index
	case "revindex":
		return last - it.index + 1
	case "revindex0":
		return last - it.index
	case "first":
		return it.index == 0
	case "last":
		return it.index == last
	case "length":
		return len(it.items)
	case "previtem":
		if it.index > 0 {
			return it.items[it.index-1]
		}
	case "nextitem":
		if it.index < last {
			return it.items[it.index+1]
		}
	case "depth", "depth0", "cycle", "changed":
		fail("loop.%s is not supported", name)
	}
	return undefined{name}
}

func (p *parser) macro() statement {
	name := p.name()
	var parameters []string
	var defaults []expression
	p.expect("(")
	p.list(")", func() {
		parameter := p.name()
		fallback := constant(undefined{parameter})
		if p.accept("=") {
			fallback = p.expression()
		}
		parameters = append(parameters, parameter)
		defaults = append(defaults, fallback)
	})
	body := captured(p.body("endmacro"))

	return func(s *scope, _ *builder) flow {
		s.set(name, function(func(c call) any {
			inner := s.child()
			for i, value := range c.bind(name, parameters...) {
				if value == omitted {
					value = defaults[i](inner)
				}
				inner.set(parameters[i], value)
			}
			return body(inner)
		}))
		return proceed
	}
}
