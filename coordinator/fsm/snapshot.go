package fsm

import (
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/dptune/dpt/coordinator/fsm/fsmpb"
	"github.com/dptune/dpt/coordinator/ids"
)

// chainHistory extends the history digest by one committed step.
func chainHistory(history ids.Digest, step ids.Step, batch, state ids.Digest) ids.Digest {
	h := sha256.New()
	h.Write(history[:])
	h.Write(binary.LittleEndian.AppendUint64(nil, uint64(step)))
	h.Write(batch[:])
	h.Write(state[:])
	return ids.Digest(h.Sum(nil))
}

// Snapshot deterministically encodes the whole machine.
func (m *Machine) Snapshot() ([]byte, error) {
	s := &fsmpb.Snapshot{
		Version:         snapshotVersion,
		Job:             m.job,
		Request:         m.request.proto(),
		Generation:      uint64(m.generation),
		FirstGeneration: uint64(m.firstGeneration),
		Numerics:        m.numerics,
		MixedFrom:       int64(m.mixedFrom),
		PatienceFrom:    int64(m.patienceFrom),
		Step:            int64(m.step),
		State:           m.state,
		StateDigest:     m.stateDigest[:],
		StateSize:       m.stateSize,
		HistoryDigest:   m.history[:],
		Seconds:         m.seconds,
		Finished:        m.finished,
		Cancelled:       m.cancelled,
	}

	for _, p := range m.members {
		s.Members = append(s.Members, &fsmpb.Member{Id: p.ID, Addr: p.Addr})
	}

	if m.best != nil {
		s.HasBest = true
		s.BestStep = int64(m.best.Step)
		s.BestState = m.best.State
		s.BestScore = m.best.Score
		s.BestLoss = m.best.Loss
		if b := m.best.Blob; b.Size > 0 {
			s.BestDigest = b.Digest[:]
			s.BestSize = b.Size
		}
	}

	if o := m.offer; o != nil {
		s.Offered = &fsmpb.StateOffered{
			Generation: uint64(o.Generation),
			Step:       int64(o.Step),
			Digest:     o.Digest[:],
			Size:       o.Size,
		}
	}

	if m.untuned != nil {
		s.Untuned = m.untuned.Proto()
	}

	for _, e := range m.evaluations {
		s.Evaluations = append(s.Evaluations, e.Proto())
	}

	for _, e := range m.epochs {
		s.Epochs = append(s.Epochs, &fsmpb.EpochStat{LossSum: e.LossSum, Tokens: e.Tokens})
	}

	for _, r := range m.recent {
		s.Recent = append(s.Recent, r.proto())
	}

	for _, id := range slices.Sorted(maps.Keys(m.replicas)) {
		s.Coordinators = append(s.Coordinators, &fsmpb.CoordinatorJoined{Id: id, WorkerAddr: m.replicas[id]})
	}

	for _, t := range m.tokens {
		e := &fsmpb.TokenCreated{Id: t.ID, Digest: t.Digest[:], Expires: t.Expires, Revoked: t.Revoked}
		s.Tokens = append(s.Tokens, e)
	}

	if m.failure != nil {
		s.Failed = &fsmpb.JobFailed{Step: int64(m.failure.Step), Error: m.failure.Reason}
	}

	for _, q := range m.queue {
		s.Queue = append(s.Queue, q.proto())
		if q.checkpoint != nil {
			data, err := q.checkpoint.Snapshot()
			if err != nil {
				return nil, fmt.Errorf("job %s: %w", q.ID, err)
			}
			s.Checkpoints = append(s.Checkpoints, data)
		}
	}

	for _, e := range m.ended {
		p, err := e.proto()
		if err != nil {
			return nil, fmt.Errorf("job %s: %w", e.ID, err)
		}
		s.Ended = append(s.Ended, p)
	}

	data, err := proto.MarshalOptions{Deterministic: true}.Marshal(s)
	if err != nil {
		return nil, err
	}
	return seal(data), nil
}

