package sim

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"
)

// longOutage is long enough for the monitor to notice that the other replicas commit nothing.
const longOutage = progressTimeout + 5*time.Second

// member returns a fault target that resolves to a replica by its age, with 0 for the newest.
func member(age int) string { return fmt.Sprint(memberPrefix, age) }

const memberPrefix = "member "

// repairPlan returns a plan in which the administrator follows several procedures of the guide to
// replicas, in any order, while other faults hit the cluster.
func repairPlan(seed uint64) Plan {
	r := seededRand(seed, "repairs")
	p := repairedJob()
	p.Seed = seed
	p.CommitWindow = r.IntN(3)
	p.Large = r.IntN(4) == 0
	if r.IntN(3) == 0 {
		p.Compact.Threshold = 1 + r.Uint64N(6)
		p.Compact.Trailing = r.Uint64N(4)
		p.Compact.Interval = 400 * time.Millisecond
	}

	at := between(r, 8*time.Second, 12*time.Second) // The first step has been committed.
	if r.IntN(6) == 0 {
		p.StartsAlone = true
		p.Faults = append(p.Faults, Fault{At: at, Kind: Replicate})
		at += between(r, 0, 6*time.Second)
	}

	procedures := []func(*rand.Rand, time.Duration) time.Duration{
		p.addReimage, p.addSwap, p.addMissedReplacement, p.addRecovery, p.addRecovery, p.addGrowth, p.addGrowth,
		p.addRemoval, p.addNewAddress,
	}
	for range 2 + r.IntN(3) {
		at = pick(r, procedures)(r, at) + between(r, 0, 3*time.Second)
	}

	for range r.IntN(6) {
		f := Fault{At: between(r, 0, at), For: between(r, 50*time.Millisecond, 3*time.Second)}
		f.Kind = pick(r, []Kind{Crash, PowerLoss, Stop, Partition, Congestion})
		f.Host = pick(r, []string{Leader, member(r.IntN(5))})
		if f.Kind == Congestion {
			f.Count = 2000
		}
		p.Faults = append(p.Faults, f)
	}

	// Overlapping outages can leave no majority until the last repair, and no process may give up before then.
	// The monitor still limits the wait whenever a majority runs.
	p.WaitTimeout = max(p.WaitTimeout, p.end()+20*time.Second)

	slices.SortStableFunc(p.Faults, func(a, b Fault) int { return cmp.Compare(a.At, b.At) })
	return p
}

// repairedJob returns a plan without faults, whose job takes about a minute.
func repairedJob() Plan {
	return Plan{
		Replicas: 3, Workers: 1, CommitEvery: 1, Repairs: true, Monitored: true,
		SlowPairs: 1500 * time.Millisecond, WaitTimeout: 2 * time.Minute,
	}
}

// Each of the following methods adds a procedure that begins at the given time, and returns its end.

// addReimage rebuilds a machine from an early image, and leaves it alone with a replica that has missed commits.
func (p *Plan) addReimage(r *rand.Rand, at time.Duration) time.Duration {
	age := r.IntN(3)
	loss := at + 7*time.Second
	p.Faults = append(p.Faults,
		Fault{At: at, For: loss - at + time.Second, Kind: Crash, Host: member(age + 1)},
		Fault{At: loss, For: time.Second, Kind: Reimage, Host: member(age), Count: r.IntN(6), OnlyIfIntact: true},
		Fault{At: loss, For: pick(r, []time.Duration{0, 6 * time.Second}), Kind: Crash, Host: member(age + 2)})
	return loss + 9*time.Second
}

// addSwap adds one replica and removes another while a third is down. That one returns when the leader is lost.
func (p *Plan) addSwap(r *rand.Rand, at time.Duration) time.Duration {
	back := at + between(r, 6*time.Second, 9*time.Second)
	p.Faults = append(p.Faults,
		Fault{At: at, For: back - at, Kind: Outage, Host: Follower},
		Fault{At: at + time.Second, Kind: Grow},
		Fault{At: at + 4*time.Second, Kind: Shrink, Host: Follower},
		Fault{At: back - 100*time.Millisecond, For: longOutage, Kind: Outage, Host: Leader})
	return back
}

// addMissedReplacement replaces a disk. Another follower misses a part of that, and returns when the leader is lost.
func (p *Plan) addMissedReplacement(r *rand.Rand, at time.Duration) time.Duration {
	down, back := at+between(r, time.Second, 2500*time.Millisecond), at+5*time.Second
	p.Faults = append(p.Faults,
		Fault{At: at, For: 100 * time.Millisecond, Kind: LostDisk, Host: member(0), OnlyIfIntact: true},
		Fault{At: down, For: back - down, Kind: Outage, Host: Follower},
		Fault{At: back - 100*time.Millisecond, For: longOutage, Kind: Outage, Host: Leader})
	return back
}

// addRecovery recovers a survivor, which may have been stopped or backed up, on a machine with a wrong clock.
func (p *Plan) addRecovery(r *rand.Rand, at time.Duration) time.Duration {
	host := member(pick(r, []int{0, 0, 1, 2}))
	if r.IntN(4) != 0 {
		kind := pick(r, []Kind{Stop, Backup})
		p.Faults = append(p.Faults, Fault{At: at, For: 3 * time.Second, Kind: kind, Host: host})
	}
	p.Faults = append(p.Faults,
		Fault{At: at + time.Second, Kind: WrongClock, Host: host, Count: r.IntN(13) - 8},
		Fault{At: at + 2*time.Second, For: between(r, 0, time.Second), Kind: Recover, Host: host, Count: 1,
			OnlyIfIntact: true})
	return at + 6*time.Second
}

func (p *Plan) addGrowth(r *rand.Rand, at time.Duration) time.Duration {
	for range 1 + r.IntN(2) {
		p.Faults = append(p.Faults, Fault{At: at, Kind: Grow})
		at += 2 * time.Second
	}
	return at
}

func (p *Plan) addRemoval(r *rand.Rand, at time.Duration) time.Duration {
	p.Faults = append(p.Faults, Fault{At: at, Kind: Shrink, Host: pick(r, []string{Leader, member(r.IntN(5))})})
	return at + time.Second
}

func (p *Plan) addNewAddress(r *rand.Rand, at time.Duration) time.Duration {
	f := Fault{At: at, For: between(r, 0, 2*time.Second), Kind: Readdress, Host: member(r.IntN(5)), OnlyIfIntact: true}
	p.Faults = append(p.Faults, f)
	return at + 6*time.Second
}
