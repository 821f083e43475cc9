package fsm

import (
	"encoding/json"

	"github.com/dptune/dpt/coordinator/ids"
	"github.com/dptune/dpt/coordinator/internal/fsm/fsmpb"
)

// Offer is a blob that a majority of replicas must download before its step is committed.
type Offer struct {
	Generation ids.Generation // The generation that computed the state.
	Step       ids.Step       // The step that produced it.
	ids.Blob
}

// Member is one worker of a generation; its index in the list is its rank.
type Member struct {
	ID   string
	Addr string // The all-reduce address, as host:port.
}

// Evaluation is a committed evaluation. Its JSON encoding is a line of eval.jsonl.
type Evaluation struct {
	Step     ids.Step        `json:"step"`
	Split    string          `json:"split"`
	Examples int64           `json:"examples"`
	Loss     float64         `json:"loss"`    // Mean token loss.
	Score    float64         `json:"score"`   // The model selection metric; higher is better.
	Metrics  json.RawMessage `json:"metrics"` // An object of percentages.
	Seconds  float64         `json:"seconds"` // Wall time, as the leader measured it.
	Untuned  bool            `json:"-"`       // The model was evaluated without its adapter.
	// Probe holds the counts of method svd's rank probe; see prompt.Probe.
	Probe json.RawMessage `json:"probe,omitempty"`
	// Report is a dataset.Report. Only the candidates for the result have one.
	Report json.RawMessage `json:"report,omitempty"`
	// Sample is set if this evaluation of the whole split has replaced one of a sample. It holds this
	// step's values on that sample.
	Sample *Selection `json:"sample,omitempty"`
	// Sampled is set if the examples are only a sample of the split.
	Sampled bool `json:"sampled,omitempty"`
}

// Proto converts the evaluation to the body of a log entry.
func (e Evaluation) Proto() *fsmpb.EvaluationCommitted {
	var sample *fsmpb.Selection
	if s := e.Sample; s != nil {
		sample = &fsmpb.Selection{Score: s.Score, Loss: s.Loss}
	}

	return &fsmpb.EvaluationCommitted{
		Step:     int64(e.Step),
		Split:    e.Split,
		Loss:     e.Loss,
		Metrics:  e.Metrics,
		Score:    e.Score,
		Examples: e.Examples,
		Seconds:  e.Seconds,
		Probe:    e.Probe,
		Report:   e.Report,
		Untuned:  e.Untuned,
		Sample:   sample,
		Sampled:  e.Sampled,
	}
}

func evaluationOf(e *fsmpb.EvaluationCommitted) Evaluation {
	var sample *Selection
	if s := e.Sample; s != nil {
		sample = &Selection{s.Score, s.Loss}
	}

	return Evaluation{
		Step:     ids.Step(e.Step),
		Split:    e.Split,
		Loss:     e.Loss,
		Metrics:  e.Metrics,
		Score:    e.Score,
		Examples: e.Examples,
		Seconds:  e.Seconds,
		Probe:    e.Probe,
		Report:   e.Report,
		Untuned:  e.Untuned,
		Sample:   sample,
		Sampled:  e.Sampled,
	}
}

// Selection holds the values by which the best state is chosen.
type Selection struct {
	Score float64 `json:"score"`
	Loss  float64 `json:"loss"`
}

// Selection returns the values that compare e with the job's other evaluations.
func (e Evaluation) Selection() Selection {
	if e.Sample != nil {
		return *e.Sample
	}
	return Selection{e.Score, e.Loss}
}

// replaces reports whether e, which covers the whole split, was made to replace the evaluation sampled.
func (e Evaluation) replaces(sampled Evaluation) bool {
	return e.Step == sampled.Step && sampled.Sample == nil && e.Selection() == sampled.Selection()
}

// Baselines holds the metrics that a job's result is compared with. Each is a JSON object of
// percentages on the evaluation split, or empty if the job has no such baseline.
type Baselines struct {
	Majority []byte // The best constant prediction.
	Untuned  []byte // The model without an adapter.
}

// Failure describes a permanent job failure.
type Failure struct {
	Step   ids.Step // The step being trained or evaluated.
	Reason string
}

// EpochStat sums the training loss of one epoch. Each example counts once, under the parameters of
// the step that trained on it.
type EpochStat struct {
	LossSum float64
	Tokens  int64 // Target tokens.
}

// Mean returns the epoch's mean token loss.
func (e EpochStat) Mean() float64 {
	if e.Tokens == 0 {
		return 0
	}
	return e.LossSum / float64(e.Tokens)
}
