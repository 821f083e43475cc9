package serving

import (
	"context"
	"errors"
	"reflect"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/dptune/dpt/internal/panics"
	"github.com/dptune/dpt/model"
	"github.com/dptune/dpt/model/adapter"
	"github.com/dptune/dpt/model/engine"
	"github.com/dptune/dpt/model/meter"
	"github.com/dptune/dpt/model/modeltest"
)

// stepper runs a Batcher one step at a time. Time stands still in its synctest bubble.
type stepper struct {
	*Batcher
	steps chan int
}

func withStepper(t *testing.T, limits Limits, f func(*testing.T, stepper)) {
	backbone := open(t)
	synctest.Test(t, func(t *testing.T) {
		s := stepper{steps: make(chan int)}
		s.Batcher = New(backbone, limits, func(b Batch) { s.steps <- b.Queries })
		defer s.Close()
		defer s.drain()
		f(t, s)
	})
}

// submit starts a request and waits until it is queued or its first step has run.
func (s stepper) submit(ctx context.Context, queries ...Query) chan error {
	done := make(chan error, 1)
	go func() {
		_, err := s.Infer(ctx, queries...)
		done <- err
	}()
	synctest.Wait()
	return done
}

// until returns the sizes of the steps that run before a request ends or the scheduler is idle.
func (s stepper) until(done chan error) (sizes []int) {
	for synctest.Wait(); len(done) == 0; synctest.Wait() {
		select {
		case n := <-s.steps:
			sizes = append(sizes, n)
		default:
			return sizes
		}
	}
	return sizes
}

func (s stepper) drain() []int { return s.until(nil) }

func generation(tokens int) Query { return Query{Source: []int32{5, 1}, MaxNew: tokens} }

func TestRequestsJoinAndLeaveBetweenSteps(t *testing.T) {
	withStepper(t, Limits{}, func(t *testing.T, s stepper) {
		stopped := generation(50)
		stopped.Stop = func(output []int32) bool { return len(output) == 2 }
		s.submit(t.Context(), generation(5))
		s.submit(t.Context(), stopped)
		if got, want := s.drain(), []int{1, 2, 2, 2, 1, 1}; !slices.Equal(got, want) {
			t.Errorf("got steps of %v queries, want %v", got, want)
		}
	})
}

func TestSmallRequestPreemptsLargeOne(t *testing.T) {
	withStepper(t, Limits{}, func(t *testing.T, s stepper) {
		ctx, cancel := context.WithCancel(t.Context())
		large := Query{Source: slices.Repeat([]int32{5}, 20), Targets: slices.Repeat([][]int32{{5, 6, 1}}, 600)}
		s.submit(ctx, slices.Repeat([]Query{large}, 64)...)
		// The small request needs three steps. Only the step in progress precedes them.
		if got := s.until(s.submit(t.Context(), generation(2))); len(got) != 4 {
			t.Errorf("got steps of %v queries, want four steps", got)
		}
		cancel()
		if got := s.drain(); len(got) != 1 || s.Waiting() != 0 {
			t.Errorf("got %d steps and %d waiting queries after cancellation, want 1 and 0", len(got), s.Waiting())
		}
	})
}

// A request that needs most of the cache must start even though another keeps refilling it.
func TestCacheIsShared(t *testing.T) {
	withStepper(t, Limits{}, func(t *testing.T, s stepper) {
		largest := 64
		for ; ; largest *= 2 {
			if _, err := s.newSequence(generation(2 * largest)); err != nil {
				break
			}
		}
		reserving := func(tokens, used int) Query {
			q := generation(tokens)
			q.Stop = func(output []int32) bool { return len(output) == used }
			return q
		}
		var many []Query
		for i := range 60 {
			many = append(many, reserving(largest/4, 1+i%3))
		}
		s.submit(t.Context(), many...)
		done := s.submit(t.Context(), reserving(largest, 1))
		if got := s.until(done); len(got) > 12 || len(done) == 0 || <-done != nil {
			t.Errorf("got steps of %v queries, want success within 12 steps", got)
		}
	})
}