// Restore replaces the machine's state with a snapshot. If the snapshot is corrupt, inconsistent or
// of another version, it returns an error and changes nothing.
func (m *Machine) Restore(data []byte) error {
	s := new(fsmpb.Snapshot)
	if err := unseal(data, s); err != nil {
		return fmt.Errorf("snapshot of %d bytes: %w", len(data), err)
	}
	if s.Version != snapshotVersion {
		return fmt.Errorf("snapshot has version %d, this build reads %d", s.Version, snapshotVersion)
	}

	n := &Machine{
		job:             s.Job,
		generation:      ids.Generation(s.Generation),
		firstGeneration: ids.Generation(s.FirstGeneration),
		numerics:        s.Numerics,
		mixedFrom:       ids.Step(s.MixedFrom),
		patienceFrom:    int(s.PatienceFrom),
		step:            ids.Step(s.Step),
		state:           s.State,
		seconds:         s.Seconds,
		finished:        s.Finished,
		cancelled:       s.Cancelled,
	}
	if n.job != nil {
		d, err := checkState(s.State, s.StateDigest, s.StateSize)
		if err != nil {
			return fmt.Errorf("snapshot at step %d: %w", s.Step, err)
		}

		n.stateDigest = d
		n.stateSize = s.StateSize
		n.history, err = ids.DigestOf(s.HistoryDigest)
		if err != nil {
			return fmt.Errorf("snapshot at step %d: history %w", s.Step, err)
		}
		if s.Step < 0 || n.step > n.TotalSteps() {
			return fmt.Errorf("snapshot at step %d of a job of %d steps", s.Step, n.TotalSteps())
		}
	}

	for _, p := range s.Members {
		n.members = append(n.members, Member{ID: p.Id, Addr: p.Addr})
	}

	if s.HasBest {
		n.best = &Best{Step: ids.Step(s.BestStep), Score: s.BestScore, Loss: s.BestLoss, State: s.BestState}
		if s.BestSize != 0 {
			d, err := ids.DigestOf(s.BestDigest)
			if err == nil && s.BestSize < 0 {
				err = errors.New("want at least 1")
			}
			if err != nil {
				return fmt.Errorf("snapshot at step %d: best state, a blob of %d bytes: %w", s.Step, s.BestSize, err)
			}
			n.best.Blob = ids.Blob{Digest: d, Size: s.BestSize}
		}
	}

	if s.Offered != nil {
		if err := offerState(n, s.Offered); err != nil {
			return fmt.Errorf("snapshot at step %d: %w", s.Step, err)
		}
	}
	if s.Untuned != nil {
		n.untuned = new(evaluationOf(s.Untuned))
	}

	for _, e := range s.Evaluations {
		n.evaluations = append(n.evaluations, evaluationOf(e))
	}

	for _, e := range s.Epochs {
		n.epochs = append(n.epochs, EpochStat{LossSum: e.LossSum, Tokens: e.Tokens})
	}

	for _, r := range s.Recent[max(0, len(s.Recent)-recentSteps):] {
		addRecord(n, recordOf(r))
	}

	for _, c := range s.Coordinators {
		if err := joinCoordinator(n, c); err != nil {
			return fmt.Errorf("snapshot at step %d: %w", s.Step, err)
		}
	}

	for _, t := range s.Tokens {
		if err := createToken(n, t); err != nil {
			return fmt.Errorf("snapshot at step %d: %w", s.Step, err)
		}
	}

	if s.Failed != nil {
		if err := failJob(n, s.Failed); err != nil {
			return fmt.Errorf("snapshot at step %d: %w", s.Step, err)
		}
	}

	// failJob has archived the job, but the snapshot already lists it among the ended jobs.
	n.ended = nil
	n.request = queuedOf(s.Request)
	for _, q := range s.Queue {
		n.queue = append(n.queue, queuedOf(q))
	}

	for _, data := range s.Checkpoints {
		c := New()
		if err := c.Restore(data); err != nil {
			return fmt.Errorf("checkpoint of a queued job: %w", err)
		}
		i := slices.IndexFunc(n.queue, func(q Queued) bool { return q.ID == c.JobID() })
		if i < 0 || !c.Started() {
			return fmt.Errorf("snapshot has a checkpoint of job %q, which is not queued", c.JobID())
		}
		n.queue[i] = withCheckpoint(n.queue[i], *c)
	}

	for _, p := range s.Ended {
		e, err := endedOf(p)
		if err != nil {
			return fmt.Errorf("snapshot at step %d: %w", s.Step, err)
		}
		n.ended = append(n.ended, e)
	}

	*m = *n
	return nil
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

		BaselineSampleMetrics: e.BaselineSampleMetrics,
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

		BaselineSampleMetrics: e.BaselineSampleMetrics,
	}
}

func (r StepRecord) proto() *fsmpb.StepCommitted {
	return &fsmpb.StepCommitted{
		Generation:   uint64(r.Generation),
		Step:         int64(r.Step),
		BatchDigest:  r.BatchDigest[:],
		StateDigest:  r.StateDigest[:],
		LossSum:      r.LossSum,
		Tokens:       r.Tokens,
		LearningRate: r.LearningRate,
		GradNorm:     r.GradNorm,
		Seconds:      r.Seconds,
		Workers:      int32(r.Workers),
	}
}

func recordOf(e *fsmpb.StepCommitted) StepRecord {
	r := StepRecord{
		Generation:   ids.Generation(e.Generation),
		Step:         ids.Step(e.Step),
		LossSum:      e.LossSum,
		Tokens:       e.Tokens,
		LearningRate: e.LearningRate,
		GradNorm:     e.GradNorm,
		Seconds:      e.Seconds,
		Workers:      int(e.Workers),
	}

	copy(r.BatchDigest[:], e.BatchDigest)
	copy(r.StateDigest[:], e.StateDigest)
	return r
}
