package worker

import (
	"context"
	"encoding/binary"
	"errors"
	"maps"
	"slices"

	"github.com/dptune/dpt/allreduce"
	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/internal/checksum"
)

// evidence collects the checksums with which the leader verifies the sums of one step. A step whose
// plan does not ask for them has a nil *evidence.
type evidence struct {
	trace    *allreduce.Trace
	terms    map[int32]checksum.Sum // What each micro-batch adds, whether it is summed or audited.
	control  checksum.Sum           // What this worker adds in compareSums.
	diverged bool                   // compareSums has failed.
}

// newEvidence returns the evidence that a plan asks for, or nil.
func newEvidence(p *coordpb.Plan) *evidence {
	if len(p.ChecksumSeed) == 0 {
		return nil
	}

	var seed [32]byte
	copy(seed[:], p.ChecksumSeed)
	return &evidence{trace: allreduce.NewTrace(seed), terms: map[int32]checksum.Sum{}}
}

// tracing returns the trace for the step's all-reduces, or nil.
func (e *evidence) tracing() *allreduce.Trace {
	if e == nil {
		return nil
	}
	return e.trace
}

// addTerm records the values that a micro-batch contributes to the next all-reduce. tail, if it is
// not nil, holds the elements that follow them.
func (e *evidence) addTerm(microBatch int32, values []float32, tail *allreduce.Accumulator) {
	if e == nil {
		return
	}

	key := e.trace.Key()
	sum := allreduce.ChecksumOf(key, values)
	if tail != nil {
		sum = sum.Plus(tail.Checksum(key, len(values)))
	}
	e.terms[microBatch] = e.terms[microBatch].Plus(sum)
}

var errDiverged = errors.New("the workers have received different sums")

// compareSums returns errDiverged unless all members have received the same sums so far. Members
// whose sums differ would go on to different passes, and never report.
func (e *evidence) compareSums(
	ctx context.Context, group *allreduce.Group, step allreduce.Step, pass allreduce.Pass,
) error {
	// Each member puts 52 bits of its digest into its own element, which holds them exactly.
	digestBits := binary.LittleEndian.Uint64(e.trace.Digest[:]) >> (64 - 52)
	own := float64(digestBits) * 0x1p-32
	acc := allreduce.NewAccumulator(group.Size())
	if err := acc.AddFloat64(int(group.Rank()), own, allreduce.Limit(1)); err != nil {
		return err
	}

	e.control = e.control.Plus(acc.Checksum(e.trace.Key(), 0))
	if err := group.AllReduceTraced(ctx, step, pass, acc, e.trace); err != nil {
		return err
	}

	for rank := range group.Size() {
		if acc.Float64(rank) != own {
			e.diverged = true
			return &dataError{err: errDiverged}
		}
	}
	return nil
}

// report adds the evidence to a report, which already lists the contributions.
func (e *evidence) report(r *coordpb.Report) {
	if e == nil {
		return
	}

	for _, c := range r.Contributions {
		c.Checksum = e.terms[c.MicroBatch].Bytes()
	}

	r.Sums = &coordpb.Sums{
		Digest:   e.trace.Digest[:],
		Total:    e.trace.Total.Bytes(),
		Control:  e.control.Bytes(),
		Diverged: e.diverged,
	}
	for _, peer := range slices.Sorted(maps.Keys(e.trace.Flows)) {
		f := e.trace.Flows[peer]
		r.Sums.Flows = append(r.Sums.Flows, &coordpb.Flow{
			Peer:           int32(peer),
			ReduceSent:     f.ReduceSent.Bytes(),
			ReduceReceived: f.ReduceReceived.Bytes(),
			GatherSent:     f.GatherSent.Bytes(),
			GatherReceived: f.GatherReceived.Bytes(),
		})
	}
}
