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
	// silentWait is how long a replica may be without a leader before it says whom it waits for;
	// waitingInterval is how often it says so.
	silentWait      = 5 * time.Second
	waitingInterval = 30 * time.Second
	// maxElections is how many elections there may be in a waitingInterval before they are worth a
	// word.
	maxElections = 5
)

// watchLeader says whom this replica waits for, and why each cannot be reached, while it knows of
// no leader. It ends the replica if the others are of another cluster.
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
				n.logger.Warn("the replicas elect one leader after another; "+
					"if machines are busy or links slow, a longer --election-timeout helps",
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
		others := n.askOthers(ctx)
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

// Waiting says whom this replica waits for; "" while it knows a leader, or has looked for one for a
// few seconds only.
func (n *Node) Waiting() string {
	if text := n.waiting.Load(); text != nil {
		return *text
	}
	return ""
}

// other is another replica's answer.
type other struct {
	id     raft.ServerID
	addr   string
	answer *answer // nil if it has not answered
	err    error   // why it refuses, or why there is no answer
}

func (o other) String() string {
	switch {
	case o.answer == nil:
		return fmt.Sprintf("%s does not answer: %s", o.id, dial.Reason(o.err))
	case o.err == nil || o.answer.Refusal == "":
		return fmt.Sprintf("%s at %s answers", o.id, o.addr)
	}
	return fmt.Sprintf("%s at %s: %s", o.id, o.addr, o.answer.Refusal)
}

// askOthers asks all other replicas of raft's configuration and of --peers at the same time.
func (n *Node) askOthers(ctx context.Context) []other {
	var list []other
	add := func(id raft.ServerID) {
		if id != n.id && !slices.ContainsFunc(list, func(o other) bool { return o.id == id }) {
			list = append(list, other{id: id})
		}
	}
	for _, s := range n.raft.GetConfiguration().Configuration().Servers {
		n.book.suggest(s.ID, string(s.Address))
		add(s.ID)
	}
	for _, p := range n.peers {
		add(raft.ServerID(p.ID))
	}
	var asked sync.WaitGroup
	for i := range list {
		asked.Go(func() {
			o := &list[i]
			o.answer, o.err = n.ask(ctx, o.id)
			o.addr = n.book.addr(o.id, "")
		})
	}
	asked.Wait()
	return list
}

// waitsFor says what this replica waits for.
func (n *Node) waitsFor(others []other) string {
	members := n.raft.GetConfiguration().Configuration()
	switch i := n.identity(); {
	case i.Cluster != "" && len(members.Servers) > 0 && !contains(members, n.id):
		return "this replica was removed; to add it again, delete its data directory and start it with --join"
	case i.Cluster != "":
		return "waiting for a majority of the replicas, which elects a leader"
	case slices.ContainsFunc(others, func(o other) bool { return o.answer != nil && o.answer.ClusterName != "" }):
		return "this replica has no log; waiting for the others' leader, which will admit it"
	case len(n.peers) == 1:
		return fmt.Sprintf("waiting to be added: dpt coord add --id %s --addr %s", n.id, n.addr)
	}
	return "waiting for all of --peers: a new cluster begins when each has answered that it has no log"
}

// checkCluster returns an error if a majority of all replicas is of one other cluster.
func (n *Node) checkCluster(others []other, all int) error {
	own := clusterName(n.identity().Cluster)
	if own == "" {
		return nil
	}
	count := map[string]int{}
	for _, o := range others {
		if o.answer == nil || o.answer.ClusterName == "" || o.answer.ClusterName == own {
			continue
		}
		name := o.answer.ClusterName
		if count[name]++; count[name] > all/2 {
			return fmt.Errorf("the log of replica %s is of cluster %s, those of the others are of cluster %s: "+
				"start it with another --data-dir, and the others' leader adds it", n.id, own, name)
		}
	}
	return nil
}
