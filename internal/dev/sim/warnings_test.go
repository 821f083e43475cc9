package sim

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/internal/testutil"
	"github.com/dptune/dpt/model"
)

// warningsIn returns the warnings and errors of a trace as the kind of process and the first words of
// the message, which end at its first attribute.
func warningsIn(trace []string) (warnings []string) {
	for _, line := range trace {
		words := strings.Fields(line)
		if len(words) < 4 || words[2] != "WARN" && words[2] != "ERROR" {
			continue
		}

		message := words[3:]
		if end := slices.IndexFunc(message, func(word string) bool { return strings.Contains(word, "=") }); end >= 0 {
			message = message[:end]
		}
		kind := map[byte]string{'c': "replica", 'w': "worker"}[words[1][0]]
		warnings = append(warnings, kind+": "+strings.Join(message, " "))
	}
	return warnings
}

// A worker, a follower and the leader are killed in turn, and only the follower returns in time. Each
// loss is reported once, and nothing else is.
func TestRoutineFailuresRaiseNoFalseAlarm(t *testing.T) {
	testutil.Extended(t)
	const replicaLost = "replica: replica lost; restart or replace it, because the job stops without a majority"
	losses := []string{
		"replica: worker left",
		replicaLost,
		"replica: the leader was lost; this replica takes over",
		"worker: lost the coordinator; reconnecting",
		"worker: lost the coordinator; reconnecting",
		replicaLost,
	}

	for kind, want := range map[Kind][]string{
		Crash:     losses,
		PowerLoss: append([]string{"replica: straggler suspended"}, losses...), // Its silence comes first.
	} {
		for name, large := range map[string]bool{"inline": false, "blobs": true} {
			t.Run(string(kind)+", "+name, func(t *testing.T) {
				plan := Plan{Replicas: 3, Workers: 3, CommitEvery: 1, CommitWindow: 1, Large: large}
				plan.Faults = []Fault{
					{At: 6 * time.Second, For: time.Hour, Kind: kind, Host: "w3"},
					{At: 16 * time.Second, For: 10 * time.Second, Kind: kind, Host: Follower},
					{At: 40 * time.Second, For: time.Hour, Kind: kind, Host: Leader},
				}
				report := runPlan(t, plan, Options{
					Log:         true,
					Coordinator: useDefaultTimeouts,
					Settings:    site{batch: 3, steps: 40}.applySettings,
					ComputeTime: func(string, []model.Pair) time.Duration { return time.Second },
				})

				trace := strings.Join(report.Trace, "\n")
				require.Empty(t, report.Violations, trace)
				assert.ElementsMatch(t, want, warningsIn(report.Trace))
				assert.Equal(t, 1, strings.Count(trace, "training resumed"))
			})
		}
	}
}
