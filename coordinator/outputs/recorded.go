package outputs

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"slices"

	"github.com/dptune/dpt/coordinator/internal/fsm"
	"github.com/dptune/dpt/coordinator/internal/replica"
	"github.com/dptune/dpt/internal/fsutil"
)

// recorded tracks the ended jobs whose outputs this replica has written. It is persisted in the
// state directory, so that users can move outputs and delete data without triggering a rewrite.
type recorded struct {
	path      string
	ids       []string        // Recorded jobs that the log still archives.
	skipped   map[string]bool // Jobs that this process failed to record.
	postponed map[string]bool // Jobs whose load exceeded loadGrace.
}

func openRecorded(path string) (*recorded, error) {
	r := &recorded{path: path, skipped: map[string]bool{}, postponed: map[string]bool{}}
	data, err := fsutil.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return r, nil
	}
	if err != nil {
		return nil, fmt.Errorf("list of recorded jobs: %w", err)
	}

	if err := json.Unmarshal(data, &r.ids); err != nil {
		return nil, fmt.Errorf("list of recorded jobs: %w; delete %s to have them recorded again", err, path)
	}
	return r, nil
}

// has reports whether a job was recorded or skipped.
func (r *recorded) has(id string) bool { return r.skipped[id] || slices.Contains(r.ids, id) }

// pending returns the started jobs that remain to be recorded, with postponed ones last.
func (r *recorded) pending(n *replica.Node) (list []fsm.Queued) {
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

// add marks a job as recorded and prunes the jobs that are no longer archived.
func (r *recorded) add(id string, n *replica.Node) error {
	kept := map[string]bool{}
	n.View(func(m *fsm.Machine) {
		for _, e := range m.Ended() {
			kept[e.ID] = e.Archive() != nil
		}
	})

	r.ids = slices.DeleteFunc(r.ids, func(o string) bool { return !kept[o] })
	r.ids = append(r.ids, id)
	data, err := json.Marshal(r.ids)
	if err != nil {
		return err
	}
	if err := fsutil.WriteFileAtomic(r.path, data); err != nil {
		return fmt.Errorf("list of recorded jobs: %w", err)
	}

	return nil
}
