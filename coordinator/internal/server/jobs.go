package server

import (
	"context"
	"encoding/json"
	"errors"
	"math"
	"regexp"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/ids"
	"github.com/dptune/dpt/coordinator/internal/entry"
	"github.com/dptune/dpt/coordinator/internal/fsm"
	"github.com/dptune/dpt/coordinator/internal/fsm/fsmpb"
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/coordinator/outputs"
	"github.com/dptune/dpt/internal/injected"
	"github.com/dptune/dpt/internal/redact"
)

// jobName matches valid job names, which are also used as directory names.
var jobName = regexp.MustCompile(`^[A-Za-z0-9_][A-Za-z0-9._-]{0,199}$`)

// requireLeader confirms leadership with a quorum, so that subsequent reads are linearizable. If
// queue is set, it also requires queue mode.
func (srv *Server) requireLeader(ctx context.Context, queue bool) error {
	if !srv.node.IsLeader() {
		return srv.redirect()
	}
	if !injected.Enabled(injected.ServeStaleRead) {
		if err := srv.node.ConfirmLeadership(ctx); err != nil {
			return srv.redirect()
		}
	}

	if queue && srv.opts.Policy.OwnJob {
		return status.Error(codes.FailedPrecondition,
			"this coordinator runs a single job; start one in queue mode to submit or manage jobs")
	}
	return nil
}

// Submit implements coordpb.JobsServer.
func (srv *Server) Submit(ctx context.Context, m *coordpb.SubmitJob) (*coordpb.Job, error) {
	if err := srv.requireLeader(ctx, true); err != nil {
		return nil, err
	}
	if !jobName.MatchString(m.Name) {
		return nil, status.Errorf(codes.InvalidArgument, "job name %q, want 1 to 200 letters, digits, dots, hyphens "+
			"and underscores, not starting with a dot or hyphen", m.Name)
	}
	if strings.EqualFold(m.Name, srv.opts.ReservedName) {
		return nil, status.Errorf(codes.InvalidArgument, "job name %q is reserved for the state directory; choose "+
			"another name", m.Name)
	}

	s, err := job.ParseRequest(m.Settings)
	if err != nil {
		return nil, status.Errorf(codes.InvalidArgument, "job %s: %v", m.Name, err)
	}

	request, err := s.Request()
	if err != nil {
		return nil, status.Errorf(codes.InvalidArgument, "job %s: %v", m.Name, err)
	}
	if existing := srv.job(m.Name); existing != nil {
		return srv.resubmitted(existing, m.Name, request)
	}
	if err := srv.checkFiles(ctx, m.Name, s); err != nil {
		return nil, err
	}

	queued := entry.JobQueued(ids.NewJobID(), m.Name, request)
	err = srv.node.Propose(queued).Wait()
	existing := srv.job(m.Name)
	switch {
	case errors.Is(err, fsm.ErrRejected) && existing != nil: // A concurrent call submitted it first.
		return srv.resubmitted(existing, m.Name, request)
	case errors.Is(err, fsm.ErrRejected):
		return nil, status.Error(codes.FailedPrecondition, err.Error())
	case err != nil:
		return nil, status.Error(codes.Unavailable, err.Error())
	case existing == nil:
		return nil, status.Errorf(codes.Internal, "job %s was committed but is missing from the queue", m.Name)
	}

	srv.logger.Info("job queued", "job", m.Name, "id", existing.Id)
	return existing, nil
}

// Inspect implements coordpb.JobsServer.
func (srv *Server) Inspect(ctx context.Context, m *coordpb.InspectFiles) (*coordpb.FileDescription, error) {
	if err := srv.requireLeader(ctx, true); err != nil {
		return nil, err
	}

	files := job.Files{Model: m.Model, Adapter: m.Adapter}
	if len(m.Data) > 0 {
		if err := json.Unmarshal(m.Data, &files.Data); err != nil {
			return nil, status.Errorf(codes.InvalidArgument, "decode the query of the data: %v", err)
		}
	}

	description, err := srv.opts.InspectFiles(ctx, files)
	if err != nil {
		srv.logger.Warn("cannot inspect the files of a job", "reason", err)
		code := codes.InvalidArgument
		if job.IsUnavailable(err) && !job.IsEnvironmental(err) {
			code = codes.Aborted // The hub may recover, so the client's error must not be permanent.
		}
		return nil, status.Error(code, redact.Message(err))
	}

	encoded, err := json.Marshal(description)
	if err != nil {
		return nil, status.Errorf(codes.Internal, "encode the description: %v", err)
	}
	return &coordpb.FileDescription{Description: encoded}, nil
}

