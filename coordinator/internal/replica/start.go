package replica

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/hashicorp/raft"
)

// connect creates the transport and sets raft's timeouts to match.
func (n *Node) connect(conf *raft.Config, rep *Replication) raft.Transport {
	if rep == nil {
		// A single replica needs no network and can elect itself immediately.
		_, alone := raft.NewInmemTransport(singleID)
		timeout := 50 * time.Millisecond
		conf.HeartbeatTimeout = timeout
		conf.ElectionTimeout = timeout
		conf.LeaderLeaseTimeout = timeout
		conf.CommitTimeout = 5 * time.Millisecond
		return alone
	}

	// No read relies on the lease, so it can equal the heartbeat timeout. A briefly starved leader
	// then does not step down before an election would start.
	timeout := rep.ElectionTimeout
	if timeout == 0 {
		timeout = DefaultElectionTimeout
	}
	conf.HeartbeatTimeout = timeout
	conf.ElectionTimeout = timeout
	conf.LeaderLeaseTimeout = timeout
	n.fresh = timeout / 2 // raft sends heartbeats every timeout/10 to timeout/5.

	// Pipelining is disabled because it can deadlock (hashicorp/raft, issue 612). After a follower
	// rejects an append, the response reader exits and the sender blocks forever, which stalls
	// replication and shutdown.
	n.book = newPeerBook(rep.Peers)
	n.stream = newRaftStream(n, rep)
	network := raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{
		Stream:          n.stream,
		MaxPool:         3,
		MaxRPCsInFlight: 1,
		Timeout:         ExchangeTimeout,
		Logger:          conf.Logger,
	})
	n.transport = newTransport(network, n)
	return n.transport
}

// start starts raft and the bootstrap and membership tasks.
func (n *Node) start(conf *raft.Config, snapshots raft.SnapshotStore, rep *Replication) (err error) {
	// A corrupt snapshot is reported only if raft cannot start without it.
	var corrupt error
	if dir, ok := snapshots.(*snapshotDir); ok {
		if err := dir.refuseLaterThan(n.log); err != nil {
			return err
		}
		_, corrupt, err = dir.all()
		if err != nil {
			return err
		}
	}

	n.startedEmpty, err = isEmpty(n.log, snapshots)
	if err != nil {
		return fmt.Errorf("read raft's state: %w", err)
	}
	n.joiner.self, err = n.identify(rep, !n.startedEmpty || corrupt != nil)
	if err != nil {
		return err
	}
	n.joiner.awaited.Store(n.joiner.self.Cluster == "")

	if nameOf(n.joiner.self.Server) != n.name {
		// A single coordinator's log seeds a replicated cluster. After a crash before the identity is
		// saved, the next start repeats this.
		self := raft.Server{ID: newServerID(n.name), Address: raft.ServerAddress(n.addr)}
		if err := takeOver(conf, n.log, snapshots, self); err != nil {
			return err
		}
		n.joiner.self = &identity{Server: self.ID, Cluster: rand.Text()}
		if err := n.joiner.self.save(n.log); err != nil {
			return err
		}
		n.logger.Info("converted the log of a single coordinator; start the other replicas with empty "+
			"state directories",
			"replica", n.name)
	}
	n.id = n.joiner.self.Server
	conf.LocalID = n.id

	initial := n.joiner.self.InitialMembers
	if rep == nil {
		initial = []initialMember{{ID: singleID, Addr: singleID}}
	}
	if err := completeBootstrap(n.log, initial); err != nil {
		return err
	}

	logs, err := raft.NewLogCache(cachedLogs, n.log)
	if err != nil {
		return fmt.Errorf("raft log: %w", err)
	}

	snapshots, err = newSupersedingSnapshots(snapshots, logs, n.fail)
	if err != nil {
		return err
	}

	last, err := lastCommand(n.log)
	if err != nil {
		return err
	}

	n.snapshots = snapshots
	n.machine.self = n.id
	n.machine.replayTo(math.MaxUint64) // Replay is incomplete until raft has started.
	transport := n.connect(conf, rep)  // Peers can connect from here on.

	r, err := newRaft(conf, n.machine, logs, n.log, snapshots, transport)
	if err != nil {
		// A corrupt snapshot is the likely cause of a gap in the log.
		return fmt.Errorf("start raft: %w", errors.Join(err, corrupt))
	}

	n.raft = r
	if r.LastIndex() == 0 && (len(initial) > 0 || corrupt != nil) {
		return errors.Join(fmt.Errorf("%w: the log is at term %d but has no entries and no valid snapshot",
			errCorrupt, r.CurrentTerm()), corrupt)
	}
	if r.LastIndex() < n.joiner.self.Since { // It would take itself for its predecessor.
		return fmt.Errorf("%w: an earlier version had not finished copying the log", errCorrupt)
	}

	if rep == nil && !n.hasMember(singleID) {
		return errors.New("its recovery is incomplete; run dpt coord recover again")
	}

	n.machine.join(r.GetConfiguration().Configuration())
	if last <= snapshotIndex(r) {
		last = 0 // The restored snapshot covers the log, so no entry will be replayed.
	}
	n.machine.replayTo(last)
	n.log.running.Store(true)
	close(n.started)
	n.startCompaction()
	if rep == nil {
		return nil
	}

	ctx, stop := context.WithCancel(context.Background())
	n.stopTasks = stop
	if !rep.Join {
		n.tasks.Go(func() { n.joiner.bootstrap(ctx) })
	}

	n.tasks.Go(func() { n.membership.manageMembers(ctx) })
	n.tasks.Go(func() { n.monitor.watchLeader(ctx) })
	return nil
}

// isEmpty reports whether there is neither an entry nor a snapshot.
func isEmpty(log raft.LogStore, snapshots raft.SnapshotStore) (bool, error) {
	last, err := log.LastIndex()
	if err != nil || last > 0 {
		return false, err
	}
	list, err := snapshots.List()
	return len(list) == 0, err
}

// newRaft calls raft.NewRaft and converts a failure of the log, or a panic, into an error.
//
// raft starts its goroutines before it returns, and the first election may write to the log at once.
// The log must therefore end its callers from before the call, which gets a goroutine of its own.
func newRaft(
	conf *raft.Config,
	machine raft.FSM,
	logs raft.LogStore,
	stable *checkedLog,
	snapshots raft.SnapshotStore,
	transport raft.Transport,
) (r *raft.Raft, err error) {
	stable.calledByRaft.Store(true)
	done := make(chan struct{})
	go func() {
		defer close(done)
		defer func() {
			switch p := recover().(type) {
			case nil:
			case error:
				err = p
			default:
				err = fmt.Errorf("%v", p)
			}
		}()
		r, err = raft.NewRaft(conf, machine, logs, stable, snapshots, transport)
	}()

	<-done
	if r == nil && err == nil {
		return nil, stable.err() // The log has ended the goroutine.
	}
	return r, err
}
