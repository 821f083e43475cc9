package job_test

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"

	"github.com/dptune/dpt/coordinator/internal/jobtest"
	"github.com/dptune/dpt/coordinator/job"
)

func request(t *testing.T, change func(s *job.Settings)) []byte {
	t.Helper()
	s := jobtest.Settings()
	change(&s)
	data, err := s.Request()
	if err != nil {
		t.Fatal(err)
	}
	return data
}

// TestCacheLoadsAJobOnce checks that the leader and the recorder share a job until another is
// requested.
func TestCacheLoadsAJobOnce(t *testing.T) {
	c := &job.Cache{Logger: slog.New(slog.DiscardHandler)}
	if j := c.Loaded(); j != nil {
		t.Fatalf("job %s was loaded before any request", j.ID)
	}
	load := func(id string, request []byte) *job.Handle {
		t.Helper()
		j, err := c.Load(t.Context(), id, "name", request)
		if err != nil {
			t.Fatal(err)
		}
		if j.ID != id || c.Loaded() != j {
			t.Errorf("requested %s: got %s, but a different job is cached", id, j.ID)
		}
		return j
	}
	r := request(t, func(s *job.Settings) { s.Seed = 7 })
	first := load("a", r)
	if first.Spec.Seed != 7 {
		t.Errorf("the seed is %d, want the request's, 7", first.Spec.Seed)
	}
	if again := load("a", r); again != first {
		t.Error("the job was loaded twice")
	}
	if other := load("b", r); other == first {
		t.Error("two ids share a job")
	}
	if again := load("a", r); again == first {
		t.Error("more than one job is cached")
	}
}

// TestCacheErrorNamesTheJob: a job that cannot be loaded leaves the one before it in place.
func TestCacheErrorNamesTheJob(t *testing.T) {
	c := &job.Cache{Logger: slog.New(slog.DiscardHandler)}
	held, err := c.Load(t.Context(), "a", "good", request(t, func(*job.Settings) {}))
	if err != nil {
		t.Fatal(err)
	}
	for want, request := range map[string][]byte{
		"job bad: settings: ":                                []byte(`{"Sudo":1}`),
		"job bad: data directory \"nowhere\" does not exist": request(t, func(s *job.Settings) { s.Data = "nowhere" }),
	} {
		if _, err := c.Load(t.Context(), "b", "bad", request); err == nil || !strings.HasPrefix(err.Error(), want) {
			t.Errorf("error %v, want one that starts with %q", err, want)
		}
		if c.Loaded() != held {
			t.Errorf("%q evicted the previous job", want)
		}
	}
	// A failed load is retried.
	if _, err := c.Load(t.Context(), "b", "repaired", request(t, func(*job.Settings) {})); err != nil {
		t.Error(err)
	}
}

// Canceling a load returns even if a file read is blocked.
func TestLoadingCanBeAbandoned(t *testing.T) {
	c := &job.Cache{Logger: slog.New(slog.DiscardHandler)}
	ctx, cancel := context.WithCancelCause(t.Context())
	why := errors.New("it was cancelled")
	cancel(why)
	if _, err := c.Load(ctx, "a", "name", request(t, func(*job.Settings) {})); err != nil && !errors.Is(err, why) {
		t.Errorf("error %v, want %v", err, why)
	}
	if _, err := c.Load(t.Context(), "b", "name", request(t, func(*job.Settings) {})); err != nil {
		t.Error(err)
	}
	if j := c.Loaded(); j == nil || j.ID != "b" {
		t.Errorf("%v is loaded, want b", j)
	}
}

// TestSettingsThatNeedTooMuchMemory checks that such settings fail before the state is allocated.
func TestSettingsThatNeedTooMuchMemory(t *testing.T) {
	s := jobtest.Settings()
	j, err := job.Load(s, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	need := 2 * 12 * int64(j.Spec.Parameters)
	t.Cleanup(job.SetFreeMemory(need))
	if _, err := job.Load(s, slog.New(slog.DiscardHandler)); err != nil {
		t.Errorf("with just enough memory: %v", err)
	}
	job.SetFreeMemory(need - 1)
	if _, err := job.Load(s, slog.New(slog.DiscardHandler)); err == nil ||
		!strings.Contains(err.Error(), "a trainer state of ") {
		t.Errorf("with a byte too little: %v", err)
	}
}
