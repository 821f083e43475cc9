package dataset

import (
	"fmt"

	"github.com/dptune/dpt/internal/sysmem"
)

// Example is one pair of texts: what the encoder reads and what the decoder should generate.
type Example struct {
	// ID is unique within its list and stable: it comes from the field that the description names,
	// or is the row's number. SuperGLUE's have idx fields ("17"; passage/question/answer for
	// MultiRC; passage/query, and in Train the answer's number, for ReCoRD). Where a file repeats
	// an ID, the second use gets "#2", the third "#3", and so on in the order of the file.
	ID string
	// Source is the encoder's text.
	Source string
	// Target is the text that the model should generate. For an unlabeled split it is "". In
	// ReCoRD's Eval it is the first of Answers; in WSC's Eval it is the noun in question, whether
	// or not the pronoun stands for it, and with or without labels.
	Target string
	// Label is the class's number as SuperGLUE counts them (WSC: 1 where the pronoun stands for
	// Target), -1 where there is none.
	Label int
	// Answers are the accepted answers where they are free text: ReCoRD's without repetition, in
	// byte order. It is nil for classes and for WSC.
	Answers []string
	// Group is the question that a MultiRC answer belongs to; "" for the other tasks.
	Group string
}

// builder collects the examples of a split while its file is read. One goroutine uses it.
type builder struct {
	spec     *spec
	template Template
	split    string
	asking   bool              // rows are questions: they need no id and no answer
	rows     int               // read so far, with the one that is being read
	uses     map[string]int    // how often each base ID came up
	groups   map[string]string // of MultiRC's rows of one answer: the group of each question
	labeled  *bool             // whether the lines have labels; nil before the first line of a test split
	train    []Example
	eval     []Example

	// size is about the bytes that the examples take. A small file may unpack to a lot: most is the
	// memory that was free before the first.
	size, most int64
}

func newBuilder(s *spec, tmpl Template, split string) *builder {
	b := &builder{spec: s, template: tmpl, split: split, uses: map[string]int{}}
	if split != splitTest {
		labeled := true
		b.labeled = &labeled
	}
	b.most = sysmem.Limit()
	return b
}

// parse adds the examples of a row.
func (b *builder) parse(o object) {
	b.rows++
	if b.spec.rules.check != nil && !b.asking {
		b.spec.rules.check(o)
	}
	if b.spec.rules.parse != nil {
		b.spec.rules.parse(b, o)
		return
	}
	parseRow(b, o)
}

// source fills the template with the values of its fields.
func (b *builder) source(values map[string]string) string {
	return b.spec.wordings[b.template].source.fill(func(field string) string { return values[field] })
}

// id returns base, or base with "#2", "#3" and so on where it came up before.
func (b *builder) id(base string) string {
	b.uses[base]++
	if n := b.uses[base]; n > 1 {
		return b.id(fmt.Sprintf("%s#%d", base, n)) // which a file may have as an id of its own
	}
	return base
}

// checkLabel checks that a label is present: training and validation data must have it, test data
// has it throughout or not at all. has reports whether the line has it; want describes a label for
// the error.
func (b *builder) checkLabel(o object, field string, has bool, want string) {
	if b.asking {
		return
	}
	if b.labeled == nil {
		b.labeled = &has
	}
	switch {
	case has == *b.labeled || !o.ok():
	case has:
		o.fail("field %q is there, but earlier examples have none, want all or none to have it", o.name(field))
	case b.split == splitTest:
		o.fail("field %q is missing, but earlier examples have it, want all or none to have it", o.name(field))
	case o.has(field):
		o.fail("field %q is %s, which stands for no label, want %s", o.name(field), describe(o.fields[field]), want)
	default:
		o.fail("field %q is missing, want %s", o.name(field), want)
	}
}

// classified adds an example whose target is a class; class is -1 where the line has no label.
func (b *builder) classified(e Example, class int) {
	e.Label = class
	if class >= 0 {
		e.Target = b.spec.labels(b.template)[class]
		b.train = append(b.train, e)
	}
	b.eval = append(b.eval, e)
}
