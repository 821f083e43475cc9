package objective

import (
	"fmt"
	"math"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/dataset/tokenizer"
)

// The byte-level tokenizer encodes byte b as b+3 and appends 1.
func newObjective(t *testing.T, head, multi bool, labels ...string) Objective {
	t.Helper()
	config := dataset.TaskConfig{Name: "t", Source: "{x}", Answer: "y", MultiLabel: multi}
	for _, label := range labels {
		config.Labels = append(config.Labels, dataset.Label{Data: label})
	}
	task, err := dataset.NewTask(config)
	require.NoError(t, err)
	enc := Encoder{Tokenizer: tokenizer.NewByteLevel(0), MaxSource: 3, MaxTarget: 2}
	return New(Select(task, head), enc, task, dataset.DPT)
}

func TestObjectives(t *testing.T) {
	losses := []float64{-math.Log(0.6), -math.Log(0.9)}
	for name, c := range map[string]struct {
		o              Objective
		e              dataset.Example
		target, output []int32
		invalid        []int32
		terms, maxNew  int
		choices        [][]int32
		prediction     string
	}{
		"generate": {
			o: newObjective(t, false, false), e: dataset.Example{Target: "bc"},
			target: []int32{101, 1}, output: []int32{101, 102}, invalid: []int32{5, 5, 5},
			terms: 2, maxNew: 2, prediction: "bc",
		},
		"rank": {
			o: newObjective(t, false, false, "a", "bcd"), e: dataset.Example{Target: "bcd", Label: 1},
			target: []int32{101, 1}, output: []int32{101, 102, 103}, invalid: []int32{5, 5, 5},
			terms: 2, choices: [][]int32{{100, 1}, {101, 102, 103, 1}}, prediction: "bcd  (bcd 60.0%, a 40.0%)",
		},
		"classify": {
			o: newObjective(t, true, false, "a", "bcd"), e: dataset.Example{Target: "bcd", Label: 1},
			target: []int32{1}, output: []int32{1}, invalid: []int32{0, 1},
			terms: 1, prediction: "bcd  (bcd 60.0%, a 40.0%)",
		},
		"multi-label": {
			o: newObjective(t, true, true, "a", "b"), e: dataset.Example{Target: "a, b", Label: -1},
			target: []int32{0, 1}, output: []int32{0, 1}, invalid: []int32{2},
			terms: 1, prediction: "a, b  (b 90.0%, a 60.0%)",
		},
	} {
		c.e.Source = "abcd"
		parsed, err := c.o.ParseTarget(c.e.Target)
		choices, maxNew := c.o.Request()
		source := c.o.Source(c.e)
		got := fmt.Sprint(source.IDs, source.Removed, c.o.Target(c.e).IDs, parsed.IDs, err, choices, maxNew,
			c.o.Limits().LossTerms(c.target), c.o.Limits().CheckOutput(c.output, 259),
			c.o.Limits().CheckOutput(c.invalid, 259) != nil,
			c.o.Decode(c.output), c.o.Predict(c.output, losses))
		want := fmt.Sprint([]int{100, 101, 1}, []int{102, 103}, c.target, c.target, nil, c.choices, c.maxNew,
			c.terms, nil, true, c.e.Target) + c.prediction
		assert.Equal(t, want, got, name)
	}

	_, err := newObjective(t, true, false, "a", "b").ParseTarget("c")
	assert.Error(t, err, "a classifier accepted a target that is not a label")
}

func TestProbabilitiesDoNotUnderflow(t *testing.T) {
	got := mostProbable([]string{"a", "b"}, []float64{1000 + math.Log(3), 1000})
	assert.Equal(t, "b", got.Label)
	assert.Less(t, math.Abs(got.Probability()-0.75), 1e-9)
}

func TestProbabilityOfALabelSet(t *testing.T) {
	prediction := Prediction{Labels: []string{"a"}, Probabilities: []Probability{{"a", 0.25}, {"b", 0.75}}}
	assert.Equal(t, 0.25*0.25, prediction.Probability())
}
