// Package trace converts step timings to the Chrome trace event format.
package trace

import (
	"encoding/json"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/dptune/dpt/coordinator/coordpb"
)

// span is a timed phase of a step.
type span struct {
	name       string
	worker     string // worker is empty for the coordinator.
	host       string
	start, end int64 // Times are in Unix nanoseconds.
	rows       int64
}

// spansOf returns a step's phases. Durations are clamped to zero in case the clock went backward.
func spansOf(s *coordpb.StepTrace) (list []span) {
	for _, w := range s.Workers {
		list = append(list,
			span{name: "gradient", worker: w.Id, host: w.Host, start: w.Began, end: w.Computed, rows: w.Rows},
			span{name: "all-reduce and update", worker: w.Id, host: w.Host, start: w.Computed, end: w.Reported})
	}
	if s.Committed > 0 {
		list = append(list, span{name: "commit", start: s.Completed, end: s.Committed})
	}
	for i := range list {
		list[i].end = max(list[i].start, list[i].end)
	}
	return list
}

// traceEvent is an event of Chrome's trace event format; its times are in microseconds.
type traceEvent struct {
	Name     string         `json:"name"`
	Phase    string         `json:"ph"` // Phase is X for a span and M for metadata.
	Time     float64        `json:"ts"`
	Duration float64        `json:"dur"`
	PID      int            `json:"pid"`
	TID      int            `json:"tid"`
	Args     map[string]any `json:"args,omitempty"`
}

// traceRow is a row of a trace. Spans of one row must not overlap: viewers would drop some.
type traceRow struct {
	worker string
	ends   int64
}

// Marshal encodes steps with one track for the coordinator and each worker, plus extra tracks for
// overlapping spans. Timestamps are relative to the first span to preserve floating-point
// precision.
func Marshal(steps []*coordpb.StepTrace) ([]byte, error) {
	const process = 1 // Viewers hide process 0 and thread 0.
	events := []traceEvent{{Name: "process_name", Phase: "M", PID: process, Args: map[string]any{"name": "dpt"}}}
	var rows []traceRow
	addRow := func(worker, name string) {
		rows = append(rows, traceRow{worker: worker})
		// Rows of one worker stay together.
		place := slices.IndexFunc(rows, func(r traceRow) bool { return r.worker == worker })
		describe := func(key string, value any) {
			events = append(events, traceEvent{
				Name: "thread_" + key, Phase: "M", PID: process, TID: len(rows), Args: map[string]any{key: value},
			})
		}
		describe("name", name)
		describe("sort_index", place)
	}
	addRow("", "coordinator")
	began := int64(math.MaxInt64)
	for _, step := range steps {
		for _, s := range spansOf(step) {
			began = min(began, s.start)
		}
	}
	for _, step := range steps {
		for _, s := range spansOf(step) {
			at := slices.IndexFunc(rows, func(r traceRow) bool { return r.worker == s.worker && r.ends <= s.start })
			if at < 0 {
				at = len(rows)
				name := "coordinator"
				if s.worker != "" {
					name = fmt.Sprintf("%s on %s", s.worker, s.host)
				}
				addRow(s.worker, name)
			}
			rows[at].ends = s.end
			args := map[string]any{"step": step.Step, "generation": step.Generation}
			if s.rows > 0 {
				args["rows"] = s.rows
			}
			events = append(events, traceEvent{
				Name: s.name, Phase: "X", Time: float64(s.start-began) / 1e3, Duration: float64(s.end-s.start) / 1e3,
				PID: process, TID: at + 1, Args: args,
			})
		}
	}
	return json.Marshal(map[string]any{
		"traceEvents":     events,
		"displayTimeUnit": "ms",
		"otherData":       map[string]any{"began": time.Unix(0, began).UTC().Format(time.RFC3339Nano)},
	})
}
