package progress

import (
	"bytes"
	"context"
	"errors"
	"io"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"
	"unicode/utf8"

	"google.golang.org/grpc"

	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/internal/format"
)

// running is a job in the middle of its steps.
func running() *coordpb.JobUpdate {
	return &coordpb.JobUpdate{
		Job: &coordpb.Job{
			Id: "1", Name: "cb-1", Status: "running", Step: 123_456, TotalSteps: 400_000, SecondsLeft: 3723,
			Spec: []byte(`{"task":"cb","steps":400000}`),
		},
		Steps:       []*coordpb.JobStep{{Step: 123_456, Epoch: 31, Loss: 0.25, TokensPerSecond: 98_765, Workers: 1}},
		Evaluations: []*coordpb.JobEvaluation{{Step: 120_000, Metrics: []byte(`{"accuracy":87.5,"f1":80}`)}},
		Cluster:     &coordpb.Cluster{},
	}
}

// A line longer than the terminal would leave a line behind each time that the bar is drawn.
func TestBarFitsAnyWidth(t *testing.T) {
	b := NewBar(io.Discard)
	composed := func(width int) string {
		done, total, parts := b.parts()
		return compose(width, done, total, parts)
	}
	states := map[string]*coordpb.JobUpdate{"running": running()}
	states["evaluating"] = running()
	states["evaluating"].Cluster.Evaluation = &coordpb.EvaluationProgress{Step: 123_456, Done: 8, Examples: 10_000}
	states["waiting"] = running()
	states["waiting"].Cluster.Waiting = "waiting for 12 workers; start one with dpt-worker --coord 10.0.0.1:7070"
	for name, u := range states {
		b.take(u, time.Now())
		for width := 1; width < 250; width++ {
			if n := utf8.RuneCountInString(composed(width)); n > width {
				t.Fatalf("%s on %d columns: %d columns of %q", name, width, n, composed(width))
			}
		}
	}
	b.take(running(), time.Now())
	for width, want := range map[int]struct {
		full, free int // columns of the bar
		text       string
	}{
		20: {3, 8, ""},
		59: {5, 12, "  step 123456 of 400000  1h02m left"},
		79: {7, 17, "  step 123456 of 400000  1h02m left  loss 0.2500"},
		199: {12, 28, "  step 123456 of 400000  1h02m left  loss 0.2500  accuracy 87.5, f1 80.0  98765 tokens/s  " +
			"1 worker"},
	} {
		line := " 30% |" + strings.Repeat("█", want.full) + strings.Repeat(" ", want.free) + "|" + want.text
		if got := composed(width); got != line {
			t.Errorf("on %d columns\n%q, want\n%q", width, got, line)
		}
	}
}

// What is awaited is said in full once, above the bar, after a while in which it might have come.
func TestBarSaysWhatIsAwaited(t *testing.T) {
	const awaited = "waiting for 1 worker; start one with dpt-worker --coord h1:7070"
	synctest.Test(t, func(t *testing.T) {
		var out bytes.Buffer
		b := NewBar(&out)
		b.Show(&coordpb.JobUpdate{Job: &coordpb.Job{Id: "1"}, Cluster: &coordpb.Cluster{Waiting: awaited}})
		if strings.Contains(out.String(), awaited+"\n") {
			t.Errorf("said at once: %q", &out)
		}
		for range 10 {
			time.Sleep(time.Second)
			b.Show(&coordpb.JobUpdate{})
		}
		b.Stop()
		if n := strings.Count(out.String(), awaited+"\n"); n != 2 { // the second is the last line of the bar
			t.Errorf("said %d times, want once and at the end: %q", n, &out)
		}
	})
}

func TestLinesOfAJob(t *testing.T) {
	var out bytes.Buffer
	l := &Lines{Logger: slog.New(slog.NewTextHandler(&out, nil))}
	l.Show(running())
	for _, want := range []string{
		"msg=job", "task=cb", "steps=400000", "msg=evaluation", "msg=step step=123456", "left=1h2m3s",
	} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("the log has no %s:\n%s", want, &out)
		}
	}
}

