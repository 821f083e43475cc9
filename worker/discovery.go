package worker

import (
	"context"
	"errors"
	"iter"
	"slices"
	"sort"
	"sync"

	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/internal/net/dial"
)

// discovery decides the order in which a worker tries replicas: first the target of the last
// redirect, then the rest in round-robin order, with unresponsive ones last. It is not safe for
// concurrent use.
type discovery struct {
	// addrs returns the configured and learned addresses. Each may resolve to several replicas.
	addrs func() []string
	// targets resolves a host:port. It may be slow and is called concurrently.
	targets func(ctx context.Context, addr string) ([]dial.Target, error)

	leaderHint string          // The target of the last redirect, until it is tried.
	next       int             // The index at which the next round starts.
	silent     map[string]bool // Addresses that timed out on the last attempt.
}

// candidate is a replica to try, or a name that failed to resolve.
type candidate struct {
	dial.Target       // Addr is empty if the dialer resolves the name.
	err         error // The resolution error, if any.
}

// dialed returns the address that identifies a target.
func dialed(t dial.Target) string {
	if t.Addr == "" {
		return t.Name
	}
	return t.Addr
}

// candidates yields each replica once. A redirect recorded during iteration is followed next.
func (d *discovery) candidates(ctx context.Context) iter.Seq[candidate] {
	return func(yield func(candidate) bool) {
		// Continue the rotation, and move unresponsive replicas to the end.
		all := d.resolve(ctx)
		if len(all) > 0 {
			d.next %= len(all)
			all = slices.Concat(all[d.next:], all[:d.next])
		}
		sort.SliceStable(all, func(i, j int) bool {
			return !d.silent[dialed(all[i].Target)] && d.silent[dialed(all[j].Target)]
		})

		known := all
		asked := map[dial.Target]bool{}
		for {
			// Prefer an untried redirect to the next address.
			c := candidate{Target: hinted(d.leaderHint, known)}
			d.leaderHint = ""
			for len(all) > 0 && (c.Name == "" || asked[c.Target]) {
				c = all[0]
				all = all[1:]
			}

			if c.Name == "" || asked[c.Target] {
				return
			}

			asked[c.Target] = true
			d.next++
			if !yield(c) {
				return
			}
		}
	}
}

// hinted returns the target for a redirect. It prefers a known target, so that TLS verifies the
// configured name.
func hinted(addr string, known []candidate) dial.Target {
	for _, c := range known {
		if c.err == nil && c.Addr == addr {
			return c.Target
		}
	}
	return dial.Target{Name: addr}
}

// recordAttempt records the outcome of a session with a replica.
func (d *discovery) recordAttempt(t dial.Target, err error) {
	if d.silent == nil {
		d.silent = map[string]bool{}
	}
	d.silent[dialed(t)] = errors.Is(err, errUnresponsive)
	if leader := coordpb.RedirectOf(err); leader != "" && leader != t.Name && leader != t.Addr {
		d.leaderHint = leader
	}
}

// resolve looks up all names concurrently and returns one candidate per address, in order.
func (d *discovery) resolve(ctx context.Context) []candidate {
	addrs := d.addrs()
	found := make([][]candidate, len(addrs))
	var wait sync.WaitGroup
	for i, addr := range addrs {
		wait.Go(func() {
			targets, err := d.targets(ctx, addr)
			if err != nil {
				found[i] = []candidate{{Target: dial.Target{Name: addr}, err: err}}
			}
			for _, t := range targets {
				found[i] = append(found[i], candidate{Target: t})
			}
		})
	}

	wait.Wait()

	// A learned IP address that a configured name resolves to is the same replica. Keep the name,
	// which TLS verifies.
	var all []candidate
	for _, c := range slices.Concat(found...) {
		if !slices.ContainsFunc(all, func(earlier candidate) bool { return earlier.Addr == c.Name }) {
			all = append(all, c)
		}
	}
	return all
}
