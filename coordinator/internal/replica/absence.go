package replica

import (
	"log/slog"
	"time"
)

// absenceGrace is how long a replica must be silent to count as lost. A quick restart needs no
// attention.
const absenceGrace = 5 * time.Second

// absences logs once when a replica is lost, and once when it returns. raft's own messages repeat
// at every heartbeat, so they are logged only at debug level. It maps the IDs of lost replicas to
// the start of their silence.
type absences map[string]time.Time

// update takes the leader's current view of the members.
func (a absences) update(members []Member, now time.Time, logger *slog.Logger) {
	for _, m := range members {
		since, wasLost := a[m.ID]
		switch {
		case wasLost && m.Silent == 0:
			delete(a, m.ID)
			logger.Info("replica returned", "id", m.ID, "after", now.Sub(since).Round(time.Second))
		case !wasLost && m.IsLost():
			a[m.ID] = now.Add(-m.Silent)
			message := "replica lost; restart or replace it, because the job stops without a majority"
			if !m.Voter {
				message = "learner does not respond; start it, or remove it"
			}
			logger.Warn(message, "id", m.ID, "address", m.Addr)
		}
	}
}
