package replica

import "github.com/dptune/dpt/coordinator/internal/fsm"

// raft applies an entry only once a leader has said that it is committed, and forgets that at a restart.
// After a job, the other replicas have exited, so there will be no leader again. A replica would then wait
// forever, although its own log has the job's end.

// AssumeEnd makes View show the whole log, if that ends the job and accept approves of the result. Call it
// only while there is no leader.
//
// Should the end be uncommitted, the next leader reaches the same one from the same steps. Raft's own state
// and the snapshots do not change, and View returns to them once a leader has confirmed or replaced the end.
func (n *Node) AssumeEnd(accept func(*fsm.Machine) bool) {
	term, last := n.Term(), n.raft.LastIndex()
	whole := newStopped(n.log.path, n.log.store)
	if whole.replay(n.snapshots) != nil { // A leader may have appeared, and be changing the log.
		return
	}
	end, err := lastCommand(whole.log)
	if err != nil || !whole.Machine.Over() || !accept(whole.Machine) {
		return
	}

	m := n.machine
	defer m.wake()
	m.mu.Lock()
	defer m.mu.Unlock()
	if n.Term() == term && n.raft.LastIndex() == last && m.index.Load() < end {
		m.assumed = whole.Machine
		m.assumedThrough = end
	}
}

// AssumesEnd reports whether View shows the result of AssumeEnd.
func (n *Node) AssumesEnd() bool {
	n.machine.mu.RLock()
	defer n.machine.mu.RUnlock()
	return n.machine.assumed != nil
}
