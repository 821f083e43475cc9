package dataset

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"

	"github.com/dptune/dpt/dataset/internal/rows"
)

// holdoutRatio is the number of inputs for each one that is held out.
const holdoutRatio = 10

// holdout selects the validation rows among the training rows: those whose [InputKey] lies in the
// lowest tenth of its range. A row therefore keeps its side when its file grows or is sorted, and an
// adapter that is continued on that file is not validated on its own training rows.
//
// Chance could leave a small file unusable, so there are two exceptions. A stratum always trains on its
// highest key, and a holdout that would be empty gets one input. Only such an input can change sides,
// which rule reveals.
type holdout struct {
	fields   []string
	config   TaskConfig
	stratify string // stratify is the label field, if any.
	strata   map[string]*stratum

	// exceptions holds the inputs that are not on the side of their key. It is derived from strata when
	// it is first needed.
	exceptions map[inputKey]bool
}

// inputKey is a result of [InputKey].
type inputKey = [16]byte

// stratum describes the inputs that have one label, or all inputs of a task without labels.
type stratum struct {
	lowest, highest inputKey
	distinct        []inputKey // distinct holds up to holdoutRatio of the keys.
}

func newHoldout(d TaskConfig, stratify bool) *holdout {
	source, _ := parsePattern(d.Source) // The config has been validated.
	h := &holdout{fields: source.fields(), config: d, strata: map[string]*stratum{}}
	if stratify {
		h.stratify = d.Answer
	}
	return h
}

// key identifies the input of a row, without the text that the task's template adds.
func (h *holdout) key(o rows.Object) inputKey {
	o = rows.NewObject(o.Fields, o.Loose) // The copy absorbs the errors, which parsing reports.
	if h.config.Messages != "" {
		return InputKey(h.config.readConversation(o, false).Source)
	}

	input := make([]string, 0, 4)
	for _, field := range h.fields {
		input = append(input, fieldText(o, field, listSeparator))
	}
	return InputKey(strings.Join(input, " "))
}

// add records a row and returns its key. All rows must be added before the first call of selects.
func (h *holdout) add(o rows.Object) inputKey {
	label := ""
	if raw, ok := o.Find(h.stratify); ok && h.stratify != "" {
		label, _ = rows.PlainText(raw)
	}

	key := h.key(o)
	s := h.strata[label]
	if s == nil {
		s = &stratum{lowest: key, highest: key}
		h.strata[label] = s
	}

	if compareKeys(key, s.lowest) < 0 {
		s.lowest = key
	}
	if compareKeys(key, s.highest) > 0 {
		s.highest = key
	}
	if len(s.distinct) < holdoutRatio && !slices.Contains(s.distinct, key) {
		s.distinct = append(s.distinct, key)
	}
	return key
}

// selects reports whether an input is held out.
func (h *holdout) selects(key inputKey) bool {
	if h.exceptions == nil {
		h.findExceptions()
	}
	return isLow(key) != h.exceptions[key]
}

// isLow reports whether a key lies in the part of the range that is held out.
func isLow(key inputKey) bool { return binary.BigEndian.Uint64(key[:]) < math.MaxUint64/holdoutRatio }

func compareKeys(a, b inputKey) int { return bytes.Compare(a[:], b[:]) }

func (h *holdout) findExceptions() {
	// An input with several labels is in several strata. Training takes precedence, because a class
	// without a training example cannot be learned.
	h.exceptions = map[inputKey]bool{}
	needed := map[inputKey]bool{}
	for _, s := range h.strata {
		needed[s.highest] = true
		if isLow(s.highest) {
			h.exceptions[s.highest] = true
		}
	}

	var spare []inputKey
	for _, s := range h.strata {
		if len(s.distinct) == holdoutRatio && !needed[s.lowest] {
			spare = append(spare, s.lowest)
		}
	}
	switch {
	case h.config.Reading.HoldsOutEachClass:
		for _, key := range slices.DeleteFunc(spare, isLow) {
			h.exceptions[key] = true
		}
	case len(spare) > 0 && !h.selectsAny():
		h.exceptions[slices.MinFunc(spare, compareKeys)] = true
	}
}

// rule returns the value of [Training.HoldoutRule].
func (h *holdout) rule() string {
	h.findExceptions()
	exceptions := slices.SortedFunc(maps.Keys(h.exceptions), compareKeys)
	text := fmt.Appendf(nil, "%q %q %q %x", h.fields, h.config.Messages, h.config.Completion, exceptions)
	digest := sha256.Sum256(text)
	return hex.EncodeToString(digest[:8])
}

// selectsAny reports whether the validation split has a row.
func (h *holdout) selectsAny() bool {
	for _, s := range h.strata {
		if h.selects(s.lowest) {
			return true
		}
	}
	return false
}
