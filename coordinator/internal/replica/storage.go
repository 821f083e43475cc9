package replica

import (
	"io"

	"github.com/hashicorp/raft"
)

// keptSnapshots is the number of snapshots retained. The second is a fallback if the newest is
// corrupt.
const keptSnapshots = 2

// Storage overrides a replica's stores. The zero value uses files in the state directory.
type Storage struct {
	Log       LogStore // The replica closes Log.
	Snapshots raft.SnapshotStore
	Compact   Compaction
}

// LogStore combines raft's log and stable store. A write must be durable when it returns nil.
type LogStore interface {
	raft.LogStore
	raft.StableStore
	io.Closer
}
