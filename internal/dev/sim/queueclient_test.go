package sim

import (
	"context"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"

	"github.com/dptune/dpt/coordinator"
	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/ids"
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/coordinator/outputs"
)

// Method is a method of the jobs service.
type Method string

// The methods that users call.
const (
	Submit     Method = "submit"
	Cancel     Method = "cancel"
	Prioritize Method = "prioritize"
	List       Method = "list"
)

// Call is one step of a client's script. It is retried until a replica responds.
type Call struct {
	After       time.Duration // The delay after the previous response.
	Method      Method
	Job         string // The job name; empty for List.
	Conflicting bool   // Submit different settings under the same name.
	Replica     int    // The index of the first replica to try.
	Relayed     bool   // Ask followers to relay the call.
}

func (c Call) String() string {
	if c.Conflicting {
		return fmt.Sprintf("%s %s with conflicting settings", c.Method, c.Job)
	}
	return strings.TrimSpace(fmt.Sprintf("%s %s", c.Method, c.Job))
}

// jobNames are the jobs that clients submit. There are fewer than the log archives, so every
// replica can write all outputs.
var jobNames = []string{"a", "b", "c"}

// queuePoll is the polling interval while the queue drains.
const queuePoll = 400 * time.Millisecond

// userHost is the machine of user i, from 0.
func userHost(i int) string { return fmt.Sprintf("w%d", 95+i) }

// addUsers generates two client scripts. Jobs are submitted early, and other calls overlap the
// faults.
func (p *Plan) addUsers(r *rand.Rand) {
	p.Users = make([][]Call, 2)
	add := func(c Call, within time.Duration) {
		c.After = between(r, 0, within)
		c.Replica = r.IntN(p.Replicas)
		c.Relayed = r.IntN(3) == 0
		user := r.IntN(len(p.Users))
		p.Users[user] = append(p.Users[user], c)
	}

	for _, name := range jobNames {
		add(Call{Method: Submit, Job: name, Conflicting: r.IntN(8) == 0}, faultWindow/5)
	}

	for range 4 + r.IntN(12) {
		c := Call{Method: pick(r, []Method{List, List, List, List, Submit, Cancel, Prioritize, Prioritize})}
		if c.Method != List {
			c.Job, c.Conflicting = pick(r, jobNames), c.Method == Submit && r.IntN(2) == 0
		}
		add(c, pick(r, []time.Duration{10 * time.Millisecond, faultWindow / 3}))
	}
}

// ReferenceQueuePlans returns fault-free plans that cover every combination of job name, settings
// and data.
func ReferenceQueuePlans() (plans []Plan) {
	for _, rival := range []bool{false, true} {
		p := ReferencePlan(false)
		p.Users = make([][]Call, 1)
		var differ []Flaw
		for _, name := range jobNames {
			p.Users[0] = append(p.Users[0], Call{Method: Submit, Job: name, Conflicting: rival})
			differ = append(differ, Flaw{Kind: Different, Host: "c1", Job: name})
		}
		plans = append(plans, p)
		p.Flaws = differ
		plans = append(plans, p)
	}
	return plans
}

// settingsOf returns the settings for a Submit call: one epoch with a per-job seed. The data path
// is the job name, which process.findData resolves.
func settingsOf(c Call) job.Settings {
	s := (&Plan{Evaluate: c.Job == jobNames[0]}).settings()
	s.Data = c.Job
	s.Epochs = 1
	s.Seed = uint64(2 * slices.Index(jobNames, c.Job))
	if c.Conflicting {
		s.Seed++
	}
	return s
}

// useQueue runs the client scripts, waits for all jobs to end, checks their outputs and closes
// w.drained.
func (w *world) useQueue() {
	var users sync.WaitGroup
	for i, script := range w.plan.Users {
		users.Go(func() {
			u := w.newClient(userHost(i))
			defer u.close()
			for _, c := range script {
				if !w.sleep(c.After) {
					return
				}
				w.call(u, c)
			}
		})
	}

	users.Wait()
	w.sleep(w.plan.end() - w.now())

	// A job whose storage hangs or is missing forever must still be cancelable.
	u := w.newClient(adminHost)
	defer u.close()

	for _, f := range w.plan.Flaws {
		if f.Kind != Different && f.For == 0 {
			w.call(u, Call{Method: Cancel, Job: f.Job})
		}
	}

	jobs := w.call(u, Call{Method: List})
	for slices.ContainsFunc(jobs, func(j *coordpb.Job) bool { return !isOver(coordinator.Status(j.Status)) }) {
		for _, j := range jobs { // The files that a job started with may never return.
			if w.plan.hasFlaw("", j.Name) && strings.Contains(j.Reason, "differs from its committed state") {
				w.call(u, Call{Method: Cancel, Job: j.Name})
			}
		}
		w.sleep(queuePoll)
		jobs = w.call(u, Call{Method: List})
	}

	for _, j := range jobs {
		w.checkEnded(j)
	}

	for _, j := range jobs {
		switch {
		case w.plan.hasFlaw("", j.Name):
		case j.Status != string(coordinator.Finished):
			w.resume(u, j, 0)
		case j.Name == jobNames[0]:
			w.resume(u, j, 2)
		}
	}

	w.idle()
	close(w.drained)
}

