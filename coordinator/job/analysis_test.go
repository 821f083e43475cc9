package job

import (
	"log/slog"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/internal/testutil"
	"github.com/dptune/dpt/model/adapter"
)

func TestAnalysisOfText(t *testing.T) {
	s := PaperSettings()
	s.Task = dataset.Pairs
	s.Data = t.TempDir()
	s.MaxTargetLength = 8
	for _, split := range []string{"train", "val"} {
		rows := `{"source": "@1", "target": "a"} {"source": "@2", "target": "b"}
			{"source": "@3", "target": "one two three four five six seven eight"} {"source": "@4", "target": "x</s>y"}`
		rows = strings.NewReplacer("@", split, "} {", "}\n{").Replace(rows)
		testutil.WriteFile(t, filepath.Join(s.Data, split+".jsonl"), []byte(rows))
	}
	j, err := Load(s, slog.New(slog.DiscardHandler))
	require.NoError(t, err)

	outputs := outputsOf(j.Eval, 1)
	outputs[1].Tokens = slices.Repeat(outputs[1].Tokens[:1], 8)
	outputs[2].Tokens = outputs[1].Tokens
	scores, err := j.Score(Scoring{Set: FullSet, Outputs: outputs})
	require.NoError(t, err)

	a := ParseAnalysis(WithoutTally(scores.Report))
	assert.Equal(t, 2, a.AtLimit)
	assert.Equal(t, 1, a.LongTargets)
	assert.Contains(t, a.Describe("exact_match"), "95% interval")
	assert.NotContains(t, string(WithoutTally(scores.Report)), "tally")

	facts := Limitations(j.Notices)
	require.Len(t, facts, 1)
	assert.Contains(t, facts[0].Value, "cannot write part of 25% of the targets: </s>")
}

func TestALargeFitLeavesItsIntervalsToTheReader(t *testing.T) {
	task, err := dataset.Lookup("rte")
	require.NoError(t, err)
	head := &adapter.HeadConfig{Classes: 2, Fit: &adapter.FitConfig{Examples: 5 * maxResampledInFit}}
	j := &Job{Tasks: []dataset.Task{task}, Spec: Spec{Head: head, Template: string(dataset.DPT)}}

	for count, hasIntervals := range map[int]bool{20: true, maxResampledInFit + 1: false} {
		encoded := j.AnalyzeFit(adapter.FitScores{Confusions: []adapter.FitConfusion{{Count: count}}})
		assert.Equal(t, hasIntervals, ParseAnalysis(encoded).Describe("accuracy") != "", count)
		assert.Contains(t, string(encoded), `"tally"`, count)
	}
}
