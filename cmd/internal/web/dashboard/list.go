package dashboard

import (
	"context"
	"sync"
	"time"

	"github.com/dptune/dpt/coordinator/coordpb"
)

// listCostFactor limits listing to 1/50 of the time, because there may be thousands of jobs.
const listCostFactor = 50

// jobList caches the job list for all browsers.
type jobList struct {
	mu   sync.Mutex
	last *coordpb.JobList
	next time.Time // next is when the cached list expires.
}

// get returns the cached list, refreshing it if it has expired.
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

	l.last = list
	l.next = began.Add(max(refreshInterval, listCostFactor*time.Since(began)))
	return list, nil
}

func (l *jobList) invalidate() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.next = time.Time{}
}
