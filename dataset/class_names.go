package dataset

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/dptune/dpt/dataset/internal/rows"
	"github.com/dptune/dpt/internal/setting"
)

// A Parquet file of the datasets library stores a class as a number, and the names of the numbers in its
// metadata. Two files may number the same classes differently.

const labelNamesOption setting.Name = "label-names"

// nameKey is equal for spellings of a class's name.
func nameKey(name string) string {
	return strings.ReplaceAll(strings.ToLower(normalLabel(name)), "_", " ")
}

// classesNamed returns the class of each of a file's names, or unknown. It returns nil if the names
// contradict none of the file's numbers, which then stand for themselves: the task may word its labels
// differently.
func (s *spec) classesNamed(names []string) []int {
	// A label that is a numeral is one of the file's numbers, unless the task lacks the first of those.
	isLabel := func(text string) bool { _, ok := s.labelIndex.byData[text]; return ok }
	numeralsAreNames := !isLabel("0") && !slices.ContainsFunc(names, func(name string) bool { return !isLabel(name) })

	byName := map[string]int{}
	for class, l := range slices.Backward(s.Labels) {
		if l.Name != l.Data && l.Name != "" {
			byName[nameKey(l.Name)] = class
		}
		if !isInteger(l.Data) || numeralsAreNames {
			byName[nameKey(l.Data)] = class
		}
	}

	classes := make([]int, len(names))
	contradicts := false
	for number, name := range names {
		class, ok := byName[nameKey(name)]
		if isLabel(name) && !isInteger(name) { // Labels may differ only in case.
			class = s.labelIndex.byData[name]
		}
		contradicts = contradicts || (ok && class != s.class(strconv.Itoa(number), true))
		classes[number] = class
		if !ok {
			classes[number] = unknown
		}
	}

	if !contradicts {
		return nil
	}
	return classes
}

// namedClasses applies the class names of the files to their labels.
type namedClasses struct {
	names   []string
	classes []int // classes is the result of classesNamed for names.
}

// class is like [spec.class] for a label in a field of o. It also returns the label's text, which is its
// name if that has decided.
func (n *namedClasses) class(s *spec, o rows.Object, field, label string, numeral bool) (class int, text string) {
	names := o.ClassNames(field)
	if len(names) == 0 {
		return s.class(label, numeral), label
	}
	if len(n.names) == 0 || &n.names[0] != &names[0] {
		n.names, n.classes = names, s.classesNamed(names)
	}

	if number, err := strconv.Atoi(label); err == nil && number >= 0 && number < len(n.classes) {
		return n.classes[number], names[number]
	}
	return s.class(label, numeral), label
}

// nameNumbers decides the name of each class, given the number of rows of each label. chosen holds the
// user's names, or nil. It returns nil if the classes have no names.
func (c *labelColumn) nameNumbers(classes map[string]int, chosen []string) (map[string]string, error) {
	if chosen != nil && c.fileNames != nil {
		for i, name := range chosen {
			isSame := func(other string) bool { return nameKey(other) == nameKey(name) }
			if j := slices.IndexFunc(c.fileNames, isSame); j >= 0 && j != i {
				return nil, setting.Errorf("has the name %s for class %d, but %s gives it to class %d; omit that, or "+
					"use the file's order", rows.Clip(name), j, labelNamesOption, i)
			}
		}
	}

	names := chosen
	if names == nil {
		names = c.fileNames
	}
	if names == nil {
		return nil, nil
	}
	names, err := cleanNames(names)
	if err != nil && chosen != nil {
		return nil, setting.Errorf("cannot take its names from %s: %w", labelNamesOption, err)
	} else if err != nil {
		c.warn("ignoring the file's class names, because " + err.Error())
		return nil, nil
	}

	numbers := map[int]string{}
	for label := range classes {
		if number, err := strconv.Atoi(labelKey(label)); err == nil {
			numbers[number] = label
		} else if !slices.Contains(maybeMissing, label) {
			return nil, setting.Errorf("has the label %s, but %s names numbers; omit it", rows.Clip(label),
				labelNamesOption)
		}
	}

	// With one name for each number, those may start anywhere, as ratings from 1 to 5 do.
	sorted := slices.Sorted(maps.Keys(numbers))
	if c.fileNames == nil && len(sorted) == len(names)+1 && sorted[0] == -1 { // It then marks unlabeled rows.
		sorted = sorted[1:]
	}
	namesEach := c.fileNames == nil && len(sorted) == len(names)
	named := map[string]string{}
	for rank, number := range sorted {
		label := numbers[number]
		switch {
		case namesEach:
			named[label] = names[rank]
		case number >= 0 && number < len(names):
			named[label] = names[number]
		case !slices.Contains(maybeMissing, label):
			return nil, setting.Errorf("has %d distinct numbers, including %d, but %d class names; give %s one "+
				"name for each, in ascending order", len(sorted), number, len(names), labelNamesOption)
		}
	}
	return named, nil
}

// cleanNames returns the names as they become targets.
func cleanNames(names []string) ([]string, error) {
	clean := make([]string, len(names))
	seen := map[string]bool{}
	for i, name := range names {
		clean[i] = rows.Visible(name)
		if clean[i] == "" {
			return nil, errors.New("a name is empty")
		}
		if seen[clean[i]] {
			return nil, fmt.Errorf("two classes have the name %s", rows.Clip(name))
		}
		seen[clean[i]] = true
	}
	return clean, nil
}

// WritesNumbers reports whether the task's own labels are all integers under a template. A frozen model
// gives such targets no meaning, and so learns them far more slowly than words.
func (t Task) WritesNumbers(tmpl Template) bool {
	targets := t.Labels(tmpl)
	isWord := func(target string) bool { return !isInteger(target) }
	return len(targets) > 0 && !t.spec.superGLUE && !slices.ContainsFunc(targets, isWord)
}
