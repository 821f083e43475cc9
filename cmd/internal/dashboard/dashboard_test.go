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
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/internal/testutil"
)

// service is a scripted jobs service. The browser tests cover the real one.
type service struct {
	coordpb.JobServiceClient
	streams []stream // Each Watch consumes one stream.

	mu      sync.Mutex
	watched []*coordpb.WatchJob
	steps   *coordpb.ListSteps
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
	s.watched = append(s.watched, &coordpb.WatchJob{AfterStep: m.AfterStep, EventsAfter: m.EventsAfter})
	if len(s.streams) == 0 {
		return nil, status.Error(codes.Unavailable, "no leader")
	}
	next := s.streams[0]
	next.ctx = ctx
	s.streams = s.streams[1:]
	return &next, nil
}

func (s *service) Steps(_ context.Context, m *coordpb.ListSteps, _ ...grpc.CallOption) (*coordpb.StepList, error) {
	s.steps = m
	return &coordpb.StepList{Steps: stepsOf(3, 4)}, nil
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
	testutil.Watchdog(t)
	mux := http.NewServeMux()
	d.Register(mux.Handle)
	server := httptest.NewServer(mux)
	t.Cleanup(server.Close)
	return server.URL
}

func get(t *testing.T, url string) (*http.Response, string) {
	t.Helper()
	r, err := http.Get(url)
	require.NoError(t, err)
	defer r.Body.Close()
	text, err := io.ReadAll(r.Body)
	require.NoError(t, err)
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
		assert.Contains(t, r.Header.Get("Content-Security-Policy"), want, "the page's policy")
	}

	var m message
	for m = range messages(t, addr+"/events?job="+url.QueryEscape(hostile)) {
		break
	}

	for _, html := range m.Parts {
		text += html
	}
	n := strings.Count(text, "&lt;img src=x")
	assert.GreaterOrEqualf(t, n, 20, "found the hostile text %d times, want it in all places", n)

	for _, bad := range []string{"<img src=x", "<script>", "<table></td>", `"">`} {
		assert.NotContains(t, text, bad)
	}
}

func TestPageShowsBaselines(t *testing.T) {
	job := &coordpb.Job{
		Id: "1", Name: "cb", Status: "running", Step: 1, TotalSteps: 2,
		Majority: []byte(`{"accuracy":50}`), Untuned: []byte(`{"accuracy":75}`),
		Best: &coordpb.JobEvaluation{Step: 1, Score: 70, Metrics: []byte(`{"accuracy":70}`)},
	}
	_, page := get(t, serve(t, &service{
		streams: []stream{{updates: []*coordpb.JobUpdate{{Job: job}}}},
	}))
	assert.Contains(t, page, "majority class: accuracy 50.0; untuned model: accuracy 75.0", "the page lacks")
	assert.Contains(t, page, `<div class="result unbeaten"><dt>Best accuracy`)
	assert.Contains(t, page, "does not beat the untuned model (75")
}

func TestScoreIsComparedWithTheStrongerBaseline(t *testing.T) {
	copied := func(metric string, value float64) baseline { return baseline{"copy of the input", metric, value} }
	for spec, want := range map[string]struct {
		name      string
		baselines []baseline
		verdict   string
	}{
		`{"metric_for_best":"first","max_eval_samples":500}`: {
			"f1", []baseline{copied("f1", 86), {"untuned model, on a sample", "f1", 55}}, "unbeaten",
		},
		`{"metric_for_best":"em"}`: {"em", []baseline{{"untuned model", "em", 9}, copied("em", 0)}, "unclear"},
		`{"metric_for_best":"mean"}`: {
			"mean of metrics", []baseline{copied("mean of metrics", 43), {"untuned model", "mean of metrics", 32}},
			"unbeaten", // As in the job's summary and a sweep's table, the first metric is compared.
		},
		`{"metric_for_best":"loss"}`: {
			"token probability", []baseline{copied("f1", 86), {"untuned model", "f1", 55}}, "unbeaten",
		},
	} {
		var v view
		v.add(&coordpb.JobUpdate{Job: &coordpb.Job{
			Id: "1", Spec: []byte(spec), Best: &coordpb.JobEvaluation{Metrics: []byte(`{"f1":75,"em":20}`)},
			Untuned: []byte(`{"f1":55,"em":9}`), Majority: []byte(`{"name":"copy of the input","f1":86,"em":0}`),
		}})

		assert.Equal(t, want.name, v.ScoreName(), spec)
		assert.Equal(t, want.baselines, v.baselines(), spec)
		assert.Equal(t, want.verdict, v.Results()[0].Verdict, spec)
	}
}

