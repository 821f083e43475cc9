package replica

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/raft"
)

const (
	// membershipTimeout bounds a change of the replicas.
	membershipTimeout = 10 * time.Second
	// reviewInterval is the time between two looks at the members.
	reviewInterval = 500 * time.Millisecond
	// maxLag is how many entries a learner may lack when it gets its vote.
	maxLag = cachedLogs
)

// Member is a replica of raft's configuration, as this one knows it.
type Member struct {
	ID   string
	Addr string // of its raft port
	// Voter of false is a learner: it gets the log, and its vote once it has caught up.
	Voter bool
	// Silent is how long it has not answered this replica, which leads; 0 if it does answer.
	Silent time.Duration
	// Lag is how many entries of the leader's log it lacked when it last answered.
	Lag uint64
}

// Members are the replicas of raft's configuration. Silent and Lag are valid where this replica
// leads.
func (n *Node) Members() ([]Member, error) {
	f := n.raft.GetConfiguration()
	if err := f.Error(); err != nil {
		return nil, fmt.Errorf("raft configuration: %w", err)
	}
	var list []Member
	for _, s := range f.Configuration().Servers {
		list = append(list, n.member(s))
	}
	return list, nil
}

// member is what this replica knows of one of the configuration.
func (n *Node) member(s raft.Server) Member {
	m := Member{ID: string(s.ID), Addr: string(s.Address), Voter: s.Suffrage == raft.Voter}
	if s.ID == n.id || n.Alone() {
		return m
	}
	p := n.book.get(s.ID)
	if len(p.addrs) > 0 {
		m.Addr = p.addrs[0]
	}
	if last := n.raft.LastIndex(); last > p.lastLog {
		m.Lag = last - p.lastLog
	}
	if silent := time.Since(p.contact); silent > 4*n.fresh {
		m.Silent = silent
	}
	return m
}

// ErrNoMajority refuses a change after which no majority of the voters would answer.
var ErrNoMajority = errors.New("fewer than a majority of the replicas that are left would answer")

// checkMajority returns ErrNoMajority, with the silent ones, if too few voters but the given one
// answer this replica, which leads.
func (n *Node) checkMajority(ctx context.Context, members []Member, without string) error {
	voters, silent := 0, []string(nil)
	for _, m := range members {
		if !m.Voter || m.ID == without {
			continue
		}
		voters++
		if m.Silent == 0 {
			continue
		}
		if _, err := n.ask(ctx, raft.ServerID(m.ID)); err != nil {
			silent = append(silent, fmt.Sprintf("%s at %s", m.ID, m.Addr))
		}
	}
	if voters-len(silent) > voters/2 {
		return nil
	}
	return fmt.Errorf("%w: %s do not; start them first", ErrNoMajority, strings.Join(silent, ", "))
}

// Add adds a replica as a learner; it gets its vote once it has caught up. Add returns ErrDeposed
// if this replica does not lead.
func (n *Node) Add(id, addr string) error {
	n.book.found(raft.ServerID(id), addr)
	f := n.raft.AddNonvoter(raft.ServerID(id), raft.ServerAddress(addr), 0, membershipTimeout)
	return membershipError(f)
}

// Remove removes a replica, unless too few of the others answer. It returns ErrDeposed if this
// replica does not lead.
func (n *Node) Remove(ctx context.Context, id string) error {
	members, err := n.Members()
	if err != nil {
		return err
	}
	if err := n.checkMajority(ctx, members, id); err != nil {
		return err
	}
	return membershipError(n.raft.RemoveServer(raft.ServerID(id), 0, membershipTimeout))
}

// membershipError waits for a change of the members, and returns why it failed.
func membershipError(f raft.IndexFuture) error {
	err := f.Error()
	if deposed(err) {
		return fmt.Errorf("%w: %w", ErrDeposed, err)
	}
	return err
}