func TestDuration(t *testing.T) {
	for seconds, want := range map[float64]string{
		0.04: "0.0s", 9.94: "9.9s", 59: "59s", 61: "1m01s", 3723: "1h02m", 1e6: "11d13h", 1e300: "years",
	} {
		if got := format.Duration(seconds); got != want {
			t.Errorf("%v seconds are %q, want %q", seconds, got, want)
		}
	}
}

// brokenStreams is a jobs service whose streams give updates and then an error, one after another.
type brokenStreams struct {
	coordpb.JobsClient
	streams [][]*coordpb.JobUpdate
	asked   []int64 // WatchJob.AfterStep of each
}

type brokenStream struct {
	grpc.ClientStream
	rest []*coordpb.JobUpdate
	end  error
}

func (s *brokenStream) Recv() (*coordpb.JobUpdate, error) {
	if len(s.rest) == 0 {
		return nil, s.end
	}
	u := s.rest[0]
	s.rest = s.rest[1:]
	return u, nil
}

func (c *brokenStreams) Watch(
	_ context.Context, m *coordpb.WatchJob, _ ...grpc.CallOption,
) (grpc.ServerStreamingClient[coordpb.JobUpdate], error) {
	c.asked = append(c.asked, m.AfterStep)
	s := &brokenStream{rest: c.streams[0], end: errors.New("the leader is gone")}
	if c.streams = c.streams[1:]; len(c.streams) == 0 {
		s.end = io.EOF
	}
	return s, nil
}

// Steps and evaluations come once, however many leaders tell of them.
func TestWatcherGoesOnWithTheNextLeader(t *testing.T) {
	first, second := running(), running()
	second.Steps = []*coordpb.JobStep{{Step: 123_457}}
	second.Evaluations = append(second.Evaluations, &coordpb.JobEvaluation{Step: 123_457})
	jobs := &brokenStreams{streams: [][]*coordpb.JobUpdate{{first}, {second}}}
	var steps, evaluations []int64
	w := &Watcher{OnProgress: func(u *coordpb.JobUpdate) {
		for _, s := range u.Steps {
			steps = append(steps, s.Step)
		}
		for _, e := range u.Evaluations {
			evaluations = append(evaluations, e.Step)
		}
	}}
	if err := w.Watch(t.Context(), jobs); err == nil {
		t.Error("no error from a stream that breaks off")
	}
	if err := w.Watch(t.Context(), jobs); err != nil {
		t.Error(err)
	}
	if !slices.Equal(steps, []int64{123_456, 123_457}) || !slices.Equal(evaluations, []int64{120_000, 123_457}) {
		t.Errorf("saw steps %v and evaluations %v, want each once", steps, evaluations)
	}
	if !slices.Equal(jobs.asked, []int64{0, 123_456}) {
		t.Errorf("asked for the steps after %v, want after those that were seen", jobs.asked)
	}
	if w.Job().GetName() != "cb-1" {
		t.Errorf("the job is %v", w.Job())
	}
}

// silentJobs is a jobs service whose streams tell nothing until they end with their context.
type silentJobs struct{ coordpb.JobsClient }

type silentStream struct {
	grpc.ClientStream
	ctx context.Context
}

func (s silentStream) Recv() (*coordpb.JobUpdate, error) {
	<-s.ctx.Done()
	return nil, s.ctx.Err()
}

func (silentJobs) Watch(
	ctx context.Context, _ *coordpb.WatchJob, _ ...grpc.CallOption,
) (grpc.ServerStreamingClient[coordpb.JobUpdate], error) {
	return silentStream{ctx: ctx}, nil
}

func TestWatcherEndsWithItsContext(t *testing.T) {
	for range 100 { // what wakes first is a matter of chance
		ctx, cancel := context.WithCancel(t.Context())
		ended := make(chan error)
		go func() { ended <- (&Watcher{OnProgress: func(*coordpb.JobUpdate) {}}).Watch(ctx, silentJobs{}) }()
		cancel()
		if err := <-ended; err == nil {
			t.Fatal("no error, want that the job is not over")
		}
	}
}
