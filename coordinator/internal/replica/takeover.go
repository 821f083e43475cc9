package replica

import (
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"

	"github.com/hashicorp/raft"

	"github.com/dptune/dpt/coordinator/ids"
	"github.com/dptune/dpt/coordinator/internal/fsm"
	"github.com/dptune/dpt/internal/fault"
)

// takeOver makes self the only member of the cluster and commits every entry in its log. Committed
// entries that this log lacks are lost. raft must not be running.
func takeOver(conf *raft.Config, log *checkedLog, snapshots raft.SnapshotStore, self raft.Server) error {
	_, transport := raft.NewInmemTransport(self.Address)
	machine := newMachine(func(error) {})
	only := raft.Configuration{Servers: []raft.Server{self}}
	if err := raft.RecoverCluster(conf, machine, log, log, snapshots, transport, only); err != nil {
		return fmt.Errorf("make replica %s the only member: %w", self.ID, err)
	}
	return machine.err()
}

// Recovered describes the log that Recover converted.
type Recovered struct {
	Replica string   // Replica is the ID of the log's previous owner.
	JobID   string   // JobID is empty if no job has started.
	Step    ids.Step // Step is the last step in the log.
	Total   ids.Step // Total is the job's total number of steps.
}

// Recover converts a replica's state directory to that of a single coordinator after the
// permanent loss of a majority. It assigns a new cluster ID so that old replicas are rejected. dir
// must not be in use.
func Recover(dir string, logger *slog.Logger) (r Recovered, err error) {
	path := filepath.Join(dir, "raft.db")
	if _, err := os.Stat(path); fault.IsIO(err) {
		return r, err
	} else if err != nil {
		return r, fmt.Errorf("state directory %s: found no raft log: %w", dir, err)
	}

	if _, err := checkFormat(dir); err != nil {
		return r, fmt.Errorf("state directory %s: %w", dir, err)
	}

	store, err := openBolt(path)
	if err != nil {
		return r, fmt.Errorf("state directory %s: %w", dir, err)
	}

	log := &checkedLog{path: path, store: store, fail: func(error) {}}
	defer func() { err = errors.Join(err, log.close()) }()

	snapshots, err := openSnapshots(filepath.Join(dir, "snapshots"), logger)
	if err != nil {
		return r, err
	}

	i, err := loadIdentity(log)
	if err != nil {
		return r, err
	}
	if i == nil {
		i = new(identity)
	}
	r.Replica = i.Replica

	conf := raft.DefaultConfig()
	conf.Logger = hclogTo(logger)
	conf.LocalID = singleID
	if err := takeOver(conf, log, snapshots, raft.Server{ID: singleID, Address: singleID}); err != nil {
		return r, fmt.Errorf("state directory %s: %w", dir, err)
	}
	alone := &identity{Replica: singleID, Incarnation: rand.Text(), Cluster: rand.Text()}
	if err := alone.save(log); err != nil {
		return r, err
	}

	// The snapshot that takeOver has written holds everything.
	list, err := snapshots.List()
	if err != nil || len(list) == 0 {
		return r, errors.Join(err, fmt.Errorf("state directory %s: found no snapshot after the recovery", dir))
	}

	_, data, err := snapshots.read(list[0].ID)
	if err != nil {
		return r, err
	}

	m := fsm.New()
	if err := m.Restore(data); err != nil {
		return r, err
	}

	r.JobID = m.JobID()
	r.Step = m.Step()
	r.Total = m.TotalSteps()
	return r, nil
}
