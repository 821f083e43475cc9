package dashboard

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"reflect"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/dptune/dpt/coordinator/coordpb"
)

// service is a scripted jobs service. The browser tests cover the real one.
type service struct {
	coordpb.JobsClient
	list    *coordpb.JobList
	streams []stream // Each Watch consumes one stream.

	mu        sync.Mutex
	watched   []*coordpb.WatchJob
	steps     *coordpb.ListSteps
	cancelled string
	next      string
}

// stream is a scripted update stream.
type stream struct {
	grpc.ClientStream
	updates []*coordpb.JobUpdate
	err     error // err follows the updates. If it is nil, Recv blocks.
	ctx     context.Context
}

func (s *stream) Recv() (*coordpb.JobUpdate, error) {
	if len(s.updates) > 0 {
		u := s.updates[0]
		s.updates = s.updates[1:]
		return u, nil
	}
	if s.err != nil {
		return nil, s.err
	}
	<-s.ctx.Done()
	return nil, s.ctx.Err()
}

func (s *service) Watch(
	ctx context.Context, m *coordpb.WatchJob, _ ...grpc.CallOption,
) (grpc.ServerStreamingClient[coordpb.JobUpdate], error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.watched = append(s.watched, &coordpb.WatchJob{Job: m.Job, AfterStep: m.AfterStep, EventsAfter: m.EventsAfter})
	if len(s.streams) == 0 {
		return nil, status.Error(codes.Unavailable, "no leader")
	}
	next := s.streams[0]
	next.ctx = ctx
	s.streams = s.streams[1:]
	return &next, nil
}

func (s *service) List(context.Context, *coordpb.ListJobs, ...grpc.CallOption) (*coordpb.JobList, error) {
	return s.list, nil
}

func (s *service) Steps(_ context.Context, m *coordpb.ListSteps, _ ...grpc.CallOption) (*coordpb.StepList, error) {
	s.steps = m
	return &coordpb.StepList{Steps: stepsOf(3, 4)}, nil
}

func (s *service) Cancel(_ context.Context, m *coordpb.CancelJob, _ ...grpc.CallOption) (*coordpb.Job, error) {
	if m.Job == "over" {
		return nil, status.Error(codes.FailedPrecondition, "job over is finished, want one that waits or runs")
	}
	s.cancelled = m.Job
	return &coordpb.Job{}, nil
}

func (s *service) Prioritize(_ context.Context, m *coordpb.PrioritizeJob, _ ...grpc.CallOption) (*coordpb.Job, error) {
	s.next = m.Job
	return &coordpb.Job{}, nil
}

func stepsOf(numbers ...int64) (list []*coordpb.JobStep) {
	for _, n := range numbers {
		list = append(list, &coordpb.JobStep{Step: n, Epoch: 1, Loss: 1 / float64(n)})
	}
	return list
}

// serve serves a dashboard of s, and returns its address.
func serve(t *testing.T, s *service) string {
	t.Helper()
	var d Dashboard
	if s != nil {
		d.Watch(s)
	}
	return serveDashboard(t, &d)
}

func serveDashboard(t *testing.T, d *Dashboard) string {
	t.Helper()
	mux := http.NewServeMux()
	d.Register(mux.Handle)
	server := httptest.NewServer(mux)
	t.Cleanup(server.Close)
	return server.URL
}

func get(t *testing.T, url string) (*http.Response, string) {
	t.Helper()
	r, err := http.Get(url)
	if err != nil {
		t.Fatal(err)
	}
	defer r.Body.Close()
	text, err := io.ReadAll(r.Body)
	if err != nil {
		t.Fatal(err)
	}
	return r, string(text)
}

const hostile = `"><img src=x onerror=alert(1)><script>alert(2)</script>`

// Untrusted text is escaped in both the initial page and later fragments.
func TestUntrustedTextIsEscaped(t *testing.T) {
	job := &coordpb.Job{
		Id: "1", Name: hostile, Status: "running", Step: 1, TotalSteps: 2, Reason: hostile, StateDigest: hostile,
		Spec: []byte(`{"task":` + string(encode(hostile)) + `,"</table>":"</td>"}`),
		Best: &coordpb.JobEvaluation{},
	}
	worker := &coordpb.Worker{
		Id: hostile, Host: hostile, Engine: hostile, State: hostile, Reason: hostile, Version: hostile,
	}
	s := &service{
		list: &coordpb.JobList{Jobs: []*coordpb.Job{job}, Leader: hostile},
		streams: []stream{{updates: []*coordpb.JobUpdate{{
			Job:     job,
			Steps:   stepsOf(1),
			Cluster: &coordpb.Cluster{Waiting: hostile, Workers: []*coordpb.Worker{worker}},
			Events: []*coordpb.ClusterEvent{
				{Time: 1, Kind: "joined", Worker: hostile, Host: hostile, Reason: hostile},
				{Time: 2, Kind: hostile, Worker: hostile},
			},
			Evaluations: []*coordpb.JobEvaluation{{Split: hostile, Metrics: job.Spec}},
		}}}},
	}
	s.streams = append(s.streams, s.streams[0])
	addr := serve(t, s)
	r, text := get(t, addr+"/?with="+url.QueryEscape(hostile))
	for _, want := range []string{"default-src 'none'", "script-src 'self'", "frame-ancestors 'none'"} {
		if got := r.Header.Get("Content-Security-Policy"); !strings.Contains(got, want) {
			t.Errorf("the page's policy is %q, want %s in it", got, want)
		}
	}
	var m message
	for m = range messages(t, addr+"/events?job="+url.QueryEscape(hostile)) {
		break
	}
	for _, html := range m.Parts {
		text += html
	}
	if n := strings.Count(text, "&lt;img src=x"); n < 20 {
		t.Errorf("found the hostile text %d times, want it in all places", n)
	}
	for _, bad := range []string{"<img src=x", "<script>", "<table></td>", `"">`} {
		if i := strings.Index(text, bad); i >= 0 {
			t.Errorf("found %s on the page: %s", bad, text[max(0, i-100):i+100])
		}
	}
}

