package client_test

import (
	"fmt"
	"testing"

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
	if err != nil {
		t.Fatal(err)
	}
	names := make([]string, 500)
	for i := range names {
		names[i] = fmt.Sprintf("%0100d", i)
	}
	last := names[len(names)-1]
	if _, err := c.Submit(t.Context(), last, job.DefaultSettings()); err != nil {
		t.Fatal(err)
	}
	list, err := coordpb.NewJobsClient(c).List(t.Context(), &coordpb.ListJobs{Names: names})
	if err != nil || len(list.Jobs) != 1 || list.Jobs[0].Name != last {
		t.Errorf("got %v, %v, want only the job %s", list.GetJobs(), err, last)
	}
}
