package job

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io/fs"
	"path/filepath"
	"strconv"

	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/internal/format"
	"github.com/dptune/dpt/internal/fsutil"
	"github.com/dptune/dpt/model/adapter"
	"github.com/dptune/dpt/model/optim"
)

// These entries of an adapter's metadata tell a job that continues it how it was trained.
const (
	optimizerKey = "optimizer"
	rateKey      = "learning_rate"
	headRateKey  = "head_learning_rate"
	// holdoutKey is holdoutByHash if the training left out the rows that a holdout selects today.
	holdoutKey    = "holdout"
	holdoutByHash = "hash"
)

// SavedOptimizer is the optimizer that trained an adapter, with its peak learning rates.
type SavedOptimizer struct {
	Name   string
	LR     float64
	HeadLR float64 `json:",omitempty"` // HeadLR is zero without a linear head.
}

func optimizerOf(spec Spec) *SavedOptimizer {
	saved := &SavedOptimizer{Name: cmp.Or(spec.Optimizer, optim.AdamW), LR: spec.LR}
	if spec.Head != nil {
		saved.HeadLR = spec.Head.LR
	}
	return saved
}

// recordTraining adds the entries above to an adapter's metadata. task is the job's first one.
func recordTraining(metadata map[string]string, spec Spec, task dataset.Task) {
	saved := optimizerOf(spec)
	metadata[optimizerKey] = saved.Name
	metadata[rateKey] = fmt.Sprint(saved.LR)
	if saved.HeadLR > 0 {
		metadata[headRateKey] = fmt.Sprint(saved.HeadLR)
	}
	if task.Config().Holdout {
		metadata[holdoutKey] = holdoutByHash
	}
}

// savedOptimizer returns the optimizer of the adapter at path, or nil if it is unknown.
func savedOptimizer(path string, metadata map[string]string) *SavedOptimizer {
	if rate, err := strconv.ParseFloat(metadata[rateKey], 64); err == nil {
		headRate, _ := strconv.ParseFloat(metadata[headRateKey], 64) // It is zero if the entry is absent.
		return &SavedOptimizer{Name: cmp.Or(metadata[optimizerKey], optim.AdamW), LR: rate, HeadLR: headRate}
	}

	// Before version 0.8, only the adapter's run recorded it.
	var run struct{ Settings Spec }
	data, err := fs.ReadFile(fsutil.DirFS(filepath.Dir(path)), "job.json")
	if err != nil || json.Unmarshal(data, &run) != nil {
		return nil
	}
	spec := run.Settings
	if spec.Method != metadata[adapter.MethodKey] || spec.ModelDigest != metadata["model_digest"] || spec.LR <= 0 {
		return nil
	}
	return optimizerOf(spec)
}

// warnIfHoldoutWasTrainedOn warns if the job's holdout may contain training rows of its initial adapter,
// which was trained on the given task. The adapter would then score too high to be beaten.
func (l *loader) warnIfHoldoutWasTrainedOn(trained dataset.Task, metadata map[string]string) {
	config := l.Tasks[0].Config()
	sameColumns := !trained.Embedded() && trained.Config().Answer == config.Answer
	if config.Holdout && l.Eval.Len() > 0 && sameColumns && metadata[holdoutKey] != holdoutByHash {
		l.logger.Warn("the initial adapter was trained without this holdout, so its score is too high if the data " +
			"includes its training rows; in that case, pass other rows as --val-data, or train without --init")
	}
}

// checkContinuation finds jobs whose validation could not show that they are worse than their initial
// adapter. It does nothing if the user has turned that comparison off.
func (l *loader) checkContinuation() error {
	s := l.settings
	if l.started || s.Init == "" || !s.EvalFirst || s.EvalEvery < 0 {
		return nil
	}

	// The head is fitted to this job's rows alone, so it forgets a class that has none.
	if l.saved.Head != nil && l.Spec.FitExamples() > 0 {
		if absent := l.absentLabels(); len(absent) > 0 {
			return fmt.Errorf("the data lacks %s of the initial adapter, such as %q, which the new head would never "+
				"predict; train on the earlier rows and the new ones together, or pass --eval-first=false to "+
				"accept that", format.Count(len(absent), "label"), absent[0])
		}
	}

	if l.Eval.Len() == 0 {
		l.logger.Warn("no rows are held out, so the result may be worse than the initial adapter; " +
			"pass --val-data to compare them")
	}
	return nil
}

// absentLabels returns the labels of a linear head that no training or validation example has.
func (l *loader) absentLabels() (absent []string) {
	counts := l.train.classCounts().Counts
	for _, split := range l.Eval.Splits {
		for _, e := range split.Eval {
			for _, class := range split.Task.Classes(split.Template, e) {
				if 0 <= class && int(class) < len(counts) { // A validation row may have an unknown label.
					counts[class]++
				}
			}
		}
	}

	for class, name := range l.Tasks[0].LabelNames() {
		if counts[class] == 0 {
			absent = append(absent, name)
		}
	}
	return absent
}