func TestLimits(t *testing.T) {
	withStepper(t, Limits{Waiting: 3}, func(t *testing.T, s stepper) {
		good := generation(1)
		running, queued := s.submit(t.Context(), good), s.submit(t.Context(), good, good)
		for name, c := range map[string]struct {
			queries []Query
			want    error
		}{
			"queue":   {[]Query{good, good}, ErrBusy},
			"inputs":  {[]Query{good, good, good, good}, ErrTooLarge},
			"cache":   {[]Query{generation(1 << 20)}, ErrTooLarge},
			"step":    {[]Query{{Source: good.Source, Targets: [][]int32{make([]int32, 1<<16)}}}, ErrTooLarge},
			"targets": {[]Query{{Source: good.Source, Targets: make([][]int32, maxTargets+1)}}, ErrTooLarge},
		} {
			if _, err := s.Infer(t.Context(), c.queries...); !errors.Is(err, c.want) {
				t.Errorf("%s: got %v, want %v", name, err, c.want)
			}
		}
		if _, err := s.Infer(t.Context(), Query{Source: []int32{modeltest.VocabSize}}); err == nil {
			t.Error("an invalid token was accepted")
		}
		s.drain()
		if err := errors.Join(<-running, <-queued); err != nil {
			t.Error(err)
		}
	})
}

// Thousands of targets must be scored in parts that fit in the memory limit.
func TestMemoryLimit(t *testing.T) {
	const limit = 4 << 20
	var eng *meter.Engine
	wrap := func(e engine.Engine) engine.Engine { eng = meter.New(e); return eng }
	backbone, err := model.Open(modeltest.Dir(t), model.Options{Threads: 1, MaxMemory: limit, Wrap: wrap})
	if err != nil {
		t.Fatal(err)
	}
	defer backbone.Close()
	b := New(backbone, Limits{}, nil)
	replies, err := b.Infer(t.Context(), Query{Source: []int32{5, 1}, Targets: slices.Repeat([][]int32{{5, 1}}, 2000)})
	b.Close()
	if err != nil || len(replies[0].Losses) != 2000 || 4*eng.PeakElems() > limit {
		t.Errorf("got %v and a peak of %d bytes, want 2000 losses within %d", err, 4*eng.PeakElems(), limit)
	}
}

func TestPanicFailsOneRequest(t *testing.T) {
	withStepper(t, Limits{}, func(t *testing.T, s stepper) {
		// The head lacks a threshold, which NewAdapter would reject.
		head := &adapter.Head{Weight: make([]float32, 2*modeltest.DModel), Bias: []float32{0, 0}, MultiLabel: true}
		head.Thresholds = []float32{0.5}
		broken, stop := generation(0), generation(3)
		broken.Adapter = &Adapter{weights: adapter.Weights{Head: head}}
		stop.Stop = func([]int32) bool { panic("bug") }

		var replies [2][]model.Reply
		for i := range replies {
			go func() {
				var err error
				if replies[i], err = s.Infer(t.Context(), generation(6), generation(4)); err != nil {
					t.Error(err)
				}
			}()
			if synctest.Wait(); i == 0 {
				s.drain()
			}
		}
		failing := []chan error{s.submit(t.Context(), broken), s.submit(t.Context(), stop)}
		if sizes := s.drain(); sizes[1] != 4 {
			t.Errorf("got steps of %v queries, want all 4 in the second", sizes)
		}
		for _, done := range failing {
			if _, ok := errors.AsType[*panics.Error](<-done); !ok {
				t.Error("a request that panics does not report it")
			}
		}
		if !reflect.DeepEqual(replies[0], replies[1]) || s.Waiting() != 0 {
			t.Errorf("got %v with %d waiting, want %v", replies[1], s.Waiting(), replies[0])
		}
	})
}
