package coordinator

import (
	"github.com/dptune/dpt/coordinator/internal/blobs"
	"github.com/dptune/dpt/coordinator/internal/fsm"
	"github.com/dptune/dpt/coordinator/internal/replica"
)

// These types describe a job in [Result], [Observer] and [ReplicaState].
type (
	Status     = fsm.Status
	StepRecord = fsm.StepRecord
	Evaluation = fsm.Evaluation
	Best       = fsm.Best
)

// These are the statuses of a job.
const (
	Pending  = fsm.Pending
	Running  = fsm.Running
	Finished = fsm.Finished
	Failed   = fsm.Failed
)

// These types describe the replicas and their storage in [Config], [ReplicaState] and [Recover].
type (
	Replication = replica.Replication
	Peer        = replica.Peer
	Member      = replica.Member
	DialFunc    = replica.DialFunc
	RaftStorage = replica.Storage
	Compaction  = replica.Compaction
	BlobFile    = blobs.File
	Recovered   = replica.Recovered
)

// DefaultElectionTimeout is the default of Replication.ElectionTimeout.
const DefaultElectionTimeout = replica.DefaultElectionTimeout

var (
	// ErrOtherCA reports that the other replicas trust a different CA.
	ErrOtherCA = replica.ErrOtherCA
	// ErrNoLocks reports that the file system of the state directory does not support file locks.
	ErrNoLocks = replica.ErrNoLocks
	// ErrFormat reports a state directory that this version cannot read.
	ErrFormat = replica.ErrFormat
	// ErrRival reports that a replica of another cluster leads the same job.
	ErrRival = replica.ErrRival
	// ErrRecovered rejects Replication.Join for a state directory that [Recover] has converted.
	ErrRecovered = replica.ErrRecovered
	// ErrStateMissing reports that a replica lacks the trainer state that [Recover] needs.
	ErrStateMissing = replica.ErrStateMissing
)
