package worker

import (
	"errors"
	"log/slog"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/coordinator/coordpb"
)

func TestOnlyMembersClaimThatAMicroBatchFails(t *testing.T) {
	report := func(spare bool) *coordpb.Failure {
		var sent []*coordpb.WorkerMessage
		cfg := Config{Logger: slog.New(slog.DiscardHandler), Send: func(m *coordpb.WorkerMessage) bool {
			sent = append(sent, m)
			return false
		}}
		s := &session{
			worker:  &worker{Config: cfg},
			sending: make(chan struct{}, 1),
			abort:   func(err error) { assert.NoError(t, err, "the session has ended") },
		}

		g := newGeneration(s, new(trainer), &coordpb.StartGeneration{Spare: spare})
		g.reportFailure(&dataError{err: errors.New("not finite")})
		require.Len(t, sent, 1)
		return sent[0].GetFailure()
	}

	assert.True(t, report(false).Fatal, "a member")
	assert.False(t, report(true).Fatal, "a spare")
}
