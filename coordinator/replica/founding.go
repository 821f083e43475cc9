package replica

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"

	"github.com/dptune/dpt/internal/injected"
)

const (
	// askTimeout bounds a question to another replica.
	askTimeout = 3 * time.Second
	// foundingPause is the shortest pause between two rounds of questions; it doubles up to
	// maxFoundingPause.
	foundingPause    = 50 * time.Millisecond
	maxFoundingPause = time.Second
)

// A replica with an empty directory does not know whether it is one of a new cluster's, or has lost
// its disk. So it founds a cluster only when all replicas of --peers answer and none has a log.
// Else it waits until the leader of the cluster that is there admits it; until then it neither
// votes nor acknowledges anything, because it has forgotten what it had promised.

// identity returns a copy of this replica's identity.
func (n *Node) identity() identity {
	n.identityMu.Lock()
	defer n.identityMu.Unlock()
	return *n.self
}

// Cluster names the cluster that this replica is part of; "" if it is part of none.
func (n *Node) Cluster() string { return clusterName(n.identity().Cluster) }

// hello is this replica's greeting to another.
func (n *Node) hello(to raft.ServerID) *hello {
	i, p := n.identity(), n.book.get(to)
	return &hello{
		From:        i.Replica,
		Addr:        n.addr,
		Incarnation: i.Incarnation,
		To:          string(to),
		Cluster:     i.Cluster,
		Founders:    i.Founders,
		Admitted:    p.admitted,
		Since:       p.since,
	}
}

// judge answers another replica's greeting. A greeting from the cluster that this replica has
// founded or was admitted to makes it part of that.
func (n *Node) judge(h *hello) *answer {
	// A replica that is entering one cluster must not pass for new, and so help to found another.
	n.entering <- struct{}{}
	<-n.entering
	i, a := n.identity(), &answer{Replica: string(n.id)}
	if h.To != a.Replica {
		a.Refusal = fmt.Sprintf("this is replica %s, not %s", a.Replica, h.To)
		return a
	}
	if i.Cluster == "" && h.Cluster != "" {
		var err error
		switch {
		case foundedAs(h.Founders, i.Replica, i.Incarnation):
			err = n.enter(identity{Cluster: h.Cluster, Founders: h.Founders})
		case h.Admitted == i.Incarnation || injected.Enabled(injected.IgnoreLostDisk):
			err = n.enter(identity{Cluster: h.Cluster, Since: h.Since})
		}
		if err != nil {
			a.Refusal = err.Error()
			return a
		}
		i = n.identity()
	}
	a.ClusterName = clusterName(i.Cluster)
	switch {
	case i.Cluster == "":
		a.Incarnation, a.Addr = i.Incarnation, n.addr
		a.Refusal = fmt.Sprintf("replica %s has no log", i.Replica)
	case h.Cluster == "":
		a.Refusal = fmt.Sprintf("replica %s is part of cluster %s", i.Replica, a.ClusterName)
		if foundedAs(i.Founders, h.From, h.Incarnation) {
			a.Cluster, a.Founders = i.Cluster, i.Founders
		}
	case h.Cluster != i.Cluster:
		a.Refusal = fmt.Sprintf("the log of replica %s is of cluster %s, that of replica %s of cluster %s: "+
			"one of them needs another --data-dir", i.Replica, a.ClusterName, h.From, clusterName(h.Cluster))
	default:
		n.book.found(raft.ServerID(h.From), h.Addr)
	}
	return a
}

