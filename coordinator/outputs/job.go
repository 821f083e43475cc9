package outputs

import (
	"bytes"
	"cmp"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"path/filepath"

	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/ids"
	"github.com/dptune/dpt/coordinator/internal/fsm"
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/coordinator/run"
	"github.com/dptune/dpt/internal/fsutil"
)

// EvalProto converts an evaluation to its gRPC representation. That omits the tally, which would
// multiply the size of every status.
func EvalProto(e EvalLine) *coordpb.JobEvaluation {
	return &coordpb.JobEvaluation{
		Step: int64(e.Step), Split: e.Split, Examples: e.Examples, Loss: e.Loss, Score: e.Score,
		Metrics: e.Metrics, Seconds: e.Seconds, Probe: e.Probe, Report: job.WithoutTally(e.Report), Sampled: e.Sampled,
	}
}

// EvalLineOf is the inverse of EvalProto.
func EvalLineOf(e *coordpb.JobEvaluation) EvalLine {
	return EvalLine{
		Step: ids.Step(e.Step), Split: e.Split, Examples: e.Examples, Loss: e.Loss, Score: e.Score,
		Metrics: e.Metrics, Seconds: e.Seconds, Probe: e.Probe, Report: e.Report, Sampled: e.Sampled,
	}
}

// Status builds the status of a job, whether its summary comes from the raft log or from its files.
// Only a leader can add what is not committed, such as the remaining time.
func Status(s *fsm.Summary) *coordpb.Job {
	j := &coordpb.Job{
		Id:         s.ID,
		Status:     string(s.Status),
		Reason:     cmp.Or(s.Reason, s.StoppedEarly()),
		Step:       int64(s.Step),
		TotalSteps: int64(s.TotalSteps),
		Spec:       s.Spec,
		Seconds:    s.Seconds,
		Majority:   s.Baselines.Majority,
		Untuned:    s.Baselines.Untuned,
		Notices:    s.Notices,
	}

	var spec job.Spec
	if json.Unmarshal(s.Spec, &spec) == nil { // A job that has not started has no spec.
		j.StateDigest = s.StateDigest.String()
		j.FitsHead = spec.FitExamples() > 0
		j.Toy = spec.Model == ""
	}

	for _, e := range s.Evaluations {
		j.Evaluations = append(j.Evaluations, EvalProto(e))
	}
	if best := fsm.BestIndex(s.Evaluations); best >= 0 {
		j.Best = j.Evaluations[best]
	}
	return j
}

// summaryOf returns the summary that the raft log had when the file was written.
func summaryOf(f *run.Run, evaluations []EvalLine) *fsm.Summary {
	s := &fsm.Summary{
		ID:          f.JobID,
		Status:      fsm.Status(f.Status),
		Reason:      cmp.Or(f.Failure, f.StoppedEarly),
		Step:        ids.Step(f.Step),
		TotalSteps:  ids.Step(f.Spec.Steps),
		Spec:        f.Spec.Canonical(),
		Seconds:     f.Seconds,
		Evaluations: evaluations,
		Baselines:   fsm.Baselines{Majority: compact(f.Majority), Untuned: compact(f.Untuned)},
		Notices:     compact(f.Notices),
	}
	digest, _ := hex.DecodeString(f.StateDigest) // The digest is only displayed.
	copy(s.StateDigest[:], digest)
	return s
}

// compact removes the indentation of job.json from one of its values, which may be absent.
func compact(value json.RawMessage) []byte {
	var b bytes.Buffer
	_ = json.Compact(&b, value) // Only an absent value is invalid.
	return b.Bytes()
}

// ReadJob returns the job in dir with its evaluations, or nil if there is none. The status comes
// from job.json, so it is still "running" after a crash.
func ReadJob(dir string) (*coordpb.Job, error) {
	f, err := run.Open(dir)
	if f == nil || err != nil {
		return nil, err
	}

	evaluations, err := ReadEvaluations(dir)
	if err != nil {
		return nil, err
	}
	j := Status(summaryOf(f, evaluations))

	// job.json lags behind the metrics after a crash. A long remainder is estimated from a sample.
	const sampleSize = 2048
	counted := int64(-1) // The last step that f.Seconds includes.
	if f.Seconds > 0 {
		counted = f.Step
	}

	steps, err := Steps(dir, counted-1, math.MaxInt64, sampleSize)
	if err != nil {
		return nil, err
	}

	if n := len(steps); n > 0 {
		j.Last = StepProto(steps[n-1])
		if j.Last.Step > j.Step {
			j.Step = j.Last.Step
			j.StateDigest = steps[n-1].StateDigest
		}
		weight := float64(steps[n-1].Step-steps[0].Step+1) / float64(n)
		for _, l := range steps {
			if int64(l.Step) > counted {
				j.Seconds += weight * l.Seconds
			}
		}
	}

	for _, e := range j.Evaluations {
		if e.Step > counted {
			j.Seconds += e.Seconds
		}
	}
	return j, nil
}

// Outcome holds what the summary of a finished job reports.
type Outcome struct {
	run.Run
	Evaluations     []EvalLine `json:"evaluations"`
	TokensPerSecond float64    `json:"tokens_per_s"` // This is estimated from a sample of the steps.
	Traffic         Traffic    `json:"traffic"`      // This is the total of all committed steps.
	Survived        Survived   `json:"survived,omitzero"`
}

// ReadOutcome reads the outcome of the job in dir.
func ReadOutcome(dir string) (*Outcome, error) {
	f, err := run.Open(dir)
	if f == nil {
		return nil, cmp.Or(err, fmt.Errorf("%s: job.json: %w", dir, fs.ErrNotExist))
	}
	o := &Outcome{Run: *f, Survived: countFailures(ReadEvents(dir))}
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
		tokens += l.TokensPerSecond * l.Seconds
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
			return nil, fmt.Errorf("%s: %w", path, err)
		}
		list = append(list, l)
	}

	return list, nil
}
