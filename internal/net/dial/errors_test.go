package dial

import (
	"errors"
	"testing"

	"github.com/stretchr/testify/assert"
)

func TestRemedyBlamesAddressOnlyIfNoReplicaAnswers(t *testing.T) {
	refused := errors.New("connection refused")
	electing := errors.New("replica a " + NoLeader)
	stalled := &StalledError{Err: errors.New("timed out")}

	assert.Contains(t, RemedyFor(refused), "correct its address")
	assert.Contains(t, RemedyFor(refused, electing), "wait for the election")
	assert.Equal(t, StalledRemedy, RemedyFor(refused, stalled))
}
