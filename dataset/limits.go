package dataset

import (
	"fmt"

	"github.com/dptune/dpt/dataset/internal/rows"
)

// A task config may come from an untrusted adapter. These limits keep the cost of an input
// proportional to its size.
const (
	maxTasks        = 256
	maxLabels       = 1 << 16
	maxLabel        = 512     // bytes of a label's value, target or name
	maxTargets      = 1 << 20 // bytes of all targets of a template
	maxTemplate     = 16 << 10
	maxPlaceholders = 256
	maxRepeats      = 8 // placeholders of one field
)

// maxRowTargets limits the bytes of a row's targets together. They are tokenized and scored whole, which takes
// far more memory than the text.
const maxRowTargets = 8 << 20

// checkTargetSize records an error and returns false if the texts in a field of a row exceed maxRowTargets.
func checkTargetSize(o rows.Object, field string, texts ...string) bool {
	size := 0
	for _, text := range texts {
		size += len(text)
	}
	if size > maxRowTargets {
		o.Fail("field %q has a target of %.1f MiB, want at most %d MiB; shorten it", o.Path(field),
			float64(size)/(1<<20), maxRowTargets>>20)
	}
	return size <= maxRowTargets
}

// checkLimits bounds the number and the lengths of the labels.
func (d TaskConfig) checkLimits() error {
	if len(d.Labels) > maxLabels {
		return fmt.Errorf("%d labels, want at most %d", len(d.Labels), maxLabels)
	}
	for _, l := range d.Labels {
		if max(len(l.Data), len(l.Target), len(l.Name)) > maxLabel {
			return fmt.Errorf("label %s is longer than %d bytes; shorten it", rows.Clip(l.Data), maxLabel)
		}
	}
	return nil
}

// checkLimits bounds the factor by which a template enlarges a row.
func (p pattern) checkLimits() error {
	uses := map[string]int{}
	total := 0
	for _, one := range p {
		if !one.field {
			continue
		}
		uses[one.text]++
		if uses[one.text] > maxRepeats {
			return fmt.Errorf("field %s occurs more than %d times", rows.Clip(one.text), maxRepeats)
		}
		total++
		if total > maxPlaceholders {
			return fmt.Errorf("more than %d placeholders; join some of the fields", maxPlaceholders)
		}
	}

	return nil
}