func TestAScoreIsGreenOnlyIfItsIntervalClearsTheBaseline(t *testing.T) {
	for low, want := range map[string]string{"24.5": "not clearly above", "55.0": "beats"} {
		job := &coordpb.Job{
			Id: "1", Status: "running", Majority: []byte(`{"accuracy":50}`),
			Best: &coordpb.JobEvaluation{
				Step: 1, Split: "val", Examples: 8, Metrics: []byte(`{"accuracy":62.5}`),
				Report: []byte(`{"intervals":{"accuracy":[` + low + `,91.5]}}`),
			},
		}
		_, page := get(t, serve(t, &service{streams: []stream{{updates: []*coordpb.JobUpdate{{Job: job}}}}}))
		assert.Contains(t, page, "95% interval "+low+" to 91.5")
		assert.Contains(t, page, "on 8 rows of val")
		assert.Contains(t, page, want+" the majority class (50.00)")
		assert.Equal(t, want == "beats", strings.Contains(page, "result good"))
	}
}

func TestAMetricThatOnlyReportsGetsNoVerdict(t *testing.T) {
	job := &coordpb.Job{
		Id: "1", Status: "running", Spec: []byte(`{"task":"` + dataset.Pairs + `","metric_for_best":"loss"}`),
		Majority: []byte(`{"name":"copy of the input","rougeL":100,"exact_match":0}`),
		Best:     &coordpb.JobEvaluation{Step: 1, Split: "val", Metrics: []byte(`{"rougeL":98,"exact_match":0}`)},
	}
	_, page := get(t, serve(t, &service{streams: []stream{{updates: []*coordpb.JobUpdate{{Job: job}}}}}))
	assert.Contains(t, page, "baseline: the copy of the input (100")
	assert.Contains(t, page, "result unclear")
}

func TestADiscardedStepLeavesTheTiles(t *testing.T) {
	var v view
	v.add(&coordpb.JobUpdate{Job: &coordpb.Job{Id: "1", Step: 20, Computed: stepsOf(33)[0]}, Steps: stepsOf(20)})
	assert.EqualValues(t, 33, v.Last.Step)
	v.add(&coordpb.JobUpdate{Job: &coordpb.Job{Id: "1", Step: 20}})
	assert.EqualValues(t, 20, v.Last.Step)
}