func TestPageShowsBaselines(t *testing.T) {
	job := &coordpb.Job{
		Id: "1", Name: "cb", Status: "running", Step: 1, TotalSteps: 2,
		Majority: []byte(`{"accuracy":50}`), Untuned: []byte(`{"accuracy":75}`),
	}
	_, page := get(t, serve(t, &service{
		list:    &coordpb.JobList{Jobs: []*coordpb.Job{job}},
		streams: []stream{{updates: []*coordpb.JobUpdate{{Job: job}}}},
	}))
	if want := "majority class: accuracy 50.0; untuned model: accuracy 75.0"; !strings.Contains(page, want) {
		t.Errorf("the page lacks %q:\n%s", want, page)
	}
}

// messages yields the server-sent events from url.
func messages(t *testing.T, url string) func(func(message) bool) {
	return func(yield func(message) bool) {
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		r, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
		if err != nil {
			t.Fatal(err)
		}
		answer, err := http.DefaultClient.Do(r)
		if err != nil {
			t.Fatal(err)
		}
		defer answer.Body.Close()
		lines := bufio.NewReader(answer.Body)
		for {
			line, err := lines.ReadBytes('\n')
			if err != nil {
				t.Errorf("the events end: %v", err)
				return
			}
			data, is := bytes.CutPrefix(line, []byte("data: "))
			if !is {
				continue
			}
			var m message
			if err := json.Unmarshal(data, &m); err != nil {
				t.Fatal(err)
			}
			if !yield(m) {
				return
			}
		}
	}
}

