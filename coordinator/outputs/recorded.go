package outputs

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"

	"github.com/dptune/dpt/coordinator/fsm"
	"github.com/dptune/dpt/coordinator/replica"
	"github.com/dptune/dpt/internal/fsutil"
)

// recorded are the ended jobs of the queue whose outputs this replica has written. It remembers
// them beside the log: users move outputs away and delete the data, and neither is wanted again.
type recorded struct {
	path      string
	ids       []string        // of jobs whose archives the log keeps
	skipped   map[string]bool // ids of jobs that this process cannot record
	postponed map[string]bool // ids of jobs that have given way to others
}

func openRecorded(path string) (*recorded, error) {
	r := &recorded{path: path, skipped: map[string]bool{}, postponed: map[string]bool{}}
	data, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return r, nil
	}
	if err == nil {
		err = json.Unmarshal(data, &r.ids)
	}
	if err != nil {
		return nil, fmt.Errorf("list of recorded jobs: %w; delete %s to have them recorded again", err, path)
	}
	return r, nil
}

// has reports whether there is nothing to record of a job.
func (r *recorded) has(id string) bool { return r.skipped[id] || slices.Contains(r.ids, id) }

// lacking returns the jobs that have started and are still to be recorded, in their order, with the
// postponed ones last.
func (r *recorded) lacking(n *replica.Node) (list []fsm.Queued) {
	var later []fsm.Queued
	add := func(q fsm.Queued) {
		switch {
		case q.ID == "" || r.has(q.ID):
		case r.postponed[q.ID]:
			later = append(later, q)
		default:
			list = append(list, q)
		}
	}
	n.View(func(m *fsm.Machine) {
		for _, e := range m.Ended() {
			if e.Archive() != nil {
				add(e.Queued)
			}
		}
		if m.Status() == fsm.Running {
			add(m.Request())
		}
	})
	return append(list, later...)
}

// add notes that a job is recorded, and forgets those that the log holds no archive of.
func (r *recorded) add(id string, n *replica.Node) error {
	kept := map[string]bool{}
	n.View(func(m *fsm.Machine) {
		for _, e := range m.Ended() {
			kept[e.ID] = e.Archive() != nil
		}
	})
	r.ids = append(slices.DeleteFunc(r.ids, func(o string) bool { return !kept[o] }), id)
	data, err := json.Marshal(r.ids)
	if err != nil {
		return err
	}
	if err := fsutil.WriteFileAtomic(r.path, data); err != nil {
		return fmt.Errorf("list of recorded jobs: %w", err)
	}
	return nil
}
