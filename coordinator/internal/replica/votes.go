package replica

import "github.com/hashicorp/raft"

// acceptCandidate keeps raft from comparing the sender of a vote request with this replica's configuration.
// That may be outdated, and a replica that has missed a change of the members would then refuse the only
// candidate that has all committed entries.
//
// Raft's safety does not rest on that comparison: a server must vote without consulting its configuration
// (Ongaro's thesis, section 4.1). The candidate counts only the voters of its own, and raft still checks the
// term, the log and the last vote. The handshake has checked the cluster. A removed server cannot depose a
// leader either, because a replica that has one refuses its vote. Only a leadership transfer overrides that
// rule, so its candidate is still compared.
func (n *Node) acceptCandidate(message any) {
	switch m := message.(type) {
	case *raft.RequestVoteRequest:
		if !m.LeadershipTransfer {
			m.ID = nil // raft records a vote under the candidate's address, which is its ID too.
		}
	case *raft.RequestPreVoteRequest: // Here, raft compares even an empty ID.
		if voters := n.voters(); len(voters) > 0 {
			m.ID = []byte(voters[0])
		}
	}
}
