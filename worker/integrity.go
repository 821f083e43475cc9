package worker

import (
	"errors"

	"github.com/dptune/dpt/coordinator/ids"
)

// The leader detects a corrupt state by comparing the workers' digests after a step. That does not cover what a
// worker computes from its state and keeps: the outputs of an evaluation, and the features of an interrupted fit.
// The worker itself therefore checks the state from which they came.

// errCorruptState ends a generation, so that the next one restores the state.
var errCorruptState = suspectError{errors.New("the trainer state has changed in this worker's memory")}

// verifyState reports whether the state still has its digest. If not, it discards all that was derived from it.
func (t *trainer) verifyState() bool {
	if want := t.stateDigest(); want != (ids.Digest{}) && t.state.Digest() == want {
		return true
	}
	t.digest = ids.Digest{}
	t.features = nil
	return false
}
