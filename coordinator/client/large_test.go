package client_test

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/coordinator"
	"github.com/dptune/dpt/coordinator/client"
	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/coordtest"
	"github.com/dptune/dpt/coordinator/job"
)

// A request may exceed what the coordinator reads from a new connection, as a sweep's do.
func TestLargeRequest(t *testing.T) {
	addr, _ := coordtest.Start(t, "a", false, func(c *coordinator.Config) { c.Queue = true })
	c, err := client.New(client.Config{Addrs: []string{addr}})
	require.NoError(t, err)
	names := make([]string, 500)
	for i := range names {
		names[i] = fmt.Sprintf("%0100d", i)
	}

	last := names[len(names)-1]
	_, err = c.Submit(t.Context(), last, job.PaperSettings())
	require.NoError(t, err)
	list, err := coordpb.NewJobsClient(c).List(t.Context(), &coordpb.ListJobs{Names: names})
	require.NoError(t, err)
	require.Len(t, list.Jobs, 1)
	assert.Equal(t, last, list.Jobs[0].Name)
}
