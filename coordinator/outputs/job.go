package outputs

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"path/filepath"

	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/internal/fsm"
	"github.com/dptune/dpt/internal/fsutil"
	"github.com/dptune/dpt/internal/redact"
)

// Proto converts the line to its gRPC representation.
func (l *StepLine) Proto() *coordpb.JobStep {
	return &coordpb.JobStep{
		Step:            l.Step,
		Epoch:           l.Epoch,
		Loss:            l.Loss,
		LearningRate:    l.LR,
		GradNorm:        l.GradNorm,
		TokensPerSecond: l.TokensPerSec,
		Seconds:         l.Seconds,
		Generation:      l.Generation,
		Workers:         int32(l.Workers),
	}
}

// Protos converts lines to their gRPC representation.
func Protos(lines []StepLine) []*coordpb.JobStep {
	steps := make([]*coordpb.JobStep, len(lines))
	for i, l := range lines {
		steps[i] = l.Proto()
	}
	return steps
}

// Proto converts the line to its gRPC representation.
func (l *EvalLine) Proto() *coordpb.JobEvaluation {
	return &coordpb.JobEvaluation{
		Step:     l.Step,
		Split:    l.Split,
		Loss:     l.Loss,
		Score:    l.Score,
		Metrics:  l.Metrics,
		Probe:    l.Probe,
		Report:   l.Report,
		Examples: l.Examples,
		Seconds:  l.Seconds,
	}
}

// ReadJob returns the job in dir with its evaluations, or nil if there is none. The status comes
// from job.json, so it is still "running" after a crash.
func ReadJob(dir string) (*coordpb.Job, error) {
	f, err := ReadJobFile(dir)
	if f == nil || err != nil {
		return nil, err
	}

	j := &coordpb.Job{
		Id:          f.JobID,
		Name:        f.JobID,
		Status:      f.Status,
		Reason:      f.Failure + f.StoppedEarly,
		Step:        f.Step,
		TotalSteps:  f.Settings.Steps,
		FitsHead:    f.Settings.FitExamples() > 0,
		Toy:         f.Settings.Model == "",
		StateDigest: f.StateDigest,
		Majority:    f.Majority,
		Untuned:     f.Untuned,
	}

	j.Spec, err = json.Marshal(f.Settings)
	if err != nil {
		return nil, fmt.Errorf("%s: job.json: %w", dir, err)
	}

	// job.json lags behind the metrics after a crash. A long remainder is estimated from a sample.
	const sampleSize = 2048
	counted := int64(-1) // The last step that f.Seconds includes.
	j.Seconds = f.Seconds
	if f.Seconds > 0 {
		counted = f.Step
	}

	steps, err := Steps(dir, counted-1, math.MaxInt64, sampleSize)
	if err != nil {
		return nil, err
	}

	if n := len(steps); n > 0 {
		j.Last = steps[n-1].Proto()
		j.Step = max(j.Step, j.Last.Step)
		weight := float64(j.Last.Step-steps[0].Step+1) / float64(n)
		for _, l := range steps {
			if l.Step > counted {
				j.Seconds += weight * l.Seconds
			}
		}
	}

	evaluations, err := ReadEvaluations(dir)
	if err != nil {
		return nil, err
	}

	var candidates []fsm.Evaluation
	for _, l := range evaluations {
		if l.Step > counted {
			j.Seconds += l.Seconds
		}

		j.Evaluations = append(j.Evaluations, l.Proto())
		candidates = append(candidates, fsm.Evaluation{Score: l.Score, Loss: l.Loss, Sample: l.Sample})
	}

	if best := fsm.BestIndex(candidates); best >= 0 {
		j.Best = j.Evaluations[best]
	}
	return j, nil
}

// Outcome holds what the summary of a finished job reports.
type Outcome struct {
	JobFile
	Evaluations     []EvalLine `json:"evaluations"`
	TokensPerSecond float64    `json:"tokens_per_s"` // This is estimated from a sample of the steps.
	Traffic         Traffic    `json:"traffic"`      // This is the total of all committed steps.
}

// ReadOutcome reads the outcome of the job in dir.
func ReadOutcome(dir string) (*Outcome, error) {
	f, err := ReadJobFile(dir)
	if f == nil {
		return nil, cmp.Or(err, fmt.Errorf("%s: job.json: %w", dir, fs.ErrNotExist))
	}
	o := &Outcome{JobFile: *f}
	o.Evaluations, err = ReadEvaluations(dir)
	if err != nil {
		return nil, err
	}

	o.Traffic, err = totalTraffic(dir, f.Step)
	if err != nil {
		return nil, err
	}

	lines, err := Steps(dir, 0, f.Step, 10_000)
	var tokens, seconds float64
	for _, l := range lines {
		tokens += l.TokensPerSec * l.Seconds
		seconds += l.Seconds
	}
	if seconds > 0 {
		o.TokensPerSecond = tokens / seconds
	}
	return o, err
}

// totalTraffic sums the traffic of the steps through last. It reads all of them, because a regular
// sample could hit every upload of the state, or none.
func totalTraffic(dir string, last int64) (total Traffic, err error) {
	const page = 10_000 // This bounds the memory for a long job.
	for after := int64(0); after < last; after += page {
		lines, err := Steps(dir, after, min(after+page, last), page)
		if err != nil {
			return Traffic{}, err
		}
		if len(lines) == 0 {
			break
		}

		for _, l := range lines {
			total.AllReduceBytes += l.AllReduceBytes
			total.UploadBytes += l.UploadBytes
		}
	}
	return total, nil
}

// ReadEvaluations reads the eval.jsonl of an output directory. A missing file is not an error.
func ReadEvaluations(dir string) (list []EvalLine, err error) {
	path := filepath.Join(dir, "eval.jsonl")
	data, err := fsutil.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}

	dec := json.NewDecoder(bytes.NewReader(data))
	for dec.More() {
		var l EvalLine
		if err := dec.Decode(&l); err != nil {
			return nil, redact.Contents(path, fmt.Errorf("%s: %w", path, err))
		}
		list = append(list, l)
	}

	return list, nil
}
