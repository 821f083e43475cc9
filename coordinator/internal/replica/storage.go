package replica

import (
	"io"
	"time"

	"github.com/hashicorp/raft"
)

const (
	// snapshotThreshold is the number of entries between snapshots. With T5-Large's 135 KB state in
	// each entry, it limits the log to about 40 MB.
	snapshotThreshold = 256
	trailingLogs      = 64
	snapshotInterval  = 5 * time.Second
	// keptSnapshots is the number of snapshots retained. The second is a fallback if the newest is
	// corrupt.
	keptSnapshots = 2
)

// Storage overrides a replica's stores. The zero value uses files in the state directory.
type Storage struct {
	Log       LogStore // The replica closes Log.
	Snapshots raft.SnapshotStore
	Compact   Compaction
}

// Compaction configures log compaction. The zero value selects a threshold of 256, 64 trailing
// entries and an interval of 5 seconds.
type Compaction struct {
	// Threshold is the number of entries between snapshots.
	Threshold uint64
	// Trailing is the number of entries retained after a snapshot for lagging followers.
	Trailing uint64
	// Interval is the shortest time between two checks of the log's length; the longest is twice
	// that.
	Interval time.Duration
}

// apply sets the compaction in raft's configuration.
func (c Compaction) apply(conf *raft.Config) {
	conf.SnapshotThreshold = snapshotThreshold
	conf.TrailingLogs = trailingLogs
	conf.SnapshotInterval = snapshotInterval
	if c != (Compaction{}) {
		conf.SnapshotThreshold = c.Threshold
		conf.TrailingLogs = c.Trailing
		conf.SnapshotInterval = c.Interval
	}
}

// LogStore combines raft's log and stable store. A write must be durable when it returns nil.
type LogStore interface {
	raft.LogStore
	raft.StableStore
	io.Closer
}
