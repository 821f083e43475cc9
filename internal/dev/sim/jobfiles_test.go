package sim

import (
	"math/rand/v2"
	"path/filepath"
	"slices"
	"time"

	"github.com/dptune/dpt/coordinator"
	"github.com/dptune/dpt/coordinator/coordpb"
)

// FlawKind is a kind of problem with a job's files.
type FlawKind string

const (
	// Missing files do not exist.
	Missing FlawKind = "missing"
	// Different files hold other examples: those in DifferentData.
	Different FlawKind = "different"
	// Blocking files hang their reader uninterruptibly.
	Blocking FlawKind = "blocking"
)

// DifferentData is the directory in Options.Data that holds other examples of the same task.
const DifferentData = "different"

// Flaw is a problem with one queued job's files on one replica.
type Flaw struct {
	At   time.Duration // The offset from the start of the run.
	For  time.Duration // Zero means permanent.
	Kind FlawKind
	Host string
	Job  string
}

// addFlaws adds up to two flaws. Half begin at time zero, and half are permanent.
func (p *Plan) addFlaws(r *rand.Rand) {
	for range r.IntN(3) {
		p.Flaws = append(p.Flaws, Flaw{
			At:   pick(r, []time.Duration{0, between(r, 0, faultWindow)}),
			For:  pick(r, []time.Duration{0, between(r, time.Millisecond, faultWindow)}),
			Kind: pick(r, []FlawKind{Missing, Different, Different, Blocking}),
			Host: pick(r, p.coordinators()),
			Job:  pick(r, jobNames),
		})

		// Force a failover, because a flaw matters most to a new leader in the middle of a job.
		p.Faults = append(p.Faults, Fault{
			At:    between(r, 0, faultWindow/4),
			For:   between(r, 50*time.Millisecond, faultWindow),
			Kind:  CrashAtPoint,
			Host:  Leader,
			Point: coordinator.HalfPlan,
			Count: 1 + r.IntN(3*len(jobNames)),
		})
	}
}

// addLateMount restarts the replicas of some queues before their storage is mounted again. A leader
// then loads an accepted job whose files are missing. Independent flaws rarely cause that, because a
// job whose files are missing from the start is refused.
func (p *Plan) addLateMount(r *rand.Rand) {
	if !p.usesQueue() || len(p.Flaws) > 0 || r.IntN(3) != 0 {
		return
	}

	at := between(r, faultWindow/8, faultWindow/4)
	for _, host := range p.coordinators() {
		p.Faults = append(p.Faults, Fault{At: at, For: 100 * time.Millisecond, Kind: Crash, Host: host})
		for _, job := range jobNames {
			p.Flaws = append(p.Flaws, Flaw{At: at, For: faultWindow / 2, Kind: Missing, Host: host, Job: job})
		}
	}
}

// hasFlaw reports whether a job's files ever have a flaw on host, or on any host if it is empty.
func (p *Plan) hasFlaw(host, job string) bool {
	return slices.ContainsFunc(p.Flaws, func(f Flaw) bool { return f.Job == job && (host == "" || f.Host == host) })
}

// findData returns the directory that holds a job's data on this replica's machine now.
func (p *process) findData(job string) (dir string) {
	w := p.world
	for _, f := range w.plan.Flaws {
		if f.Host != p.name || f.Job != job || w.now() < f.At || f.For > 0 && w.now() >= f.At+f.For {
			continue
		}

		w.record("%v finds the files of job %s %s", p, job, f.Kind)
		switch {
		case f.Kind == Missing:
			return filepath.Join(w.Data, "missing")
		case f.Kind == Different:
			return filepath.Join(w.Data, DifferentData)
		case f.For > 0:
			w.sleep(f.At + f.For - w.now())
		default:
			<-w.over
		}
	}

	return w.Data
}

// mustRecord reports whether a replica has had, at all times, the files that a job was trained on.
func (w *world) mustRecord(replica string, j *coordpb.Job) bool {
	reference := w.References[specKey(j.Spec)]
	return reference == nil || !reference.Different && !w.plan.hasFlaw(replica, j.Name)
}
