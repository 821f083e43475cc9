package dashboard

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/dptune/dpt/coordinator/client"
	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/internal/clock"
)

const (
	// updateInterval is the minimum time between chart updates.
	updateInterval = 500 * time.Millisecond
	// refreshInterval is the refresh period of the list of runs and the worker timeline.
	refreshInterval = 2 * time.Second
	// retryInterval is the delay before reconnecting to the leader.
	retryInterval = 250 * time.Millisecond
)

// message is the payload of a server-sent event. Omitted fields are unchanged.
type message struct {
	// Job is the id of the job shown. The page clears its charts when the id changes, and at the
	// first message of a connection.
	Job         string            `json:"job"`
	Run         string            `json:"run"` // Run is the job's name in a directory.
	First       bool              `json:"first,omitempty"`
	Steps       *columns          `json:"steps,omitempty"`       // Steps holds only new steps.
	Evaluations []evaluation      `json:"evaluations,omitempty"` // Evaluations is the complete list.
	Marks       []chartMark       `json:"marks"`                 // Marks, ScoreName and Baselines are in every message.
	ScoreName   string            `json:"scoreName"`
	Baselines   []baseline        `json:"baselines"`
	Other       *comparison       `json:"other,omitempty"`
	Parts       map[string]string `json:"parts,omitempty"` // Parts maps element IDs to HTML.
}

// chartMark is a vertical line on the charts.
type chartMark struct {
	Step  int64  `json:"step"`
	Label string `json:"label"`
}

// baseline is a horizontal line on the score chart.
type baseline struct {
	Name   string  `json:"name"`
	Metric string  `json:"metric"`
	Value  float64 `json:"value"`
}

// comparison is the history of the job that is overlaid on the charts.
type comparison struct {
	Steps       *columns     `json:"steps"`
	Evaluations []evaluation `json:"evaluations"`
	ScoreName   string       `json:"scoreName"`
}

// columns holds steps in the columnar layout that uPlot expects.
type columns struct {
	Step   []int64   `json:"step"`
	Loss   []float64 `json:"loss"`
	LR     []float64 `json:"lr"`
	Norm   []float64 `json:"norm"`
	Tokens []float64 `json:"tokens"` // Tokens is in tokens per second.
}

func columnsOf(steps []*coordpb.JobStep) *columns {
	c := &columns{Step: []int64{}} // Encode an empty list as [] rather than null.
	for _, s := range steps {
		c.Step = append(c.Step, s.Step)
		c.Loss = append(c.Loss, s.Loss)
		c.LR = append(c.LR, s.LearningRate)
		c.Norm = append(c.Norm, s.GradNorm)
		c.Tokens = append(c.Tokens, s.TokensPerSecond)
	}
	return c
}

// evaluation is a point on the evaluation charts.
type evaluation struct {
	Step  int64   `json:"step"`
	Split string  `json:"split"`
	Loss  float64 `json:"loss"`
	Score float64 `json:"score"`
	Best  bool    `json:"best"`

	Metrics map[string]float64 `json:"metrics,omitempty"` // Metrics is set if there are several.
}

// encode marshals values that came from JSON and therefore cannot be NaN or infinite.
func encode(v any) []byte {
	text, err := json.Marshal(v)
	if err != nil {
		panic(fmt.Sprintf("dashboard: marshal an update: %v", err))
	}
	return text
}

// serveEvents streams job updates until the browser disconnects.
func (d *Dashboard) serveEvents(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Content-Type", "text/event-stream")
	ctx, cancel := context.WithCancel(r.Context())
	updates := make(chan update)
	ended := make(chan struct{})
	defer func() { <-ended }()
	defer cancel()
	v := d.newView(r)
	go func() {
		defer close(ended)
		d.follow(ctx, v.Selected, updates)
	}()

	s := sender{view: v, w: w, flush: http.NewResponseController(w)}
	refresh := time.NewTicker(refreshInterval)
	defer refresh.Stop()

	d.refresh(ctx, v)
	silent := false // This is set if a whole period has passed without an update.
	for {
		var u update
		select {
		case u = <-updates:
			silent = false
		case <-refresh.C:
			if silent {
				d.probe(ctx, v)
			}
			silent = true
			d.refresh(ctx, v)
		case <-ctx.Done():
			return
		}

		if u.err != nil {
			v.interrupt(u.err)
		}
		if u.delta != nil {
			v.Outage = ""
			v.isUnknown = false
			v.add(u.delta)
		}

		if err := s.send(u.delta); err != nil {
			return
		}
	}
}

