package dataset

import (
	"cmp"
	"log/slog"
	"strings"
	"unicode"
)

// Prefix is the text before the first field of a template. Inputs that a user has already formatted start with
// it too, so the model would read it twice.
type Prefix string

// Prefix returns that of a template. It is empty unless it has a letter, because many texts start with a
// quote or a dash.
func (t Task) Prefix(tmpl Template) Prefix {
	if t.spec == nil || t.spec.templates[cmp.Or(tmpl, DPT)] == nil {
		return ""
	}
	lead := t.spec.templates[cmp.Or(tmpl, DPT)].source.lead()
	if !strings.ContainsFunc(lead, unicode.IsLetter) {
		return ""
	}
	return Prefix(lead)
}

// IsRepeatedIn reports whether a formatted input starts with the prefix twice. A final colon ends the prefix,
// whatever space follows it.
func (p Prefix) IsRepeatedIn(source string) bool {
	rest, ok := strings.CutPrefix(source, string(p))
	lead := string(p)
	if trimmed := strings.TrimRightFunc(lead, unicode.IsSpace); strings.HasSuffix(trimmed, ":") {
		lead = trimmed
	}
	return p != "" && ok && strings.HasPrefix(strings.TrimLeftFunc(rest, unicode.IsSpace), lead)
}

// Repeats counts those of n examples that repeat the prefix.
func (p Prefix) Repeats(n int, at func(int) Example) (count int) {
	for i := 0; p != "" && i < n; i++ {
		if p.IsRepeatedIn(at(i).Source) {
			count++
		}
	}
	return count
}

// RepeatedPrefix is the warning for inputs that repeat a [Prefix].
const RepeatedPrefix = "inputs already start with the task's prefix, so the model reads it twice; remove it from them"

// reportRepeats reports those of n examples that repeat the prefix.
func (f *Findings) reportRepeats(log *slog.Logger, p Prefix, n int, at func(int) Example) {
	count := p.Repeats(n, at)
	f.Report(log, Finding{"repeated_prefix", count, n, RepeatedPrefix}, "prefix", string(p), "examples", count)
}
