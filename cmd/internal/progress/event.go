package progress

import (
	"fmt"
	"strings"

	"github.com/dptune/dpt/coordinator/coordpb"
)

// Event says what has happened to a worker or a generation.
func Event(e *coordpb.ClusterEvent) string {
	worker := "worker " + e.Worker
	if e.Host != "" && !strings.HasPrefix(e.Worker, e.Host) {
		worker += " on " + e.Host
	}
	text := worker + " " + e.Kind
	switch e.Kind {
	case "started":
		text = fmt.Sprintf("generation %d started with %s", e.Generation, Count(e.Workers, "worker"))
	case "ended":
		text = fmt.Sprintf("generation %d ended", e.Generation)
	case "refused", "evicted":
		text = worker + " was " + e.Kind
	case "disputed":
		text = worker + " and another one have computed different results"
	case "suspended":
		text = worker + " is a straggler and stands down"
	case "resumed":
		text = worker + " is back"
	}
	if e.Reason != "" {
		text += ": " + e.Reason
	}
	return text
}