// errSilent is the outage of a leader that is paused or cut off. Its stream reports that only when the
// connection's keepalive expires.
var errSilent = status.Error(codes.Unavailable, "it does not respond")

// probe tells a leader that has nothing to report from one that does not respond.
func (d *Dashboard) probe(ctx context.Context, v *view) {
	jobs := d.jobs.Load()
	if jobs == nil || v.Job == nil || v.Over() {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, refreshInterval)
	defer cancel()

	s, err := (*jobs).Status(ctx, &coordpb.GetStatus{})
	switch {
	case err != nil && ctx.Err() != nil && v.Outage == "":
		v.interrupt(errSilent)
	case err == nil && v.Outage == explain(errSilent):
		v.Outage = ""
		v.Cluster = s.Cluster
	}
}

// refresh reloads the lists of runs and replicas, keeping the previous data on errors.
func (d *Dashboard) refresh(ctx context.Context, v *view) {
	ctx, cancel := context.WithTimeout(ctx, refreshInterval)
	defer cancel()

	v.now = time.Now()
	_ = d.addRuns(ctx, v)
	d.addReplicas(ctx, v)
}

// update carries either a job update or the error that interrupted the stream.
type update struct {
	delta *coordpb.JobUpdate
	err   error
}

// follow watches a job across leader changes and restarts, until ctx is done.
func (d *Dashboard) follow(ctx context.Context, wanted string, to chan<- update) {
	send := func(u update) {
		select {
		case to <- u:
		case <-ctx.Done():
		}
	}

	w := client.Watcher{
		Request: coordpb.WatchJob{Points: maxPoints, IntervalMs: int32(updateInterval.Milliseconds())},
		OnUpdate: func(u *coordpb.JobUpdate) {
			if proto.Size(u) > 0 {
				send(update{delta: u})
			}
		},
	}

	for ctx.Err() == nil {
		jobs, err := d.client(wanted)
		if err == nil {
			err = w.Watch(ctx, jobs)
		}
		if err != nil {
			send(update{err: err})
		}

		delay := retryInterval
		if status.Code(err) == codes.NotFound { // The run may still be started.
			delay = refreshInterval
		}
		_ = clock.Sleep(ctx, delay)
	}
}

// sender sends a view's changes to a browser.
type sender struct {
	view  *view
	w     io.Writer
	flush *http.ResponseController
	best  *coordpb.JobEvaluation // best is the one that the browser's chart marks.
	sent  map[string]string      // sent holds the fragments that the browser has.
}

// send writes the changes or, if there are none, a keepalive, by which both ends detect a dead connection.
func (s *sender) send(delta *coordpb.JobUpdate) error {
	update := message{Job: s.view.Job.GetId(), First: s.sent == nil, Parts: map[string]string{}}
	update.Run = s.view.Job.GetName()
	update.Marks = s.view.marks()
	update.ScoreName = s.view.ScoreName()
	update.Baselines = s.view.baselines()
	if len(delta.GetSteps()) > 0 {
		update.Steps = columnsOf(delta.Steps)
	}
	best := s.view.Job.GetBest()
	if len(delta.GetEvaluations()) > 0 || !proto.Equal(best, s.best) {
		update.Evaluations = pointsOf(s.view.Evaluations, best)
		s.best = best
	}

	if o := s.view.Other; o != nil && !s.view.otherSent {
		update.Other = &comparison{columnsOf(s.view.otherSteps), pointsOf(o.Evaluations, o.Best), scoreName(o)}
		s.view.otherSent = true
	}

	for _, name := range parts {
		var text bytes.Buffer
		if err := page.ExecuteTemplate(&text, name, s.view); err != nil {
			return err
		}
		if html := text.String(); html != s.sent[name] {
			update.Parts[name] = html
		}
	}

	if s.sent == nil {
		s.sent = map[string]string{}
	}

	maps.Copy(s.sent, update.Parts)

	line := "event:keepalive\ndata\n\n"
	if update.Steps != nil || update.Evaluations != nil || update.Other != nil || len(update.Parts) > 0 {
		line = fmt.Sprintf("data: %s\n\n", encode(update))
	}

	_ = s.flush.SetWriteDeadline(time.Now().Add(requestTimeout))
	if _, err := io.WriteString(s.w, line); err != nil {
		return err
	}
	return s.flush.Flush()
}
