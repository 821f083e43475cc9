package main

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"hash/fnv"
	"io"
	"log/slog"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/internal/dial"
)

// exportTraces sends each committed step to a collector, until ctx ends. A collector must be there
// at first; later it may be away for a while.
func exportTraces(
	ctx context.Context, p *patience, q question[*coordpb.StepTraces], collector string, logger *slog.Logger,
) error {
	client := dial.Web()
	lost := false // the collector has answered before, and does not now
	for last := (*coordpb.StepTrace)(nil); ; {
		list, err := askUntilAvailable(ctx, p, q)
		if ctx.Err() != nil {
			return nil
		} else if err != nil {
			return err
		}
		if due := newTraces(list.Steps, last); len(due) > 0 {
			err := sendTraces(ctx, client, collector, due)
			switch {
			case ctx.Err() != nil:
				return nil
			case err == nil:
				last, lost = due[len(due)-1], false
			case last == nil:
				return err
			case !lost:
				lost = true
				logger.Warn("the collector takes no traces; trying again until it does (Ctrl-C ends that)",
					"reason", err)
			}
		}
		select {
		case <-time.After(watchPause):
		case <-ctx.Done():
			return nil
		}
	}
}

// newTraces are the committed steps after the last one that was sent. A new leader knows only steps
// that are new.
func newTraces(steps []*coordpb.StepTrace, last *coordpb.StepTrace) []*coordpb.StepTrace {
	known := slices.IndexFunc(steps, func(s *coordpb.StepTrace) bool {
		return s.Job == last.GetJob() && s.Step == last.GetStep()
	})
	due := steps[known+1:]
	if open := slices.IndexFunc(due, func(s *coordpb.StepTrace) bool { return s.Committed == 0 }); open >= 0 {
		due = due[:open]
	}
	return due
}

func sendTraces(ctx context.Context, client *http.Client, collector string, steps []*coordpb.StepTrace) error {
	body, err := json.Marshal(otlp(steps))
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	at := strings.TrimRight(collector, "/") + "/v1/traces"
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, at, bytes.NewReader(body))
	if err != nil {
		return err
	}
	req.Header.Set("Content-Type", "application/json")
	resp, err := client.Do(req)
	if err != nil {
		return fmt.Errorf("--otlp: %w", err)
	}
	defer resp.Body.Close()
	if resp.StatusCode >= 300 {
		text, _ := io.ReadAll(io.LimitReader(resp.Body, 200))
		return fmt.Errorf("--otlp: %s answers %s (%s), want a collector that takes OTLP over HTTP",
			at, resp.Status, bytes.TrimSpace(text))
	}
	return nil
}

func hashOf(text string) uint64 {
	h := fnv.New64a()
	_, _ = io.WriteString(h, text) // never fails
	return h.Sum64()
}

// object is an object of JSON.
type object map[string]any

// otlp are steps as OTLP's JSON has them (opentelemetry-proto, trace/v1): a trace for each step.
func otlp(steps []*coordpb.StepTrace) object {
	attributes := func(pairs ...any) (list []object) {
		for i := 0; i < len(pairs); i += 2 {
			value := object{"stringValue": fmt.Sprint(pairs[i+1])}
			if n, ok := pairs[i+1].(int64); ok {
				value = object{"intValue": strconv.FormatInt(n, 10)}
			}
			list = append(list, object{"key": pairs[i], "value": value})
		}
		return list
	}
	byWorker := map[string][]object{}
	var workers []string
	add := func(worker string, s object) {
		if byWorker[worker] == nil {
			workers = append(workers, worker)
		}
		byWorker[worker] = append(byWorker[worker], s)
	}
	for _, step := range steps {
		// Ids are any that are unique; these follow from the job and the step.
		trace := fmt.Sprintf("%016x%016x", hashOf(step.Job), uint64(step.Step))
		root := fmt.Sprintf("%016x", uint64(step.Step)<<16|1)
		start := step.Completed
		for i, s := range spansOf(step) {
			start = min(start, s.start)
			add(s.worker, object{
				"traceId":           trace,
				"spanId":            fmt.Sprintf("%016x", uint64(step.Step)<<16|uint64(i+2)),
				"parentSpanId":      root,
				"name":              s.name,
				"kind":              1,
				"startTimeUnixNano": strconv.FormatInt(s.start, 10),
				"endTimeUnixNano":   strconv.FormatInt(s.end, 10),
				"attributes":        attributes("dpt.step", step.Step, "host.name", s.host, "dpt.rows", s.rows),
			})
		}
		add("", object{
			"traceId":           trace,
			"spanId":            root,
			"name":              "step",
			"kind":              1,
			"startTimeUnixNano": strconv.FormatInt(start, 10),
			"endTimeUnixNano":   strconv.FormatInt(max(step.Completed, step.Committed), 10),
			"attributes": attributes(
				"dpt.step", step.Step, "dpt.job", step.Job, "dpt.generation", int64(step.Generation)),
		})
	}
	var resources []object
	for _, worker := range workers {
		service := "dpt-worker"
		if worker == "" {
			service = "dpt-coord"
		}
		resources = append(resources, object{
			"resource":   object{"attributes": attributes("service.name", service, "service.instance.id", worker)},
			"scopeSpans": []object{{"scope": object{"name": "dpt"}, "spans": byWorker[worker]}},
		})
	}
	return object{"resourceSpans": resources}
}
