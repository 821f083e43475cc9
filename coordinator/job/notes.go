package job

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"

	"github.com/dptune/dpt/internal/fsutil"
)

// maxStarts is how often a process may end while it loads a job before the job is refused.
const maxStarts = 2

// A job may need more than a machine has, and end the process that loads it: whoever starts that
// again would load it again. So the process notes what it begins to load, and strikes that out when
// the worst is over. What stands there at its start has ended the one before.

// noteStart notes that a job is about to be loaded. It refuses one that has ended the process
// maxStarts times. c.mu is held.
func (c *Cache) noteStart(id string) error {
	if c.Notes == "" {
		return nil
	}
	starts, err := c.readNotes()
	if err != nil {
		return err
	}
	if n := starts[id]; n >= maxStarts {
		return fmt.Errorf("this process has ended %d times while it loaded the job, so it is not tried again: "+
			"does the job need more memory than there is?", n)
	}
	starts[id]++
	return c.writeNotes(starts)
}

// Survived notes that a job which was loaded, or could not be, has not ended this process.
func (c *Cache) Survived(id string) {
	if c.Notes == "" {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	starts, err := c.readNotes()
	if _, there := starts[id]; err == nil && there {
		delete(starts, id)
		err = c.writeNotes(starts)
	}
	if err != nil {
		c.Logger.Warn("jobs that end this process may not be found", "reason", err)
	}
}

// readNotes returns how often each job was begun and not struck out.
func (c *Cache) readNotes() (map[string]int, error) {
	starts := map[string]int{}
	data, err := os.ReadFile(c.Notes)
	if errors.Is(err, fs.ErrNotExist) {
		return starts, nil
	}
	if err != nil {
		return nil, fmt.Errorf("notes about jobs: %w", err)
	}
	if err := json.Unmarshal(data, &starts); err != nil || starts == nil {
		return map[string]int{}, nil // torn: they only help
	}
	return starts, nil
}

func (c *Cache) writeNotes(starts map[string]int) error {
	data, err := json.Marshal(starts)
	if err != nil {
		return fmt.Errorf("notes about jobs: %w", err)
	}
	return fsutil.WriteFileAtomic(c.Notes, data)
}
