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

	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/fsm"
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/coordinator/outputs"
)

// A coordinator that serves a queue, and the users who call it while the faults go on.

// Method is a method of the jobs service.
type Method string

// The methods that users call.
const (
	Submit     Method = "submit"
	Cancel     Method = "cancel"
	Prioritize Method = "prioritize"
	List       Method = "list"
)

// Call is one line of a user's script. The user repeats it until a replica answers.
type Call struct {
	After   time.Duration // since the user's last answer
	Method  Method
	Job     string // its name; "" for List
	Rival   bool   // of Submit: with other settings than the name usually has
	Replica int    // which one is asked first, from 0
	Relayed bool   // a replica that does not lead relays the call
}

func (c Call) String() string {
	if c.Rival {
		return fmt.Sprintf("%s a rival of %s", c.Method, c.Job)
	}
	return strings.TrimSpace(fmt.Sprintf("%s %s", c.Method, c.Job))
}

// jobNames are the jobs that users submit: fewer than the log keeps whole when they have ended, so
// that every replica can write the outputs of all.
var jobNames = []string{"a", "b", "c"}

// queuePoll is the time between two looks at a queue that has jobs left.
const queuePoll = 400 * time.Millisecond

// userHost is the machine of user i, from 0.
func userHost(i int) string { return fmt.Sprintf("w%d", 95+i) }

// drawUsers draws the scripts of two users. Each job is submitted early, and the other calls fall
// among the faults.
func (p *Plan) drawUsers(r *rand.Rand) {
	p.Users = make([][]Call, 2)
	add := func(c Call, within time.Duration) {
		c.After, c.Replica, c.Relayed = between(r, 0, within), r.IntN(p.Replicas), r.IntN(3) == 0
		user := r.IntN(len(p.Users))
		p.Users[user] = append(p.Users[user], c)
	}
	for _, name := range jobNames {
		add(Call{Method: Submit, Job: name, Rival: r.IntN(8) == 0}, faultWindow/5)
	}
	for range 4 + r.IntN(12) {
		c := Call{Method: pick(r, []Method{List, List, List, List, Submit, Cancel, Prioritize, Prioritize})}
		if c.Method != List {
			c.Job, c.Rival = pick(r, jobNames), c.Method == Submit && r.IntN(2) == 0
		}
		add(c, pick(r, []time.Duration{10 * time.Millisecond, faultWindow / 3}))
	}
}

// UndisturbedQueues returns plans without faults that together run every job that a queue may come
// to run: of each name, with either settings, from either data.
func UndisturbedQueues() (plans []Plan) {
	for _, rival := range []bool{false, true} {
		p := Undisturbed(false)
		p.Users = make([][]Call, 1)
		var differ []Flaw
		for _, name := range jobNames {
			p.Users[0] = append(p.Users[0], Call{Method: Submit, Job: name, Rival: rival})
			differ = append(differ, Flaw{Kind: Different, Host: "c1", Job: name})
		}
		plans = append(plans, p)
		p.Flaws = differ
		plans = append(plans, p)
	}
	return plans
}

// settingsOf returns what a user submits: one epoch of the usual job, from a seed of its own. The
// first job is evaluated. A job's name stands for its data: see process.findData.
func settingsOf(c Call) job.Settings {
	s := (&Plan{Evaluate: c.Job == jobNames[0]}).settings()
	s.Data, s.Epochs, s.Seed = c.Job, 1, uint64(2*slices.Index(jobNames, c.Job))
	if c.Rival {
		s.Seed++
	}
	return s
}

// useQueue plays the users' scripts. After the last remedy it waits until all jobs are over and the
// replicas have their outputs, checks them, and closes w.drained.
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

	// Nobody waits for storage that never answers: such a job can always be cancelled.
	u := w.newClient(adminHost)
	defer u.close()
	for _, f := range w.plan.Flaws {
		if f.Kind == Blocking && f.For == 0 {
			w.call(u, Call{Method: Cancel, Job: f.Job})
		}
	}
	jobs := w.call(u, Call{Method: List})
	for slices.ContainsFunc(jobs, func(j *coordpb.Job) bool { return !isOver(fsm.Status(j.Status)) }) {
		w.sleep(queuePoll)
		jobs = w.call(u, Call{Method: List})
	}
	for _, j := range jobs {
		w.checkEnded(j)
	}
	close(w.drained)
}

// call makes a call until a replica answers it or the run is over, and adds each attempt that may
// have had an effect to the history. It returns the jobs of a List.
func (w *world) call(u *client, c Call) (jobs []*coordpb.Job) {
	u.askInTurn(c.Replica, func(ctx context.Context, conn *grpc.ClientConn) bool {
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
			return c.Method == Submit && code == codes.DeadlineExceeded && w.plan.hasFlaw("", c.Job) // gives up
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

// isRedirect reports whether a replica has refused a call because it does not lead.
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
		if m.Settings, err = settingsOf(c).Request(); err == nil {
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

// checkEnded checks a job that is over. It may fail only for its own files, or for a replica that
// has crashed twice while loading the job. Of a finished job, each replica that has its files
// writes the outputs of the undisturbed run.
func (w *world) checkEnded(j *coordpb.Job) {
	switch fsm.Status(j.Status) {
	case fsm.Failed:
		w.record("job %s has failed: %s", j.Name, j.Reason)
		if j.Reason == "" || !w.plan.hasFlaw("", j.Name) && !strings.Contains(j.Reason, "while loading the job") {
			w.violation("job %s has failed, and its files are good: %q", j.Name, j.Reason)
		}
	case fsm.Finished:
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
		p, l := w.current[replica], w.ledgerOf(j.Spec)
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
