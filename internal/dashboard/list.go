package dashboard

import (
	"context"
	"sync"
	"time"

	"github.com/dptune/dpt/coordinator/coordpb"
)

// listShare is the part of the time that may go into listing jobs, as its inverse: a coordinator
// may remember thousands.
const listShare = 50

// jobList is the coordinator's jobs, looked up for all browsers together.
type jobList struct {
	mu   sync.Mutex
	last *coordpb.JobList // nil before the first
	next time.Time        // when to look again
}

// get returns the jobs as they were at most refreshInterval ago, or longer if there are many.
func (l *jobList) get(ctx context.Context, jobs coordpb.JobsClient) (*coordpb.JobList, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	began := time.Now()
	if began.Before(l.next) {
		return l.last, nil
	}
	list, err := jobs.List(ctx, &coordpb.ListJobs{})
	if err != nil {
		return nil, err
	}
	l.last, l.next = list, began.Add(max(refreshInterval, listShare*time.Since(began)))
	return list, nil
}

// changed makes the next call look again.
func (l *jobList) changed() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.next = time.Time{}
}
