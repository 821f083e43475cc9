package coordinator

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"math"
	"regexp"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/fsm"
	"github.com/dptune/dpt/coordinator/fsm/fsmpb"
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/internal/injected"
)

// jobName is what a job's name must be: it names a directory too.
var jobName = regexp.MustCompile(`^[A-Za-z0-9_][A-Za-z0-9._-]{0,199}$`)

// refuseUnlessLeader refuses what only the leader can do, and with queue what only a coordinator
// that serves a queue can do. After it, the state machine holds all that was ever acknowledged.
func (f *service) refuseUnlessLeader(ctx context.Context, queue bool) error {
	switch {
	case !f.node.IsLeader() || !injected.Enabled(injected.ServeStaleRead) && f.node.ConfirmLeadership(ctx) != nil:
		return f.redirect()
	case queue && !f.serve:
		return status.Error(codes.FailedPrecondition,
			"this coordinator runs the one job that it was started with; one started with --serve takes others")
	}
	return nil
}

// Submit implements coordpb.JobsServer.
func (f *service) Submit(ctx context.Context, m *coordpb.SubmitJob) (*coordpb.Job, error) {
	if err := f.refuseUnlessLeader(ctx, true); err != nil {
		return nil, err
	}
	if !jobName.MatchString(m.Name) {
		return nil, status.Errorf(codes.InvalidArgument, "job name %q, want 1 to 200 letters, digits, dots, hyphens "+
			"and underscores, the first no dot or hyphen", m.Name)
	}
	if strings.EqualFold(m.Name, f.reserved) {
		return nil, status.Errorf(codes.InvalidArgument, "job name %q is that of the directory with the "+
			"coordinator's log, want another", m.Name)
	}
	s, err := job.ParseRequest(m.Settings)
	if err != nil {
		return nil, status.Errorf(codes.InvalidArgument, "job %s: %v", m.Name, err)
	}
	request, err := s.Request()
	if err != nil {
		return nil, status.Errorf(codes.InvalidArgument, "job %s: %v", m.Name, err)
	}
	if have := f.job(m.Name); have != nil {
		return f.resubmitted(have, m.Name, request)
	}
	if err := f.checkFiles(ctx, m.Name, s); err != nil {
		return nil, err
	}
	var id [8]byte
	if _, err := rand.Read(id[:]); err != nil {
		return nil, status.Errorf(codes.Internal, "name the job: %v", err)
	}
	err = f.node.Propose(jobQueued(hex.EncodeToString(id[:]), m.Name, request)).Wait()
	have := f.job(m.Name)
	switch {
	case errors.Is(err, fsm.ErrRejected) && have != nil: // another call came first
		return f.resubmitted(have, m.Name, request)
	case errors.Is(err, fsm.ErrRejected):
		return nil, status.Error(codes.FailedPrecondition, err.Error())
	case err != nil:
		return nil, status.Error(codes.Unavailable, err.Error())
	case have == nil:
		return nil, status.Errorf(codes.Internal, "job %s is in the log and in no queue", m.Name)
	}
	f.logger.Info("job queued", "job", m.Name, "id", have.Id)
	return have, nil
}

// checkFiles refuses a job whose model or data is not on this replica's machine. The file system
// may take longer than the caller waits.
func (f *service) checkFiles(ctx context.Context, name string, s job.Settings) error {
	checked := make(chan error, 1)
	go func() {
		if f.findData != nil {
			s.Data = f.findData(s.Data)
		}
		checked <- s.CheckFiles()
	}()
	select {
	case err := <-checked:
		if err != nil {
			return status.Errorf(codes.InvalidArgument, "job %s: %v; the paths are those on the coordinator's machine",
				name, err)
		}
		return nil
	case <-ctx.Done():
		return status.Errorf(codes.DeadlineExceeded, "job %s: the storage of its files does not answer", name)
	}
}

// resubmitted answers a job that is submitted for the second time.
func (f *service) resubmitted(have *coordpb.Job, name string, request []byte) (*coordpb.Job, error) {
	same := false
	f.node.View(func(m *fsm.Machine) {
		for _, q := range append(slices.Clone(m.Queue()), m.Request()) {
			same = same || q.Name == name && string(q.Request) == string(request)
		}
		for _, e := range m.Ended() {
			same = same || e.Name == name && string(e.Request) == string(request)
		}
	})
	if !same {
		return nil, status.Errorf(codes.AlreadyExists, "job %s is %s with other settings, want another name",
			name, have.Status)
	}
	return have, nil
}

// List implements coordpb.JobsServer.
func (f *service) List(ctx context.Context, m *coordpb.ListJobs) (*coordpb.JobList, error) {
	if err := f.refuseUnlessLeader(ctx, false); err != nil {
		return nil, err
	}
	wanted := map[string]bool{}
	for _, n := range m.Names {
		wanted[n] = true
	}
	all := len(wanted) == 0
	list := &coordpb.JobList{
		Workers: f.readyWorkers.Load(),
		Leader:  f.node.ID(),
		Time:    time.Now().UnixNano(),
		Version: f.version,
		Jobs:    f.jobs(m.Evaluations, func(id, name string) bool { return all || wanted[name] || wanted[id] }),
	}
	list.Cluster, _ = f.board.read(math.MaxInt64)
	for _, j := range list.Jobs {
		if j.Status != string(fsm.Running) || j.Step == 0 {
			continue
		}
		// The recorder may be a few steps behind.
		last, err := f.steps(j, j.Step-recentSteps, j.Step, recentSteps)
		if err == nil && len(last) > 0 { // the log says what is wrong; the rest of the list is good
			j.Last = last[len(last)-1]
		}
	}
	return list, nil
}

