package job

import (
	"github.com/dptune/dpt/model/optim"
)

// InlineState is the size limit, in bytes, of a trainer state stored in a log entry or message.
// Larger states are stored as blobs.
const InlineState = 16 << 20

const (
	// statePerStep limits the average bytes per step that a job without an input prompt logs.
	// Larger states are committed less often.
	statePerStep = 2 << 20
	// blobPerStep is the corresponding limit for blobs, which every replica must write and which
	// pause the worker that uploads them.
	blobPerStep = 8 << 20
)

// StateSize is the size of the job's encoded trainer state in bytes.
func (s Spec) StateSize() int { return optim.StateSize(s.Parameters, s.MuonParameters) }

// NeedsBlobs reports whether the trainer state exceeds inline bytes.
func (s Spec) NeedsBlobs(inline int) bool { return s.StateSize() > inline }

// CommitInterval returns the number of steps between commits: every, increased if necessary to
// limit the bytes written per step. inline is as for NeedsBlobs.
func (s Spec) CommitInterval(every int64, inline int) int64 {
	state := int64(s.StateSize())
	perStep := int64(statePerStep)
	switch {
	case s.NeedsBlobs(inline):
		perStep = blobPerStep
	case s.VirtualTokens() > 0:
		return every
	}
	return max(every, (state+perStep-1)/perStep)
}