// manageMembers admits new replicas and gives learners their vote, whenever this replica leads.
func (n *Node) manageMembers(ctx context.Context) {
	ticker := time.NewTicker(reviewInterval)
	defer ticker.Stop()
	var failed string // the last error, which is logged once
	for {
		select {
		case <-ticker.C:
		case <-ctx.Done():
			return
		}
		if !n.IsLeader() {
			continue
		}
		if n.caughtUp.Load() != n.Term() && n.Barrier() != nil {
			continue // the configuration is not known to be committed
		}
		err := n.reviewMembers(ctx)
		if errors.Is(err, ErrDeposed) || ctx.Err() != nil {
			continue
		}
		if err == nil {
			failed = ""
		} else if failed != err.Error() {
			failed = err.Error()
			n.logger.Warn("the replicas were not changed; trying again", "reason", err)
		}
	}
}

// reviewMembers looks at each member, and at each replica of --peers that is none.
func (n *Node) reviewMembers(ctx context.Context) error {
	members, err := n.Members()
	if err != nil {
		return err
	}
	known := map[string]bool{}
	for _, m := range members {
		known[m.ID] = true
		switch {
		case m.ID == string(n.id):
		case m.Silent > 0:
			_, err = n.admitNew(ctx, m.ID, members)
		case !m.Voter && m.Lag <= maxLag:
			n.logger.Info("replica has caught up and gets its vote", "id", m.ID, "address", m.Addr)
			err = n.promote(m.ID)
		}
		if err != nil {
			return err
		}
	}
	var strangers []other
	for _, p := range n.peers {
		if known[p.ID] {
			continue
		}
		a, err := n.admitNew(ctx, p.ID, members)
		if err != nil {
			return err
		}
		strangers = append(strangers, other{id: raft.ServerID(p.ID), answer: a})
	}
	if err := n.checkCluster(strangers, len(members)+len(strangers)); err != nil {
		n.fail(err)
	}
	return nil
}

// promote gives a learner its vote. Its address in raft's configuration stays, as peerBook says.
func (n *Node) promote(id string) error {
	f := n.raft.GetConfiguration()
	if err := f.Error(); err != nil {
		return err
	}
	for _, s := range f.Configuration().Servers {
		if s.ID == raft.ServerID(id) {
			return membershipError(n.raft.AddVoter(s.ID, s.Address, 0, membershipTimeout))
		}
	}
	return nil
}

// admitNew admits a replica that answers and has no log; it returns the answer, nil without one. If
// it was a member before, it has lost its disk and forgotten its votes and what it had
// acknowledged. So a majority of the others first takes its vote away.
//
// It is not removed and added again: raft would send to it from two goroutines for a while, and a
// late snapshot of the older one's would throw the replica back behind entries that it has deleted.
func (n *Node) admitNew(ctx context.Context, id string, members []Member) (*answer, error) {
	a, err := n.ask(ctx, raft.ServerID(id))
	if a == nil || !a.isNew() {
		n.logger.Debug("replica does not answer", "id", id, "reason", err)
		return a, nil
	}
	since := n.raft.LastIndex()
	i := slices.IndexFunc(members, func(m Member) bool { return m.ID == id })
	switch {
	case i < 0:
		err = n.Add(id, a.Addr)
	case members[i].Voter:
		n.logger.Warn("replica has lost its log; it learns before it votes again", "id", id, "address", a.Addr)
		if err = n.checkMajority(ctx, members, id); err == nil {
			err = membershipError(n.raft.DemoteVoter(raft.ServerID(id), 0, membershipTimeout))
		}
	default:
		err = nil
	}
	if err != nil {
		return a, fmt.Errorf("replica %s has no log and was not admitted: %w", id, err)
	}
	n.book.admit(raft.ServerID(id), a.Incarnation, since)
	n.logger.Info("replica admitted; it gets its vote when it has caught up", "id", id, "address", a.Addr)
	if _, err := n.ask(ctx, raft.ServerID(id)); err != nil { // the greeting tells it
		n.logger.Debug("replica not told that it is admitted", "id", id, "reason", err)
	}
	return a, nil
}
