package dashboard

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/dptune/dpt/coordinator/client"
	"github.com/dptune/dpt/coordinator/coordpb"
)

const (
	// updateInterval is the least time between two updates of the charts.
	updateInterval = 500 * time.Millisecond
	// refreshInterval is the time between two looks at the jobs, and between two moves of lanes.
	refreshInterval = 2 * time.Second
	// retryInterval is the pause before the next search for a leader.
	retryInterval = 250 * time.Millisecond
)

// message is what the page's script gets with each server-sent event. A field that is absent has
// not changed.
type message struct {
	// Job is the id of the job shown. The page clears its charts when the id changes, and at the
	// first message of a connection.
	Job         string            `json:"job"`
	First       bool              `json:"first,omitempty"`
	Steps       *columns          `json:"steps,omitempty"`       // new ones, to append
	Evaluations []evaluation      `json:"evaluations,omitempty"` // all of them
	Other       *other            `json:"other,omitempty"`       // the whole job to compare with
	Parts       map[string]string `json:"parts,omitempty"`       // HTML by the id of its element
}

// other is a job to compare with.
type other struct {
	Steps       *columns     `json:"steps"`
	Evaluations []evaluation `json:"evaluations"`
}

// columns are steps as charts take them.
type columns struct {
	Step   []int64   `json:"step"`
	Loss   []float64 `json:"loss"`
	LR     []float64 `json:"lr"`
	Norm   []float64 `json:"norm"`
	Tokens []float64 `json:"tokens"` // a second
}

func columnsOf(steps []*coordpb.JobStep) *columns {
	c := &columns{Step: []int64{}} // an array without steps too
	for _, s := range steps {
		c.Step = append(c.Step, s.Step)
		c.Loss = append(c.Loss, s.Loss)
		c.LR = append(c.LR, s.LearningRate)
		c.Norm = append(c.Norm, s.GradNorm)
		c.Tokens = append(c.Tokens, s.TokensPerSecond)
	}
	return c
}

// evaluation is a point of the charts.
type evaluation struct {
	Step  int64   `json:"step"`
	Split string  `json:"split"`
	Loss  float64 `json:"loss"`
	Score float64 `json:"score"`
	Best  bool    `json:"best"`
}

// encode is the JSON of what the page's script reads.
func encode(v any) []byte {
	text, err := json.Marshal(v)
	if err != nil {
		panic(fmt.Sprintf("dashboard: numbers of a JSON file do not marshal: %v", err))
	}
	return text
}

// serveEvents streams what is new of a job until the browser goes. It follows the leader.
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
		d.follow(ctx, v.Wanted, updates)
	}()

	s := sender{view: v, w: w, flush: http.NewResponseController(w)}
	refresh := time.NewTicker(refreshInterval)
	defer refresh.Stop()
	d.refresh(ctx, v)
	for {
		var u update
		select {
		case u = <-updates:
		case <-refresh.C:
			d.refresh(ctx, v)
		case <-ctx.Done():
			return
		}
		if u.trouble != nil {
			v.Trouble = status.Convert(u.trouble).Message()
		}
		if u.news != nil {
			v.Trouble = ""
			v.add(u.news)
		}
		if err := s.send(u.news); err != nil {
			return // the browser is gone, or does not read
		}
	}
}

// refresh looks at the jobs again. What it cannot find stays as it is.
func (d *Dashboard) refresh(ctx context.Context, v *view) {
	ctx, cancel := context.WithTimeout(ctx, refreshInterval)
	defer cancel()
	v.now = time.Now()
	jobs, err := d.client()
	if err != nil {
		return
	}
	if list, err := d.list.get(ctx, jobs); err == nil {
		v.list = list
	}
	d.addReplicas(ctx, v)
	if v.With != "" {
		_ = v.addOther(ctx, jobs)
	}
}

// update is something new for a view: of the job, or why there is nothing.
type update struct {
	news    *coordpb.JobUpdate
	trouble error
}

// follow watches a job, and goes on with the next leader when one is lost. It ends with ctx, or
// when there is nothing more to come.
func (d *Dashboard) follow(ctx context.Context, wanted string, to chan<- update) {
	send := func(u update) {
		select {
		case to <- u:
		case <-ctx.Done():
		}
	}
	w := client.Watcher{
		Request: coordpb.WatchJob{Job: wanted, IntervalMs: int32(updateInterval.Milliseconds())},
		OnUpdate: func(u *coordpb.JobUpdate) {
			if proto.Size(u) > 0 {
				send(update{news: u})
			}
		},
	}
	for ctx.Err() == nil {
		jobs, err := d.client()
		if err == nil {
			err = w.Watch(ctx, jobs)
		}
		if err != nil {
			send(update{trouble: err})
		}
		if err == nil && wanted != "" || status.Code(err) == codes.NotFound {
			return
		}
		select {
		case <-time.After(retryInterval):
		case <-ctx.Done():
		}
	}
}

// sender sends a view's changes to a browser.
type sender struct {
	view  *view
	w     io.Writer
	flush *http.ResponseController
	sent  map[string]string // the parts, as the browser has them
}

// send sends what has changed, or a comment so that a browser that is gone is noticed.
func (s *sender) send(news *coordpb.JobUpdate) error {
	m := message{Job: s.view.Job.GetId(), First: s.sent == nil, Parts: map[string]string{}}
	if len(news.GetSteps()) > 0 {
		m.Steps = columnsOf(news.Steps)
	}
	if len(news.GetEvaluations()) > 0 {
		m.Evaluations = s.view.points()
	}
	if o := s.view.Other; o != nil && !s.view.otherTold {
		m.Other = &other{columnsOf(s.view.otherSteps), pointsOf(o.Evaluations, o.Best)}
		s.view.otherTold = true
	}
	for _, name := range parts {
		var text bytes.Buffer
		if err := page.ExecuteTemplate(&text, name, s.view); err != nil {
			return err
		}
		if html := text.String(); html != s.sent[name] {
			m.Parts[name] = html
		}
	}
	if s.sent == nil {
		s.sent = map[string]string{}
	}
	for name, html := range m.Parts {
		s.sent[name] = html
	}
	line := ": nothing new\n\n"
	if m.Steps != nil || m.Evaluations != nil || m.Other != nil || len(m.Parts) > 0 {
		line = fmt.Sprintf("data: %s\n\n", encode(m))
	}
	_ = s.flush.SetWriteDeadline(time.Now().Add(patience)) // fails with the write
	if _, err := io.WriteString(s.w, line); err != nil {
		return err
	}
	return s.flush.Flush()
}