// messages yields the server-sent events from url.
func messages(t *testing.T, url string) func(func(message) bool) {
	return func(yield func(message) bool) {
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()

		r, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
		require.NoError(t, err)
		answer, err := http.DefaultClient.Do(r)
		require.NoError(t, err)
		defer answer.Body.Close()

		lines := bufio.NewReader(answer.Body)
		for {
			line, err := lines.ReadBytes('\n')
			if !assert.NoError(t, err, "the events end") {
				return
			}

			data, is := bytes.CutPrefix(line, []byte("data: "))
			if !is {
				continue
			}
			var m message
			require.NoError(t, json.Unmarshal(data, &m))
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
		if m.First {
			assert.Empty(t, steps, "the charts were reset without a reconnect")
		}

		if _, head, is := strings.Cut(m.Parts["head"], `role="alert">`); is {
			text, _, _ := strings.Cut(head, "<")
			troubles = append(troubles, text)
		}
		if m.Evaluations != nil {
			assert.Len(t, m.Evaluations, 1)
		}

		if m.Steps != nil {
			steps = append(steps, m.Steps.Step...)
		}
		if m.Job == "2" {
			break
		}
	}

	assert.Equal(t, []int64{1, 2, 3, 4, 1, 2, 3, 4, 5}, steps)
	const outage = "No connection to the leader (replica a stops). Reconnecting."
	assert.Equal(t, []string{outage, outage}, troubles, "the page shows")

	s.mu.Lock()
	defer s.mu.Unlock()
	for i, want := range []struct{ step, event int64 }{{0, 0}, {3, 7}, {4, 7}, {0, 0}} {
		got := s.watched[i]
		assert.Equalf(t, want.step, got.AfterStep, "call %d", i)
		assert.Equalf(t, want.event, got.EventsAfter, "call %d", i)
	}
}

func TestEndpoints(t *testing.T) {
	s := new(service)
	addr := serve(t, s)
	for _, c := range []struct {
		path string
		code int
		says string
	}{
		{"/steps?after=2&through=3000000000&points=9", 200, `{"step":[3,4],"loss":[0.3333333333333333,0.25]`},
		{"/steps?after=x", 400, `after is "x", want a number of steps`},
		{"/", 503, "no leader"},
		{"/static/dashboard.js", 200, "EventSource"},
		{"/static/uplot.js", 200, "uPlot"},
		{"/static/uplot.LICENSE", 200, "MIT"},
		{"/other", 404, ""},
	} {
		r, text := get(t, addr+c.path)
		assert.Equalf(t, c.code, r.StatusCode, "%s: %s %.200q, %q", c.path, r.Status, text, c.says)
		assert.Contains(t, text, c.says, c.path)
	}

	m := s.steps
	assert.Equal(t, int64(2), m.After)
	assert.Equal(t, int64(3_000_000_000), m.Through)
	assert.Equal(t, int32(9), m.Points)

	r, text := get(t, serve(t, nil))
	assert.Equalf(t, 503, r.StatusCode, "before the coordinator has started: %s", r.Status)
	assert.Contains(t, text, "is starting", "before the coordinator has started")
}

// No request causes an internal error or is reflected as markup.
func FuzzHandlers(f *testing.F) {
	for _, path := range []string{"/", "/events", "/steps", "/figures/a.svg", "/static/../x", "/static/\xec"} {
		f.Add(path, "job=<fuzz>&after=-1&points=99999999999", false)
		f.Add(path, "job=7&text=<fuzz>", true)
	}
	f.Fuzz(func(t *testing.T, path, form string, post bool) {
		synctest.Test(t, func(t *testing.T) {
			s := new(service)
			mux := http.NewServeMux()
			var d Dashboard
			d.Watch(s)
			d.Register(mux.Handle)
			ctx, cancel := context.WithTimeout(t.Context(), time.Second) // This ends an event stream.
			defer cancel()

			r := httptest.NewRequestWithContext(ctx, "GET", "/", strings.NewReader(form))
			w := httptest.NewRecorder()
			r.URL.Path = path
			r.URL.RawQuery = form
			r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
			if post {
				r.Method = "POST"
			}

			mux.ServeHTTP(w, r)
			html := strings.Contains(w.Header().Get("Content-Type"), "html")
			assert.NotEqual(t, 500, w.Code)

			if html {
				assert.NotContains(t, w.Body.String(), "<fuzz")
			}
		})
	})
}

func TestHubModelIsShownByName(t *testing.T) {
	commit := strings.Repeat("a", 40)
	spec := `{"method":"dpt","model":"/cache/models--o--little-t5/snapshots/` + commit + `"}`
	assert.Equal(t, "o/little-t5@"+commit, settingsOf([]byte(spec))[1].Value)
}

func TestPageExplainsTheSpeed(t *testing.T) {
	page := pageOf(t, &coordpb.JobUpdate{
		Job: &coordpb.Job{Id: "1", Name: "a", Status: "running", TotalSteps: 9},
		Cluster: &coordpb.Cluster{
			Bottleneck: "the network",
			Workers:    []*coordpb.Worker{{Id: "w", Rank: -1, State: "spare", Reason: "it is slow"}},
		},
	})

	assert.Contains(t, page, "Bottleneck: the network.")
	assert.Contains(t, page, "spare</span> it is slow")
}