// checkFiles verifies that the job's model and data exist on this replica. It returns when ctx is
// canceled, even if the file system hangs.
func (srv *Server) checkFiles(ctx context.Context, name string, s job.Settings) error {
	checked := make(chan error, 1)
	go func() {
		defer func() {
			if p := recover(); p != nil {
				srv.logger.Error("panic while checking a job's files", "job", name, "reason", p)
				checked <- errors.New("its files cannot be read; see the coordinator's log")
			}
		}()

		if srv.opts.FindData != nil {
			s.Data = srv.opts.FindData(s.Data)
		}

		err := s.CheckRoots(srv.opts.DataRoots)
		if err == nil {
			err = s.CheckFiles(srv.opts.DataRoots)
		}
		checked <- err
	}()

	select {
	case err := <-checked:
		if err != nil {
			return status.Errorf(codes.InvalidArgument, "job %s: %v; paths are resolved on the coordinator's machine",
				name, redact.Message(err))
		}
		return nil
	case <-ctx.Done():
		return status.Errorf(codes.DeadlineExceeded, "job %s: timed out accessing its files", name)
	}
}

// resubmitted returns the existing job if its settings match, which makes Submit idempotent.
func (srv *Server) resubmitted(existing *coordpb.Job, name string, request []byte) (*coordpb.Job, error) {
	matches := func(q fsm.Queued) bool { return q.Name == name && string(q.Request) == string(request) }
	same := false
	srv.node.View(func(m *fsm.Machine) {
		for _, q := range append(slices.Clone(m.Queue()), m.Request()) {
			same = same || matches(q)
		}
		for _, e := range m.Ended() {
			same = same || matches(e.Queued)
		}
	})

	if !same {
		return nil, status.Errorf(codes.AlreadyExists, "job %s is already %s with other settings; choose another name",
			name, existing.Status)
	}
	return existing, nil
}

// List implements coordpb.JobsServer.
func (srv *Server) List(ctx context.Context, m *coordpb.ListJobs) (*coordpb.JobList, error) {
	if err := srv.requireCurrentJobs(ctx); err != nil {
		return nil, err
	}

	wanted := map[string]bool{}
	for _, n := range m.Names {
		wanted[n] = true
	}

	matches := func(id, name string) bool { return len(wanted) == 0 || wanted[name] || wanted[id] }
	list := &coordpb.JobList{
		Workers: srv.opts.Status.ReadyWorkers.Load(),
		Time:    time.Now().UnixNano(),
		Version: srv.opts.Version,
		Jobs:    srv.jobs(m.Evaluations, matches),
	}

	if len(wanted) == 0 && len(list.Jobs) == 0 && srv.opts.Status.Starting.Load() {
		return nil, status.Error(codes.Unavailable, "the coordinator is starting") // It submits its job first.
	}

	list.Leader, _ = srv.node.Leader()
	list.Cluster, _ = srv.opts.Status.Read(math.MaxInt64)
	for _, j := range list.Jobs {
		j.Last = j.Computed
		if j.Status != string(fsm.Running) || j.Step == 0 || j.Last != nil {
			continue
		}
		// The recorder may be a few steps behind.
		last, err := srv.steps(j, j.Step-recentSteps, j.Step, recentSteps)
		if err == nil && len(last) > 0 { // Errors are logged and do not fail the listing.
			j.Last = last[len(last)-1]
		}
	}

	return list, nil
}

