package fsm

import (
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/dptune/dpt/coordinator/ids"
	"github.com/dptune/dpt/coordinator/internal/fsm/fsmpb"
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

// resultDigest identifies a step's loss and gradient norm.
func resultDigest(s *fsmpb.StepCommitted) ids.Digest {
	data := binary.LittleEndian.AppendUint64(nil, math.Float64bits(s.LossSum))
	return sha256.Sum256(binary.LittleEndian.AppendUint64(data, math.Float64bits(s.GradNorm)))
}

// Snapshot deterministically encodes the whole machine.
func (m *Machine) Snapshot() ([]byte, error) {
	snapshot := &fsmpb.Snapshot{
		Version:         snapshotVersion,
		Job:             m.job,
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
		Initial:         encodeKept(m.initial),
		Previous:        encodeKept(m.previous),
		ExtendedFrom:    m.extendedFrom,
		Events:          EncodeEvents(m.events),
	}

	for _, p := range m.members {
		snapshot.Members = append(snapshot.Members, &fsmpb.Member{Id: p.ID, Addr: p.Addr})
	}

	if m.best != nil {
		snapshot.HasBest = true
		snapshot.BestStep = int64(m.best.Step)
		snapshot.BestState = m.best.State
		snapshot.BestScore = m.best.Score
		snapshot.BestLoss = m.best.Loss
		if b := m.best.Blob; b.Size > 0 {
			snapshot.BestDigest = b.Digest[:]
			snapshot.BestSize = b.Size
		}
	}

	if o := m.offer; o != nil {
		snapshot.Offered = &fsmpb.StateOffered{
			Generation: uint64(o.Generation),
			Step:       int64(o.Step),
			Digest:     o.Digest[:],
			Size:       o.Size,
		}
	}

	if m.untuned != nil {
		snapshot.Untuned = m.untuned.Proto()
	}

	for _, e := range m.evaluations {
		snapshot.Evaluations = append(snapshot.Evaluations, e.Proto())
	}

	for _, e := range m.epochs {
		snapshot.Epochs = append(snapshot.Epochs, &fsmpb.EpochStat{LossSum: e.LossSum, Tokens: e.Tokens})
	}

	for _, r := range m.recent {
		snapshot.Recent = append(snapshot.Recent, r.proto())
	}

	for _, id := range slices.Sorted(maps.Keys(m.replicas)) {
		joined := &fsmpb.CoordinatorJoined{Id: id, WorkerAddr: m.replicas[id]}
		snapshot.Coordinators = append(snapshot.Coordinators, joined)
	}

	for _, t := range m.tokens {
		e := &fsmpb.TokenCreated{
			Id: t.ID, Digest: t.Digest[:], Expires: t.Expires, Revoked: t.Revoked, User: t.User, Pin: t.Pin,
		}
		snapshot.Tokens = append(snapshot.Tokens, e)
	}

	if m.failure != nil {
		snapshot.Failed = &fsmpb.JobFailed{Step: int64(m.failure.Step), Error: m.failure.Reason}
	}

	data, err := proto.MarshalOptions{Deterministic: true}.Marshal(snapshot)
	if err != nil {
		return nil, err
	}
	return seal(data), nil
}

// Restore replaces the machine's state with a snapshot. If the snapshot is corrupt, inconsistent or
// of another version, it returns an error and changes nothing.
func (m *Machine) Restore(data []byte) error {
	snapshot := new(fsmpb.Snapshot)
	if err := unseal(data, snapshot); err != nil {
		return fmt.Errorf("snapshot of %d bytes: %w", len(data), err)
	}
	if snapshot.Version != snapshotVersion {
		return fmt.Errorf("snapshot has version %d, this build reads %d", snapshot.Version, snapshotVersion)
	}

	restored := &Machine{
		job:             snapshot.Job,
		generation:      ids.Generation(snapshot.Generation),
		firstGeneration: ids.Generation(snapshot.FirstGeneration),
		numerics:        snapshot.Numerics,
		mixedFrom:       ids.Step(snapshot.MixedFrom),
		patienceFrom:    int(snapshot.PatienceFrom),
		step:            ids.Step(snapshot.Step),
		state:           snapshot.State,
		seconds:         snapshot.Seconds,
		finished:        snapshot.Finished,
		extendedFrom:    snapshot.ExtendedFrom,
	}
	if restored.job != nil {
		d, err := checkState(snapshot.State, snapshot.StateDigest, snapshot.StateSize)
		if err != nil {
			return fmt.Errorf("snapshot at step %d: %w", snapshot.Step, err)
		}

		restored.stateDigest = d
		restored.stateSize = snapshot.StateSize
		restored.history, err = ids.DigestOf(snapshot.HistoryDigest)
		if err != nil {
			return fmt.Errorf("snapshot at step %d: history %w", snapshot.Step, err)
		}
		if snapshot.Step < 0 || restored.step > restored.TotalSteps() {
			return fmt.Errorf("snapshot at step %d of a job of %d steps", snapshot.Step, restored.TotalSteps())
		}
	}

	for _, p := range snapshot.Members {
		restored.members = append(restored.members, Member{ID: p.Id, Addr: p.Addr})
	}

	if snapshot.HasBest {
		restored.best = &Best{
			Step:  ids.Step(snapshot.BestStep),
			Score: snapshot.BestScore,
			Loss:  snapshot.BestLoss,
			State: snapshot.BestState,
		}
		if snapshot.BestSize != 0 {
			d, err := ids.DigestOf(snapshot.BestDigest)
			if err == nil && snapshot.BestSize < 0 {
				err = errors.New("want at least 1")
			}
			if err != nil {
				return fmt.Errorf("snapshot at step %d: best state, a blob of %d bytes: %w",
					snapshot.Step, snapshot.BestSize, err)
			}
			restored.best.Blob = ids.Blob{Digest: d, Size: snapshot.BestSize}
		}
	}

	var errInitial, errPrevious error
	restored.initial, errInitial = decodeKept(snapshot.Initial)
	restored.previous, errPrevious = decodeKept(snapshot.Previous)
	if err := errors.Join(errInitial, errPrevious); err != nil {
		return fmt.Errorf("snapshot at step %d: %w", snapshot.Step, err)
	}

	if snapshot.Offered != nil {
		if err := offerState(restored, snapshot.Offered); err != nil {
			return fmt.Errorf("snapshot at step %d: %w", snapshot.Step, err)
		}
	}
	if snapshot.Untuned != nil {
		restored.untuned = new(evaluationOf(snapshot.Untuned))
	}

	for _, e := range snapshot.Evaluations {
		restored.evaluations = append(restored.evaluations, evaluationOf(e))
	}

	for _, e := range snapshot.Epochs {
		restored.epochs = append(restored.epochs, EpochStat{LossSum: e.LossSum, Tokens: e.Tokens})
	}

	excess := max(0, len(snapshot.Recent)-recentSteps)
	for _, r := range snapshot.Recent[excess:] {
		addRecord(restored, RecordOf(r))
	}

	for _, c := range snapshot.Coordinators {
		if err := joinCoordinator(restored, c); err != nil {
			return fmt.Errorf("snapshot at step %d: %w", snapshot.Step, err)
		}
	}

	for _, t := range snapshot.Tokens {
		if err := createToken(restored, t); err != nil {
			return fmt.Errorf("snapshot at step %d: %w", snapshot.Step, err)
		}
	}

	if snapshot.Failed != nil {
		if err := failJob(restored, snapshot.Failed); err != nil {
			return fmt.Errorf("snapshot at step %d: %w", snapshot.Step, err)
		}
	}

	addEvents(restored, snapshot.Events)
	*m = *restored
	return nil
}

// encodeKept encodes a state without its score. It returns nil for nil.
func encodeKept(b *Best) *fsmpb.KeptState {
	if b == nil {
		return nil
	}
	return &fsmpb.KeptState{Step: int64(b.Step), State: b.State, Digest: b.Blob.Digest[:], Size: b.Blob.Size}
}

// decodeKept is the inverse of encodeKept.
func decodeKept(k *fsmpb.KeptState) (*Best, error) {
	if k == nil {
		return nil, nil
	}
	d, err := ids.DigestOf(k.Digest)
	if err == nil && k.Size < 0 {
		err = errors.New("want at least 1")
	}
	if err != nil {
		return nil, fmt.Errorf("state of step %d, a blob of %d bytes: %w", k.Step, k.Size, err)
	}
	return &Best{Step: ids.Step(k.Step), State: k.State, Blob: ids.Blob{Digest: d, Size: k.Size}}, nil
}
