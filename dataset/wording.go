package dataset

import (
	"slices"
	"strings"
)

// A job that continues an adapter must give it the inputs that it knows, although the job's columns may
// have other names or another order. The arguments below are source templates.

// SameFields reports whether two templates read the same columns, in any order.
func SameFields(a, b string) bool {
	p, _ := parsePattern(a) // An invalid template has no fields.
	q, _ := parsePattern(b)
	isNew := func(name string) bool { return !isOneOf(name, q.fields()) }
	return len(p.fields()) == len(q.fields()) && !slices.ContainsFunc(p.fields(), isNew)
}

// PrefixOver returns the text that trained has before source, if that is all that tells them apart.
func PrefixOver(trained, source string) (prefix string, ok bool) {
	lead, ok := strings.CutSuffix(withFieldsOf(trained, source).String(), source)
	if !ok {
		return "", false
	}

	p, err := parsePattern(lead + "{end}")
	if err != nil || len(p.fields()) > 1 {
		return "", false
	}
	return p.lead(), true
}

// WordedLike returns the prefix of trained, and its other text around the fields of source. If the two
// have different numbers of fields, it returns that prefix and source itself.
func WordedLike(trained, source string) (prefix, worded string) {
	if prefix, ok := PrefixOver(trained, source); ok {
		return prefix, source
	}

	original, err := parsePattern(trained)
	if err != nil {
		return "", source
	}
	prefix = original.lead()
	if fields := original.fields(); len(fields) > 1 { // Each of several columns follows its name.
		prefix = strings.TrimSuffix(prefix, fields[0]+": ")
	}

	renamed := withFieldsOf(trained, source)
	if renamed == nil {
		return prefix, source
	}
	return prefix, strings.TrimPrefix(renamed.String(), escapeBraces(prefix))
}

// withFieldsOf returns trained with the fields of source, or nil if their numbers differ. A field keeps
// its name if source has it, and the others take the remaining names in order.
func withFieldsOf(trained, source string) pattern {
	p, _ := parsePattern(trained) // An invalid template has no fields.
	own, _ := parsePattern(source)
	from, to := p.fields(), own.fields()
	if len(from) != len(to) {
		return nil
	}

	lost := slices.DeleteFunc(slices.Clone(from), func(name string) bool { return slices.Contains(to, name) })
	added := slices.DeleteFunc(to, func(name string) bool { return slices.Contains(from, name) })
	for i, one := range p {
		if k := slices.Index(lost, one.text); one.field && k >= 0 {
			p[i].text = added[k]
		}
	}
	return p
}

// lead returns the text before the first field.
func (p pattern) lead() string {
	if p[0].field {
		return ""
	}
	return p[0].text
}

// String is the inverse of parsePattern.
func (p pattern) String() string {
	var b strings.Builder
	for _, one := range p {
		if one.field {
			b.WriteString("{" + one.text + "}")
		} else {
			b.WriteString(escapeBraces(one.text))
		}
	}
	return b.String()
}

var escapeBraces = strings.NewReplacer("{", "{{", "}", "}}").Replace
