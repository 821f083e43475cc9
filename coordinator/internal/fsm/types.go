package fsm

import "github.com/dptune/dpt/coordinator/ids"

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

// Evaluation is a committed evaluation.
type Evaluation struct {
	Step     ids.Step
	Split    string
	Loss     float64 // Mean token loss.
	Metrics  []byte  // JSON object, in percent.
	Score    float64 // The model selection metric; higher is better.
	Examples int64
	Seconds  float64 // Wall time, as the leader measured it.
	Probe    []byte  // JSON object with the counts of the rank probe; method svd only.
	Report   []byte  // A dataset.Report as JSON; only for the best evaluation.
	Untuned  bool    // The model was evaluated without its adapter.
	// Sample is set if this evaluation of the whole split has replaced one of a sample.
	Sample *Selection
	// BaselineSampleMetrics is like Metrics, for the examples of the untuned baseline. It is set if
	// the baseline covers a sample and this evaluation the whole split.
	BaselineSampleMetrics []byte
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

// Best is the state with the highest evaluation score. Ties go to the lower loss, because a metric
// over few examples often plateaus while the loss still falls.
type Best struct {
	Step  ids.Step
	Score float64
	Loss  float64
	State []byte   // Nil if the state is a blob.
	Blob  ids.Blob // The zero value if the state is inline.
}

// BeatenBy reports whether e is better than b; every evaluation is better than nil.
func (b *Best) BeatenBy(e Evaluation) bool {
	s := e.Selection()
	return b == nil || s.Score > b.Score || s.Score == b.Score && s.Loss < b.Loss
}

// BestIndex returns the index of the evaluation whose state the job keeps, or -1 if there is none.
func BestIndex(evaluations []Evaluation) int {
	var best *Best
	index := -1
	for i, e := range evaluations {
		if best.BeatenBy(e) {
			best = &Best{Score: e.Selection().Score, Loss: e.Selection().Loss}
			index = i
		}
	}
	return index
}

// StepRecord holds the metrics of a committed step. See [fsmpb.StepCommitted] for the fields.
type StepRecord struct {
	Generation   ids.Generation
	Step         ids.Step
	BatchDigest  ids.Digest
	StateDigest  ids.Digest
	LossSum      float64
	Tokens       int64
	LearningRate float64
	GradNorm     float64
	Seconds      float64
	Workers      int
	Epoch        int64 // It counts from 1.
	BatchTokens  int64 // Source and target tokens, excluding the prompt.

	AllReduceBytes int64
	UploadBytes    int64
}

// TokensPerSecond returns the step's throughput.
func (r StepRecord) TokensPerSecond() float64 { return float64(r.BatchTokens) / max(r.Seconds, 1e-9) }

// Loss returns the mean token loss of the global batch, before the update.
func (r StepRecord) Loss() float64 { return r.LossSum / float64(r.Tokens) }
