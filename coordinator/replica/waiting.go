package replica

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/dptune/dpt/internal/dial"
)

const (
	// silentWait is how long a replica may lack a leader before it logs the reason. The message
	// repeats every waitingInterval.
	silentWait      = 5 * time.Second
	waitingInterval = 30 * time.Second
	// maxElections is the number of elections per waitingInterval above which a warning is logged.
	maxElections = 5
)

// watchLeader periodically logs why there is no leader. It stops the replica if a majority belongs
// to another cluster.
func (n *Node) watchLeader(ctx context.Context) {
	ticker := time.NewTicker(time.Second)
	defer ticker.Stop()
	next := time.Now().Add(silentWait)
	counted, term := time.Now(), n.Term()
	for {
		select {
		case <-ticker.C:
		case <-ctx.Done():
			return
		}
		if time.Since(counted) > waitingInterval {
			if elections := n.Term() - term; elections > maxElections {
				n.logger.Warn("frequent leader elections; increase the election timeout if machines are overloaded "+
					"or links are slow",
					"elections", elections, "in", waitingInterval)
			}
			counted, term = time.Now(), n.Term()
		}
		if id, _ := n.Leader(); id != "" {
			n.waiting.Store(nil)
			next = time.Now().Add(silentWait)
			continue
		}
		n.forgetSilentLeader()
		if time.Now().Before(next) {
			continue
		}
		next = time.Now().Add(waitingInterval)
		others := n.probePeers(ctx)
		if ctx.Err() != nil {
			return
		}
		if err := n.checkCluster(others, len(others)+1); err != nil {
			n.fail(err)
			return
		}
		why, list := n.waitsFor(others), make([]string, len(others))
		for i, o := range others {
			list[i] = o.String()
		}
		text := why + ": " + strings.Join(list, "; ")
		n.waiting.Store(&text)
		n.logger.Warn(why, "replica", string(n.id), "others", strings.Join(list, "; "))
	}
}

// Waiting explains why there is no leader. It returns "" if a leader is known or was lost only a
// few seconds ago.
func (n *Node) Waiting() string {
	if text := n.waiting.Load(); text != nil {
		return *text
	}
	return ""
}

// probeResult is the outcome of probing a peer.
type probeResult struct {
	id       raft.ServerID
	addr     string
	response *helloResponse // response is nil if the peer was unreachable.
	err      error
}

func (o probeResult) String() string {
	switch {
	case o.response == nil:
		return fmt.Sprintf("%s is unreachable: %s", o.id, dial.Reason(o.err))
	case o.err == nil || o.response.Refusal == "":
		return fmt.Sprintf("%s at %s is reachable", o.id, o.addr)
	}
	return fmt.Sprintf("%s at %s: %s", o.id, o.addr, o.response.Refusal)
}

// probePeers concurrently probes all other members and configured peers.
func (n *Node) probePeers(ctx context.Context) []probeResult {
	var list []probeResult
	add := func(id raft.ServerID) {
		if id != n.id && !slices.ContainsFunc(list, func(o probeResult) bool { return o.id == id }) {
			list = append(list, probeResult{id: id})
		}
	}
	for _, s := range n.raft.GetConfiguration().Configuration().Servers {
		n.book.suggest(s.ID, string(s.Address))
		add(s.ID)
	}
	for _, p := range n.peers {
		add(raft.ServerID(p.ID))
	}
	var probes sync.WaitGroup
	for i := range list {
		probes.Go(func() {
			o := &list[i]
			o.response, o.err = n.probe(ctx, o.id)
			o.addr = n.book.addr(o.id, "")
		})
	}
	probes.Wait()
	return list
}

// waitsFor describes the condition that this replica is waiting for.
func (n *Node) waitsFor(others []probeResult) string {
	members := n.raft.GetConfiguration().Configuration()
	switch i := n.identity(); {
	case i.Cluster != "" && len(members.Servers) > 0 && !contains(members, n.id):
		return "this replica was removed; to add it again, delete its state directory and restart it in join mode"
	case i.Cluster != "":
		return "waiting for a majority of the replicas to elect a leader"
	case slices.ContainsFunc(others, func(o probeResult) bool {
		return o.response != nil && o.response.ClusterName != ""
	}):
		return "this replica has no log; waiting for the leader to admit it"
	case len(n.peers) == 1:
		return fmt.Sprintf("waiting to be added; run dpt coord add with ID %s and address %s", n.id, n.addr)
	}
	return "waiting for all peers to respond before bootstrapping a new cluster"
}

// checkCluster returns an error if a majority of the replicas belongs to one other cluster.
func (n *Node) checkCluster(others []probeResult, all int) error {
	own := clusterName(n.identity().Cluster)
	if own == "" {
		return nil
	}
	count := map[string]int{}
	for _, o := range others {
		if o.response == nil || o.response.ClusterName == "" || o.response.ClusterName == own {
			continue
		}
		name := o.response.ClusterName
		if count[name]++; count[name] > all/2 {
			return fmt.Errorf("replica %s belongs to cluster %s, but the others belong to cluster %s; restart it "+
				"with an empty state directory to join them", n.id, own, name)
		}
	}
	return nil
}
