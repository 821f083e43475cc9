package job

import (
	"encoding/json"
	"errors"

	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/internal/parallel"
	"github.com/dptune/dpt/model/objective"
)

// SetName selects one of a job's evaluation sets.
type SetName string

// These name Job.Eval, Job.Periodic, Job.Untuned and Job.UntunedSample.
const (
	FullSet          SetName = "full"
	PeriodicSet      SetName = "periodic"
	UntunedSet       SetName = "untuned"
	UntunedSampleSet SetName = "untuned sample"
)

func (j *Job) set(name SetName) *EvalSet {
	return map[SetName]*EvalSet{
		FullSet: j.Eval, PeriodicSet: j.Periodic, UntunedSet: j.Untuned, UntunedSampleSet: j.UntunedSample,
	}[name]
}

// TokenizedSet holds an evaluation set as workers receive it. The caller must not modify it.
type TokenizedSet struct {
	Examples []*coordpb.Example // Examples lack their choices, which Chunk adds.
	Tasks    []int32            // Tasks holds the index in Limits of each example.
	Limits   []objective.Limits
}

// Chunk returns the examples in [from, to) with the sequences that their objective scores.
func (s *TokenizedSet) Chunk(from, to int) (chunk []*coordpb.Example) {
	for i, e := range s.Examples[from:to] {
		x := &coordpb.Example{Id: e.Id, Source: e.Source, Target: e.Target}
		for _, tokens := range s.Limits[s.Tasks[from+i]].Choices {
			x.Choices = append(x.Choices, &coordpb.Choice{Tokens: tokens})
		}
		chunk = append(chunk, x)
	}
	return chunk
}

// Examples tokenizes an evaluation set that the job has.
func (j *Job) Examples(name SetName) *TokenizedSet {
	j.evaluating.Lock()
	defer j.evaluating.Unlock()

	set := j.set(name)
	tokenized := &TokenizedSet{Examples: parallel.Map(set.Len(), set.example)}
	for _, o := range set.objectives {
		tokenized.Limits = append(tokenized.Limits, o.Limits())
	}
	for _, task := range set.splitOf {
		tokenized.Tasks = append(tokenized.Tasks, int32(task))
	}
	return tokenized
}

// Scoring holds the valid outputs for all examples of an evaluation set.
type Scoring struct {
	Set     SetName
	Outputs []*coordpb.Output
	Params  []float32 // Params, if set, are analyzed by the rank probe.
}

// Scores is the result of an evaluation. The byte slices hold JSON.
type Scores struct {
	Loss, Score            float64
	Metrics, Report, Probe []byte
	Sampled                bool // Sampled is set if the examples are only a sample of the split.
}

// Score decodes and scores the outputs of an evaluation.
func (j *Job) Score(s Scoring) (*Scores, error) {
	j.evaluating.Lock()
	defer j.evaluating.Unlock()

	set := j.set(s.Set)
	scores := &Scores{Sampled: set.sampled}
	texts := make([]string, len(s.Outputs))
	var tokens int64
	for i, o := range s.Outputs {
		texts[i] = set.Objective(i).Decode(o.Tokens)
		if set.HasLoss(i) {
			scores.Loss += o.LossSum
			tokens += o.LossTokens
		}
	}

	scores.Loss /= float64(max(tokens, 1))
	tally, score, err := set.Score(texts)
	if err != nil {
		return nil, err
	}

	scores.Score = score
	if j.Spec.MetricForBest == MetricLoss {
		scores.Score = LossScore(scores.Loss)
	}
	scores.Metrics, err = json.Marshal(tally.Metrics())
	if err != nil || s.Set == UntunedSet || s.Set == UntunedSampleSet {
		return scores, err
	}

	analysis := set.analyze(s.Outputs, texts)
	analysis.Intervals = tally.Intervals()
	if set == j.Eval { // A sample only nominates a state, which is then scored on all rows.
		analysis.Tally = tally
	}
	scores.Report = analysis.encode()
	if s.Params != nil {
		probe, errProbe := j.Adapter.Probe(s.Params)
		scores.Probe, err = json.Marshal(probe)
		err = errors.Join(errProbe, err)
	}

	return scores, err
}
