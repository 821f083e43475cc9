// Package jinja renders chat templates like the sandboxed Jinja environment of Transformers, with
// trim_blocks, lstrip_blocks and loop controls. What it does not implement is an error.
//
// It differs from a general template engine in two ways. The output records which of its bytes came
// from which input, so that a caller can tell the template's markup from a user's text. And a
// rendering has a budget, which bounds its time and memory without depending on the machine.
package jinja

import (
	"errors"
	"fmt"
	"time"
)

// ErrBudget reports that a rendering exceeded [Input.Budget] or is nested too deeply.
var ErrBudget = errors.New("it needs more time or memory than a template may use")

const (
	// MaxSource is the size limit of a template in bytes.
	MaxSource = 256 << 10
	// stepCost is the cost of an operation or an element. A byte of text costs 1.
	stepCost = 32
	// maxDepth limits the nesting of syntax, calls and values.
	maxDepth = 1000
)

// Template is a compiled template. It is safe for concurrent use.
type Template struct{ body statement }

// failure is the value of a panic that ends a compilation or a rendering.
type failure struct{ error }

func fail(format string, args ...any) { panic(failure{fmt.Errorf(format, args...)}) }

// catch converts a failure to an error. It must be deferred.
func catch(err *error) {
	switch r := recover().(type) {
	case nil:
	case failure:
		*err = r.error
	default:
		panic(r)
	}
}

// Compile parses a template.
func Compile(source string) (_ *Template, err error) {
	if len(source) > MaxSource {
		return nil, fmt.Errorf("it has %d bytes, want at most %d", len(source), MaxSource)
	}

	defer catch(&err)
	p := &parser{tokens: scan(source)}
	body, _ := p.block()
	return &Template{body}, nil
}

// Input holds the arguments of [Template.Render].
type Input struct {
	// Variables holds values of the types nil, bool, int, float64, [Text], *[List] and *[Dict].
	Variables map[string]any
	Now       time.Time // Now is the time that strftime_now formats.
	// Budget limits the work: a byte of text costs 1, and an operation at least 32. It also pays for
	// Variables.
	Budget int
}

// Render executes the template.
func (t *Template) Render(in Input) (_ Text, err error) {
	defer catch(&err)
	r := &rendering{budget: in.Budget, now: in.Now}
	top := &scope{rendering: r}
	for name, value := range in.Variables {
		r.chargeValue(value)
		top.set(name, value)
	}

	out := builder{rendering: r}
	t.body(top, &out)
	return out.text(), nil
}

// rendering is the state of one call to Render.
type rendering struct {
	budget int
	depth  int
	now    time.Time
}

// charge pays for work before it is done.
func (r *rendering) charge(cost int) {
	if cost < 0 || cost > r.budget {
		panic(failure{ErrBudget})
	}
	r.budget -= cost
}

// chargeEach pays for n units of work, without overflow.
func (r *rendering) chargeEach(n, cost int) {
	if cost > 0 && n > r.budget/cost {
		panic(failure{ErrBudget})
	}
	r.charge(max(n, 0) * cost)
}

// chargeSearch pays for the worst case of searching s for sub, in which package strings compares
// all of sub every 16 bytes. Comparing 64 bytes costs 1, so a short sub is free.
func (r *rendering) chargeSearch(s, sub string) { r.chargeEach((len(s)-len(sub))/16, len(sub)/64) }

// enter pays for one step and starts a level of nesting, which leave ends.
func (r *rendering) enter() {
	r.charge(stepCost)
	r.depth++
	if r.depth > maxDepth {
		panic(failure{ErrBudget})
	}
}

func (r *rendering) leave() { r.depth-- }

// chargeValue pays for a variable.
func (r *rendering) chargeValue(value any) {
	r.enter()
	defer r.leave()

	switch v := value.(type) {
	case Text:
		r.charge(v.cost())
	case *List:
		for _, item := range v.Items {
			r.chargeValue(item)
		}
	case *Dict:
		for i, key := range v.keys {
			r.chargeValue(key)
			r.chargeValue(v.values[i])
		}
	}
}

// scope holds the variables of a template, a macro or an iteration of a loop.
type scope struct {
	*rendering
	parent    *scope
	variables map[string]any
}

func (s *scope) child() *scope { return &scope{rendering: s.rendering, parent: s} }

func (s *scope) set(name string, value any) {
	if s.variables == nil {
		s.charge(8 * stepCost)
		s.variables = map[string]any{}
	}
	s.charge(stepCost + len(name))
	s.variables[name] = value
}

func (s *scope) get(name string) any {
	for at := s; at != nil; at = at.parent {
		s.charge(len(name))
		if value, ok := at.variables[name]; ok {
			return value
		}
	}
	if f, ok := globals[name]; ok {
		return f
	}
	return undefined{name}
}
