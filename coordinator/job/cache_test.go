package job_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/coordinator/internal/jobtest"
	"github.com/dptune/dpt/coordinator/job"
)

func request(t *testing.T, change func(s *job.Settings)) []byte {
	t.Helper()
	s := jobtest.Settings()
	change(&s)
	data, err := s.Request()
	require.NoError(t, err)
	return data
}

// TestCacheLoadsAJobOnce checks that the leader and the recorder share a job until another is
// requested.
func TestCacheLoadsAJobOnce(t *testing.T) {
	c := &job.Cache{Logger: slog.New(slog.DiscardHandler)}
	require.Nil(t, c.Loaded(), "a job was loaded before any request")

	load := func(id string, request []byte) *job.Handle {
		t.Helper()
		j, err := c.Load(t.Context(), id, "name", request)
		require.NoError(t, err)
		assert.Equal(t, id, j.ID)
		assert.Samef(t, j, c.Loaded(), "requested %s", id)

		return j
	}

	r := request(t, func(s *job.Settings) { s.Seed = 7 })
	first := load("a", r)
	assert.Equal(t, uint64(7), first.Spec.Seed)
	assert.Same(t, first, load("a", r), "the job was loaded twice")
	assert.NotSame(t, first, load("b", r), "two ids share a job")
	assert.NotSame(t, first, load("a", r), "more than one job is cached")
}

// TestCacheErrorNamesTheJob: a job that cannot be loaded leaves the one before it in place.
func TestCacheErrorNamesTheJob(t *testing.T) {
	c := &job.Cache{Logger: slog.New(slog.DiscardHandler)}
	held, err := c.Load(t.Context(), "a", "good", request(t, func(*job.Settings) {}))
	require.NoError(t, err)
	unknownField := fmt.Appendf(nil, `{"Format":%d,"Sudo":1}`, job.CurrentFormat)
	for want, request := range map[string][]byte{
		"job bad: settings: ":                                unknownField,
		"job bad: data directory \"nowhere\" does not exist": request(t, func(s *job.Settings) { s.Data = "nowhere" }),
	} {
		_, err := c.Load(t.Context(), "b", "bad", request)
		require.Error(t, err)
		assert.Truef(t, strings.HasPrefix(err.Error(), want), "error %v, want one that starts with %q", err, want)
		assert.Samef(t, held, c.Loaded(), "%q evicted the previous job", want)
	}

	// A failed load is retried.
	_, err = c.Load(t.Context(), "b", "repaired", request(t, func(*job.Settings) {}))
	assert.NoError(t, err)
}

// Canceling a load returns even if a file read is blocked.
func TestLoadingCanBeAbandoned(t *testing.T) {
	c := &job.Cache{Logger: slog.New(slog.DiscardHandler)}
	ctx, cancel := context.WithCancelCause(t.Context())
	why := errors.New("it was cancelled")
	cancel(why)
	if _, err := c.Load(ctx, "a", "name", request(t, func(*job.Settings) {})); err != nil {
		assert.ErrorIs(t, err, why)
	}

	_, err := c.Load(t.Context(), "b", "name", request(t, func(*job.Settings) {}))
	assert.NoError(t, err)

	j := c.Loaded()
	require.NotNil(t, j)
	assert.Equal(t, "b", j.ID)
}

// TestSettingsThatNeedTooMuchMemory checks that such settings fail before the state is allocated.
func TestSettingsThatNeedTooMuchMemory(t *testing.T) {
	s := jobtest.Settings()
	j, err := job.Load(s, slog.New(slog.DiscardHandler))
	require.NoError(t, err)
	need := 2 * 12 * int64(j.Spec.Parameters)
	t.Cleanup(job.SetFreeMemory(need))
	_, err = job.Load(s, slog.New(slog.DiscardHandler))
	assert.NoError(t, err, "with just enough memory")

	job.SetFreeMemory(need - 1)
	_, err = job.Load(s, slog.New(slog.DiscardHandler))
	assert.ErrorContains(t, err, "a trainer state of ", "with a byte too little")
}