// Cancel implements coordpb.JobsServer.
func (srv *Server) Cancel(ctx context.Context, m *coordpb.CancelJob) (*coordpb.Job, error) {
	cancel := func(id string) *fsmpb.Entry { return entry.JobCancelled(id, "") }
	return srv.changeJob(ctx, m.Job, cancel, "cancelled", "a queued or running job")
}

// Prioritize implements coordpb.JobsServer.
func (srv *Server) Prioritize(ctx context.Context, m *coordpb.PrioritizeJob) (*coordpb.Job, error) {
	return srv.changeJob(ctx, m.Job, entry.JobPrioritized, "prioritized", "a queued job")
}

// changeJob commits an entry for a job and returns the updated job. what describes the change for
// the log, and want describes the eligible jobs for errors.
func (srv *Server) changeJob(
	ctx context.Context, ref string, entry func(id string) *fsmpb.Entry, what, want string,
) (*coordpb.Job, error) {
	if err := srv.requireLeader(ctx, true); err != nil {
		return nil, err
	}

	existing := srv.job(ref)
	if existing == nil {
		return nil, noSuchJob(ref)
	}

	err := srv.node.Propose(entry(existing.Id)).Wait()
	switch {
	case errors.Is(err, fsm.ErrRejected):
		return nil, status.Errorf(codes.FailedPrecondition, "job %s is %s, want %s",
			existing.Name, srv.job(existing.Id).GetStatus(), want)
	case err != nil:
		return nil, status.Error(codes.Unavailable, err.Error())
	}

	srv.logger.Info("job "+what, "job", existing.Name, "id", existing.Id)
	return srv.job(existing.Id), nil
}

// job returns the job with the given name or ID, without evaluations, or nil.
func (srv *Server) job(ref string) *coordpb.Job {
	found := srv.jobs(false, func(id, name string) bool { return id == ref || name == ref })
	if len(found) == 0 {
		return nil
	}
	return found[len(found)-1]
}

// jobs lists the matching jobs in the order ended, running, queued, optionally with evaluations.
func (srv *Server) jobs(evaluations bool, wanted func(id, name string) bool) (list []*coordpb.Job) {
	if srv.opts.Status.MayReplace.Load() {
		return nil
	}

	blocked := func(id string) string {
		v, _ := srv.opts.Status.Blocked.Load(id)
		reason, _ := v.(string)
		return reason
	}

	srv.node.View(func(m *fsm.Machine) {
		for _, e := range m.Ended() {
			if wanted(e.ID, e.Name) || e.ResumedAs != "" && wanted(e.ResumedAs, e.Name) {
				list = append(list, outputs.Status(e))
			}
		}

		id := m.JobID()
		name := m.Request().Name
		if m.Status() == fsm.Running && wanted(id, name) {
			j := outputs.Status(m.Summary())
			j.Reason = blocked(id)

			uncommitted := srv.opts.Status.Uncommitted(id, j.Step)
			for _, step := range uncommitted {
				j.Computed = step
				j.Seconds += step.Seconds
			}

			if recent := m.Recent(); len(recent) > 0 {
				stepTime := time.Duration(recent[len(recent)-1].Seconds * float64(time.Second))
				j.SecondsSinceStep = srv.opts.Status.StaleFor(stepTime).Seconds()
			}
			cluster, _ := srv.opts.Status.Read(math.MaxInt64)
			evaluating := cluster.GetEvaluation() != nil && cluster.Generation != 0
			if j.SecondsSinceStep == 0 || evaluating {
				j.SecondsLeft = secondsLeft(m, uncommitted)
			}
			list = append(list, j)
		}

		for _, q := range m.Queue() {
			if wanted(q.ID, q.Name) {
				j := outputs.Status(&fsm.Summary{Queued: q, Status: fsm.Waiting, Reason: blocked(q.ID)})
				if c := q.Checkpoint(); c != nil {
					j.Step = int64(c.Step())
					j.TotalSteps = int64(c.TotalSteps())
					j.FitsHead = fitsHead(c.Spec())
				}
				list = append(list, j)
			}
		}
	})

	if !evaluations {
		for _, j := range list {
			j.Evaluations = nil
		}
	}
	return list
}
