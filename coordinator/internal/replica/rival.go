package replica

import (
	"cmp"
	"errors"
	"fmt"

	"github.com/dptune/dpt/coordinator/ids"
)

// Raft elects one leader in each cluster, but a user can make two clusters out of one job, by copying
// a single coordinator's directory or by recovering two survivors. Both would train the job, and each
// would lack the other's steps. Leaders therefore describe their job in every handshake.

// ErrRival reports that a replica of another cluster leads the same job, and takes precedence.
var ErrRival = errors.New("two replicas lead the same job")

// claim describes a replica that leads a job.
type claim struct {
	Replica string   `json:"replica"`
	Cluster string   `json:"cluster"` // Cluster is a display name.
	Job     string   `json:"job"`
	Voters  int      `json:"voters"` // Voters is the size of the replica's cluster.
	Step    ids.Step `json:"step"`
}

// claim returns this replica's claim, or nil unless it leads a job.
func (n *Node) claim() *claim {
	at := n.machine.position.Load()
	if !n.hasStarted() || !n.IsCaughtUpLeader() || at.jobID == "" {
		return nil
	}

	return &claim{
		Replica: n.ID(),
		Cluster: n.Cluster(),
		Job:     at.jobID,
		Voters:  len(n.voters()),
		Step:    at.step,
	}
}

func (c *claim) String() string {
	return fmt.Sprintf("%s of cluster %s at step %d", c.Replica, c.Cluster, c.Step)
}

// yieldsTo reports whether the other claim takes precedence. The leader with more steps wins, so that none
// is lost. After that, the larger cluster wins, and then the first ID.
func (c *claim) yieldsTo(other *claim) bool {
	order := cmp.Or(
		cmp.Compare(c.Step, other.Step),
		cmp.Compare(c.Voters, other.Voters),
		cmp.Compare(other.Replica, c.Replica))
	return order < 0
}

// settleClaims stops this replica if it yields to the leader of another cluster. Both ends of a handshake
// compare the same two claims, so exactly one of them stops.
func (n *Node) settleClaims(own, other *claim) {
	if own == nil || other == nil || own.Job != other.Job || !own.yieldsTo(other) {
		return
	}
	n.fail(fmt.Errorf("%w, as after a directory was copied or two replicas were recovered: this one is %v, and "+
		"the other is %v; to follow the other, restart this one with an empty state directory in place of %s; to "+
		"keep this one's steps instead, do that on the other's machine", ErrRival, own, other, n.dir))
}