// Cancel implements coordpb.JobsServer.
func (f *service) Cancel(ctx context.Context, m *coordpb.CancelJob) (*coordpb.Job, error) {
	cancel := func(id string) *fsmpb.Entry { return jobCancelled(id, "") }
	return f.changeJob(ctx, m.Job, cancel, "cancelled", "one that waits or runs")
}

// Prioritize implements coordpb.JobsServer.
func (f *service) Prioritize(ctx context.Context, m *coordpb.PrioritizeJob) (*coordpb.Job, error) {
	return f.changeJob(ctx, m.Job, jobPrioritized, "next", "one that waits")
}

// changeJob proposes an entry for a job of the queue, and returns the job as it is then. what the
// job becomes is for the log; want is the kind of job that the entry is for.
func (f *service) changeJob(
	ctx context.Context, of string, entry func(id string) *fsmpb.Entry, what, want string,
) (*coordpb.Job, error) {
	if err := f.refuseUnlessLeader(ctx, true); err != nil {
		return nil, err
	}
	have := f.job(of)
	if have == nil {
		return nil, noSuchJob(of)
	}
	err := f.node.Propose(entry(have.Id)).Wait()
	switch {
	case errors.Is(err, fsm.ErrRejected):
		return nil, status.Errorf(codes.FailedPrecondition, "job %s is %s, want %s",
			have.Name, f.job(have.Id).GetStatus(), want)
	case err != nil:
		return nil, status.Error(codes.Unavailable, err.Error())
	}
	f.logger.Info("job "+what, "job", have.Name, "id", have.Id)
	return f.job(have.Id), nil
}

// job returns the job of a name or id, without its evaluations; nil if there is none.
func (f *service) job(of string) *coordpb.Job {
	found := f.jobs(false, func(id, name string) bool { return id == of || name == of })
	if len(found) == 0 {
		return nil
	}
	return found[len(found)-1]
}

// jobs lists the wanted jobs: those that are over, the one that runs, those that wait.
func (f *service) jobs(evaluations bool, wanted func(id, name string) bool) (list []*coordpb.Job) {
	f.node.View(func(m *fsm.Machine) {
		for _, e := range m.Ended() {
			if !wanted(e.ID, e.Name) {
				continue
			}
			j := &coordpb.Job{
				Id:         e.ID,
				Name:       e.Name,
				Status:     string(e.Status),
				Reason:     e.Reason,
				Step:       int64(e.Step),
				TotalSteps: int64(e.TotalSteps),
				Spec:       e.Spec,
				Seconds:    e.Seconds,
			}
			if j.Reason == "" {
				j.Reason = e.StoppedEarly()
			}
			if len(e.Spec) > 0 {
				j.StateDigest = e.StateDigest.String()
			}
			addEvaluations(j, e.Evaluations, evaluations)
			list = append(list, j)
		}
		id, name := m.JobID(), m.Request().Name
		// A job that came by no queue stands nowhere else once it is over.
		own := m.Started() && name == ""
		if own {
			name = id
		}
		if (own || m.Status() == fsm.Running) && wanted(id, name) {
			j := &coordpb.Job{
				Id:          id,
				Name:        name,
				Status:      string(m.Status()),
				Reason:      m.StoppedEarly(),
				Step:        int64(m.Step()),
				TotalSteps:  int64(m.TotalSteps()),
				Spec:        m.Spec(),
				StateDigest: m.StateDigest().String(),
				Seconds:     m.Seconds(),
			}
			if m.Status() == fsm.Running {
				j.SecondsLeft = secondsLeft(m)
			}
			if e := m.Failure(); e != nil {
				j.Reason = fmt.Sprintf("step %d: %s", e.Step, e.Reason)
			}
			addEvaluations(j, m.Evaluations(), evaluations)
			list = append(list, j)
		}
		for _, q := range m.Queue() {
			if wanted(q.ID, q.Name) {
				list = append(list, &coordpb.Job{Id: q.ID, Name: q.Name, Status: string(fsm.Waiting)})
			}
		}
	})
	return list
}

// addEvaluations adds a job's evaluations, or the best of them only.
func addEvaluations(j *coordpb.Job, list []fsm.Evaluation, all bool) {
	var best *fsm.Best
	for _, e := range list {
		p := protoEvaluation(&e)
		if all {
			j.Evaluations = append(j.Evaluations, p)
		}
		if best.BeatenBy(e) {
			best, j.Best = &fsm.Best{Step: e.Step, Score: e.Score, Loss: e.Loss}, p
		}
	}
}

func protoEvaluation(e *fsm.Evaluation) *coordpb.JobEvaluation {
	return &coordpb.JobEvaluation{
		Step:     int64(e.Step),
		Split:    e.Split,
		Loss:     e.Loss,
		Score:    e.Score,
		Metrics:  e.Metrics,
		Probe:    e.Probe,
		Examples: e.Examples,
		Seconds:  e.Seconds,
	}
}