// resume resumes an ended job, extending it if epochs is positive. It must match the reference run.
func (w *world) resume(u *client, j *coordpb.Job, epochs int32) {
	w.record("resuming job %s after step %d", j.Name, j.Step)
	u.tryReplicas(0, func(ctx context.Context, conn *grpc.ClientConn) bool {
		_, err := coordpb.NewJobsClient(conn).Resume(ctx, &coordpb.ResumeJob{Job: j.Id, Epochs: epochs})
		return err == nil || status.Code(err) == codes.NotFound // The response to an earlier call was lost.
	})

	for w.sleep(queuePoll) {
		var list *coordpb.JobList
		u.tryReplicas(0, func(ctx context.Context, conn *grpc.ClientConn) bool {
			list, _ = coordpb.NewJobsClient(conn).List(ctx, &coordpb.ListJobs{Names: []string{ids.ResumedID(j.Id)}})
			return list != nil
		})

		for _, now := range list.GetJobs() {
			if now.Step < j.Step {
				w.violation("job %s is at step %d after resuming from step %d", j.Name, now.Step, j.Step)
			}
			if isOver(coordinator.Status(now.Status)) {
				w.checkEnded(now)
				return
			}
		}
	}
}

// call retries c until it gets a response, and records every attempt that may have taken effect. It
// returns the result of a List.
func (w *world) call(u *client, c Call) (jobs []*coordpb.Job) {
	u.tryReplicas(c.Replica, func(ctx context.Context, conn *grpc.ClientConn) bool {
		var reached peer.Peer
		var err error
		began := w.history.tick()
		jobs, err = c.send(ctx, coordpb.NewJobsClient(conn), grpc.Peer(&reached))
		switch code := status.Code(err); {
		case code == codes.Unavailable || code == codes.DeadlineExceeded || code == codes.Canceled:
			if c.Method != List && reached.Addr != nil && !isRedirect(err) {
				w.history.add(c, began, reply{lost: true})
				w.record("%s: %v: no answer", u.host.name, c)
			} else if w.Log {
				w.record("%s: %v: %v", u.host.name, c, err)
			}
			// Stop retrying.
			return c.Method == Submit && code == codes.DeadlineExceeded && w.plan.hasFlaw("", c.Job)
		case code == codes.InvalidArgument && w.plan.hasFlaw("", c.Job):
			w.record("%s: %v: %v", u.host.name, c, err)
		default:
			r := reply{code: code, jobs: entriesOf(jobs)}
			w.history.add(c, began, r)
			w.record("%s: %v: %v %v", u.host.name, c, code, r.jobs)
		}

		return true
	})
	return jobs
}

// isRedirect reports whether a call was rejected by a follower.
func isRedirect(err error) bool {
	return coordpb.RedirectOf(err) != "" || strings.Contains(err.Error(), "knows of no leader")
}

// send makes the call once, and returns the jobs of a List.
func (c Call) send(ctx context.Context, to coordpb.JobsClient, o grpc.CallOption) (_ []*coordpb.Job, err error) {
	if c.Relayed {
		ctx = coordpb.Relayed(ctx)
	}

	switch c.Method {
	case Submit:
		m := &coordpb.SubmitJob{Name: c.Job}
		m.Settings, err = settingsOf(c).Request()
		if err == nil {
			_, err = to.Submit(ctx, m, o)
		}
	case Cancel:
		_, err = to.Cancel(ctx, &coordpb.CancelJob{Job: c.Job}, o)
	case Prioritize:
		_, err = to.Prioritize(ctx, &coordpb.PrioritizeJob{Job: c.Job}, o)
	case List:
		list, err := to.List(ctx, &coordpb.ListJobs{}, o)
		return list.GetJobs(), err
	}

	return nil, err
}

// checkEnded verifies an ended job. It may fail only because of repeated crashes during loading.
// If it finished, every replica with intact files must have the reference outputs.
func (w *world) checkEnded(j *coordpb.Job) {
	switch coordinator.Status(j.Status) {
	case coordinator.Failed:
		w.record("job %s has failed: %s", j.Name, j.Reason)
		if !strings.Contains(j.Reason, "while loading the job") {
			w.violation("job %s was lost to its environment: %q", j.Name, j.Reason)
		}
	case coordinator.Finished:
		for _, name := range w.plan.coordinators() {
			if w.mustRecord(name, j) {
				w.awaitOutputs(name, j)
			}
		}
	}
}

// awaitOutputs waits until a replica has written a finished job's outputs, and checks them.
func (w *world) awaitOutputs(replica string, j *coordpb.Job) {
	w.record("waiting for the outputs of job %s at %s", j.Name, replica)
	for more := true; more; more = w.sleep(queuePoll) {
		w.mu.Lock()
		p := w.current[replica]
		l := w.ledgerOf(j.Spec)
		dir := filepath.Join(p.out, j.Name)
		written, err := outputs.IsRecorded(dir, j.Id)
		if written && !p.dead {
			err = l.checkOutputs(dir, j.StateDigest)
		}
		if err != nil {
			w.violationLocked("%v: job %s: %v", p, j.Name, err)
		}

		done := err != nil || written && !p.dead
		w.mu.Unlock()

		if done {
			return
		}
	}
}
