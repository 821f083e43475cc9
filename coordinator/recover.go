package coordinator

import (
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"

	"github.com/dptune/dpt/coordinator/internal/blobs"
	"github.com/dptune/dpt/coordinator/internal/fsm"
	"github.com/dptune/dpt/coordinator/internal/replica"
)

// Recover converts the state directory of a stopped replica to that of a coordinator without
// peers, after the permanent loss of a majority. If the replica has not received the job, or a trainer
// state that its log names, Recover changes nothing and returns an [ErrStateMissing].
func Recover(dir string, storage Storage, logger *slog.Logger) (Recovered, error) {
	check := func(m *fsm.Machine) error {
		// Such a replica would start a new job, and the user would then empty the directories that have the old one.
		if m.JobID() == "" {
			return fmt.Errorf("%w, so nothing was changed: this replica has not received the job; recover another "+
				"replica, or if none has the job, start over with empty state directories", ErrStateMissing)
		}
		return checkBlobs(m, dir, storage)
	}
	return replica.Recover(dir, storage.RaftStorage, check, logger)
}

// checkBlobs returns an error unless a state directory has every blob of m that cannot be computed again.
func checkBlobs(m *fsm.Machine, dir string, storage Storage) error {
	blobDir := filepath.Join(dir, blobsName)
	for _, b := range m.TrainedBlobs() {
		err := blobs.Verify(storage.blobDisk(blobDir), blobDir, b.Digest)
		if errors.Is(err, blobs.ErrMissing) || errors.Is(err, blobs.ErrCorrupt) {
			return fmt.Errorf("%w, so nothing was changed: this replica has the log up to step %d, but no intact copy "+
				"of %s; recover another replica, or copy that file from the disk of one and try again",
				ErrStateMissing, m.Step(), filepath.Join(blobDir, b.Digest.String()))
		}
		if err != nil {
			return err
		}
	}
	return nil
}