// enter makes this replica part of a cluster, which i names, unless it is part of one already.
func (n *Node) enter(i identity) error {
	select {
	case <-n.started:
	default:
		return fmt.Errorf("replica %s is starting", n.id)
	}
	n.entering <- struct{}{}
	defer func() { <-n.entering }()
	old := n.identity()
	if old.Cluster != "" {
		return nil
	}
	i.Replica, i.Incarnation = old.Replica, old.Incarnation
	if err := i.save(n.log); err != nil {
		return err
	}
	n.machine.admittedAfter(i.Since)

	// The first entry comes before any other replica's message, which the identity lets in.
	if len(i.Founders) > 0 {
		if !n.transport.appendFirst(foundingEntry(i.Founders)) {
			return cmp.Or(n.log.err(), raft.ErrRaftShutdown)
		}
	}
	n.identityMu.Lock()
	n.self = &i
	n.identityMu.Unlock()
	n.logger.Info("this replica is part of a cluster", "replica", i.Replica, "cluster", clusterName(i.Cluster),
		"founded", len(i.Founders) > 0)
	if len(i.Founders) > 0 && i.Founders[0].ID == i.Replica {
		n.transport.campaign() // nobody has to wait for a leader that never was
	}
	return nil
}

// foundingEntry is the first entry of a cluster's log, as raft.BootstrapCluster makes it. Every
// founder writes the same, so it does not matter which is first.
func foundingEntry(founders []founder) *raft.Log {
	members := raft.EncodeConfiguration(configuration(founders))
	return &raft.Log{Index: 1, Term: 1, Type: raft.LogConfiguration, Data: members}
}

// termKey is where raft keeps its term in the log's file.
var termKey = []byte("CurrentTerm")

// completeFounding gives a founder's log its first term and entry before raft starts, unless it has
// entries or has seen an election. These are two writes: raft.BootstrapCluster refuses a log that a
// crash has left between them, and raft then waits for ever.
func completeFounding(log *checkedLog, founders []founder) error {
	last, err := log.LastIndex()
	if err != nil || last > 0 || len(founders) == 0 {
		return err
	}
	term, err := log.GetUint64(termKey)
	if err != nil && !errors.Is(err, raftboltdb.ErrKeyNotFound) {
		return err
	}
	entry := foundingEntry(founders)
	if term > entry.Term || term > 0 && injected.Enabled(injected.SkipBootstrapRecovery) {
		return nil
	}
	if err := log.SetUint64(termKey, entry.Term); err != nil {
		return err
	}
	return log.StoreLog(entry)
}

// ask greets another replica and returns its answer, which a refusal has too. Without one the error
// says why.
func (n *Node) ask(ctx context.Context, id raft.ServerID) (*answer, error) {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	c, a, err := n.stream.connect(ctx, id)
	if refused, ok := errors.AsType[*refusedError](err); ok {
		return &refused.answer, err
	} else if err != nil {
		return nil, err
	}
	return a, c.Close()
}

// found asks the other replicas until this one is part of a cluster. It founds one with them when
// all of them have answered that they have no log.
func (n *Node) found(ctx context.Context) {
	var unconfirmed []founder // of the last round that was complete and slow
	for pause := foundingPause; ; pause = min(2*pause, maxFoundingPause) {
		i := n.identity()
		if i.Cluster != "" {
			return
		}
		founders := []founder{{ID: i.Replica, Addr: n.addr, Incarnation: i.Incarnation}}
		var founded *answer
		began := time.Now()
		for _, p := range n.peers {
			if p.ID == i.Replica {
				continue
			}
			switch a, _ := n.ask(ctx, raft.ServerID(p.ID)); {
			case a == nil:
			case a.isNew():
				founders = append(founders, founder{ID: a.Replica, Addr: a.Addr, Incarnation: a.Incarnation})
			case a.Cluster != "":
				founded = a
			}
		}
		var err error
		switch {
		case founded != nil:
			err = n.enter(identity{Cluster: founded.Cluster, Founders: founded.Founders})
		case len(founders) == len(n.peers):
			slices.SortFunc(founders, func(a, b founder) int { return cmp.Compare(a.ID, b.ID) })
			// While one answer was late, another replica may have come back with a new disk. The
			// others would found a second cluster with that one.
			if time.Since(began) > foundingPause && !slices.Equal(founders, unconfirmed) {
				unconfirmed = founders
				continue
			}
			err = n.enter(identity{Cluster: clusterOf(founders), Founders: founders})
		}
		if err != nil && !deposed(err) {
			n.fail(fmt.Errorf("found a cluster: %w", err))
			return
		}
		select {
		case <-time.After(pause):
		case <-ctx.Done():
			return
		}
	}
}