// The stream reports an outage, resumes on the new leader, and restarts when the job changes.
func TestEventsFollowTheLeader(t *testing.T) {
	lost := status.Error(codes.Unavailable, "replica a stops")
	first := []*coordpb.JobEvaluation{{Step: 0, Split: "val"}}
	s := &service{
		list: &coordpb.JobList{},
		streams: []stream{
			{updates: []*coordpb.JobUpdate{
				{Job: &coordpb.Job{Id: "1"}, Steps: stepsOf(1, 2), Evaluations: first},
				{Steps: stepsOf(3), Events: []*coordpb.ClusterEvent{{Time: 7, Kind: "started"}}},
			}, err: lost},
			{updates: []*coordpb.JobUpdate{
				{Job: &coordpb.Job{Id: "1"}, Steps: stepsOf(4), Evaluations: first},
			}, err: lost},
			// Steps 1 to 4 are missing.
			{updates: []*coordpb.JobUpdate{{Job: &coordpb.Job{Id: "2"}, Steps: stepsOf(5)}}},
			{updates: []*coordpb.JobUpdate{{Job: &coordpb.Job{Id: "2"}, Steps: stepsOf(1, 2, 3, 4, 5)}}},
		},
	}
	var steps []int64
	var troubles []string
	for m := range messages(t, serve(t, s)+"/events") {
		if m.First && len(steps) > 0 {
			t.Error("the charts were reset without a reconnect")
		}
		if _, head, is := strings.Cut(m.Parts["head"], `role="alert">`); is {
			text, _, _ := strings.Cut(head, "<")
			troubles = append(troubles, text)
		}
		if m.Evaluations != nil && len(m.Evaluations) != 1 {
			t.Errorf("%d evaluations, want the one", len(m.Evaluations))
		}
		if m.Steps != nil {
			steps = append(steps, m.Steps.Step...)
		}
		if m.Job == "2" {
			break
		}
	}
	if want := []int64{1, 2, 3, 4, 1, 2, 3, 4, 5}; !reflect.DeepEqual(steps, want) {
		t.Errorf("steps %v, want %v", steps, want)
	}
	if want := []string{"replica a stops", "replica a stops"}; !reflect.DeepEqual(troubles, want) {
		t.Errorf("the page shows %q, want %q", troubles, want)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for i, want := range []struct{ step, event int64 }{{0, 0}, {3, 7}, {4, 7}, {0, 7}} {
		if got := s.watched[i]; got.AfterStep != want.step || got.EventsAfter != want.event {
			t.Errorf("call %d requested %v, want the updates after %+v", i, got, want)
		}
	}
}

func TestEndpoints(t *testing.T) {
	s := &service{list: &coordpb.JobList{}}
	addr := serve(t, s)
	for _, c := range []struct {
		path string
		code int
		says string
	}{
		{"/steps?job=a&after=2&through=3000000000&points=9", 200, `{"step":[3,4],"loss":[0.3333333333333333,0.25]`},
		{"/steps?after=x", 400, `after is "x", want a number of steps`},
		{"/", 503, "no leader"},
		{"/static/dashboard.js", 200, "EventSource"},
		{"/static/uplot.js", 200, "uPlot"},
		{"/static/uplot.LICENSE", 200, "MIT"},
		{"/other", 404, ""},
	} {
		if r, text := get(t, addr+c.path); r.StatusCode != c.code || !strings.Contains(text, c.says) {
			t.Errorf("%s: %s %.200q, want %d and %q", c.path, r.Status, text, c.code, c.says)
		}
	}
	if m := s.steps; m.Job != "a" || m.After != 2 || m.Through != 3_000_000_000 || m.Points != 9 {
		t.Errorf("unexpected request %v", m)
	}
	if r, text := get(t, serve(t, nil)); r.StatusCode != 503 || !strings.Contains(text, "is starting") {
		t.Errorf("before the coordinator has started: %s", r.Status)
	}
}

func TestForms(t *testing.T) {
	s := &service{list: &coordpb.JobList{}}
	addr := serve(t, s)
	c := &http.Client{CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }}
	for _, f := range []struct {
		path string
		form url.Values
		code int
		says string
	}{
		{"/jobs/cancel", url.Values{"job": {"7"}}, 303, ""},
		{"/jobs/next", url.Values{"job": {"8"}}, 303, ""},
		{"/jobs/cancel", url.Values{"job": {"over"}}, 409, "job over is finished"},
	} {
		r, err := c.PostForm(addr+f.path, f.form)
		if err != nil {
			t.Fatal(err)
		}
		text, err := io.ReadAll(r.Body)
		r.Body.Close()
		if err != nil || r.StatusCode != f.code || !strings.Contains(string(text), f.says) {
			t.Errorf("%s %v: %s %q, want %d and %q", f.path, f.form, r.Status, text, f.code, f.says)
		}
	}
	if s.cancelled != "7" || s.next != "8" {
		t.Errorf("cancelled %q and prioritized %q, want 7 and 8", s.cancelled, s.next)
	}
	for _, path := range []string{"/jobs/cancel?job=8", "/jobs/next?job=9"} {
		if r, _ := get(t, addr+path); r.StatusCode != 405 || s.cancelled != "7" || s.next != "8" {
			t.Errorf("a link to %s changes something: %s", path, r.Status)
		}
	}
}

// No request causes an internal error or is reflected as markup, and only POST changes a job.
func FuzzHandlers(f *testing.F) {
	for _, path := range []string{
		"/", "/events", "/steps", "/figures/a.svg", "/static/../x", "/jobs/cancel", "/jobs/next",
	} {
		f.Add(path, "job=<fuzz>&after=-1&points=99999999999", false)
		f.Add(path, "job=7&text=<fuzz>", true)
	}
	f.Fuzz(func(t *testing.T, path, form string, post bool) {
		synctest.Test(t, func(t *testing.T) {
			s, mux := &service{list: &coordpb.JobList{}}, http.NewServeMux()
			var d Dashboard
			d.Watch(s)
			d.Register(mux.Handle)
			ctx, cancel := context.WithTimeout(t.Context(), time.Second) // This ends an event stream.
			defer cancel()
			r, w := httptest.NewRequestWithContext(ctx, "GET", "/", strings.NewReader(form)), httptest.NewRecorder()
			r.URL.Path, r.URL.RawQuery = path, form
			r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
			if post {
				r.Method = "POST"
			}
			mux.ServeHTTP(w, r)
			html := strings.Contains(w.Header().Get("Content-Type"), "html")
			if w.Code == 500 || html && strings.Contains(w.Body.String(), "<fuzz") {
				t.Errorf("got status %d and %s", w.Code, w.Body)
			}
			if !post && (s.cancelled != "" || s.next != "") {
				t.Error("a GET request changed a job")
			}
		})
	})
}

func TestHubModelIsShownByName(t *testing.T) {
	commit := strings.Repeat("a", 40)
	spec := `{"method":"dpt","model":"/cache/models--o--little-t5/snapshots/` + commit + `"}`
	if got, want := settingsOf([]byte(spec))[1].Value, "o/little-t5@"+commit; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
