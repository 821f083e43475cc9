package replica

import (
	"log/slog"
	"time"
)

// absenceGrace is how long the leader must find a replica silent before it reports the loss. A new
// leader has not heard from any replica yet, and a quick restart needs no attention.
const absenceGrace = 5 * time.Second

// absences logs once when a replica is lost, and once when it returns. raft's own messages repeat
// at every heartbeat, so they are logged only at debug level. The keys are the replicas' IDs.
type absences map[string]absence

type absence struct {
	since    time.Time
	reported bool
}

// update takes the leader's current view of the members.
func (a absences) update(members []Member, now time.Time, logger *slog.Logger) {
	for _, m := range members {
		known, wasAbsent := a[m.ID]
		switch {
		case m.Silent == 0:
			delete(a, m.ID)
			if known.reported {
				logger.Info("replica returned", "id", m.ID, "after", now.Sub(known.since).Round(time.Second))
			}
		case !wasAbsent:
			a[m.ID] = absence{since: now}
		case !known.reported && now.Sub(known.since) >= absenceGrace:
			a[m.ID] = absence{since: known.since, reported: true}
			logger.Warn("replica lost; restart or replace it, because the job stops without a majority",
				"id", m.ID, "address", m.Addr)
		}
	}
}
