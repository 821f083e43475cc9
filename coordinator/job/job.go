package job

import (
	"maps"
	"slices"
	"sync"

	"github.com/dptune/dpt/coordinator/ids"
	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/dataset/tokenizer"
	"github.com/dptune/dpt/internal/fsutil"
	"github.com/dptune/dpt/model/adapter"
	"github.com/dptune/dpt/model/nn"
	"github.com/dptune/dpt/model/optim"
)

// Job holds the resolved settings, data, tokenizer and initial state of a training job. Only the
// coordinator reads the data; workers receive tokenized examples.
//
// The exported fields are immutable after loading. Plan is safe for concurrent use.
type Job struct {
	ID          string // A resumed job keeps the ID in the raft log.
	Spec        Spec
	Adapter     *adapter.Adapter
	ModelPath   string // ModelPath is absolute, or empty for the embedded model.
	Model       nn.Info
	ModelDigest ids.Digest
	ModelConfig []byte         // ModelConfig is the content of config.json.
	Layout      []nn.Parameter // Layout is set only for full fine-tuning.
	Tokenizer   tokenizer.Tokenizer
	Tasks       []dataset.Task
	Eval        *EvalSet        // Eval is empty without evaluation.
	Periodic    *EvalSet        // Periodic is Eval, or the sample of it on which the best state is chosen.
	Majority    dataset.Metrics // Majority is the majority-class baseline on Eval.
	Untuned     *EvalSet        // Untuned is the input of the untuned baseline, or nil.
	Initial     *optim.State    // Initial is the trainer state at step 0.
	InitialBlob ids.Blob        // InitialBlob is the digest and size of Initial.

	// Roots confines every read of the job's files, unless it is nil.
	Roots fsutil.Roots
	// ExportedFiles holds the tokenizer and generation files that accompany the model when a
	// worker downloads it or a fine-tuned copy is saved.
	ExportedFiles map[string][]byte

	mu      sync.Mutex
	planner *planner               // planner is guarded by mu.
	plans   map[ids.Step]*StepPlan // plans caches recent plans. It is guarded by mu.
}

// Vocabulary is the number of token ids that the model embeds and outputs.
func (j *Job) Vocabulary() int { return j.Model.VocabSize }

// keptPlans is the capacity of the plan cache. Recent plans are reused when a new generation
// repeats a step and when the recorder writes metrics.
const keptPlans = 64

// Plan returns the global batch of step t, counted from 1. The caller must not modify it.
func (j *Job) Plan(t ids.Step) *StepPlan {
	j.mu.Lock()
	defer j.mu.Unlock()
	p := j.plans[t]
	if p == nil {
		if j.plans == nil {
			j.plans = map[ids.Step]*StepPlan{}
		}
		p = j.planner.plan(t)
		j.plans[t] = p
		if len(j.plans) > keptPlans {
			delete(j.plans, slices.Min(slices.Collect(maps.Keys(j.plans))))
		}
	}
	return p
}
