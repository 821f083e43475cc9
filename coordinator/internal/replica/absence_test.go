package replica

import (
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
)

func TestAbsenceIsLoggedOnce(t *testing.T) {
	absent := absences{}
	var now time.Time
	review := func(silent time.Duration) string {
		var log strings.Builder
		now = now.Add(absenceGrace)
		members := []Member{{ID: "a", Voter: true}, {ID: "b", Voter: true, Silent: silent}}
		absent.update(members, now, slog.New(slog.NewTextHandler(&log, nil)))
		return log.String()
	}

	assert.Empty(t, review(time.Second), "the replica may be restarting")
	assert.Empty(t, review(0), "no loss was reported")

	for range 2 {
		assert.Regexp(t, "WARN.*replica lost.* id=b", review(absenceGrace))
		assert.Empty(t, review(2*absenceGrace))
		assert.Regexp(t, "replica returned.* id=b after=15s", review(0))
		assert.Empty(t, review(0))
	}
}
