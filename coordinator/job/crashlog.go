package job

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"

	"github.com/dptune/dpt/internal/fsutil"
)

// maxStarts is the number of crashes during loading after which a job is rejected.
const maxStarts = 2

// A job that exhausts memory while loading would crash the coordinator after every restart. To
// break the loop, the crash log records each load attempt and clears it on completion.

// noteStart records a load attempt. It returns an error if maxStarts earlier attempts crashed the
// process. c.mu must be held.
func (c *Cache) noteStart(id string) error {
	if c.CrashLog == "" {
		return nil
	}
	starts, err := c.readCrashLog()
	if err != nil {
		return err
	}
	if n := starts[id]; n >= maxStarts {
		return fmt.Errorf("the coordinator crashed %d times while loading the job, so it is not retried; check that "+
			"the job fits in memory", n)
	}
	starts[id]++
	return c.writeCrashLog(starts)
}

// Survived records that loading the job completed, successfully or not, without a crash.
func (c *Cache) Survived(id string) {
	if c.CrashLog == "" {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	starts, err := c.readCrashLog()
	if _, exists := starts[id]; err == nil && exists {
		delete(starts, id)
		err = c.writeCrashLog(starts)
	}
	if err != nil {
		c.Logger.Warn("failed to update the crash log", "reason", err)
	}
}

// readCrashLog returns the number of incomplete load attempts by job ID.
func (c *Cache) readCrashLog() (map[string]int, error) {
	starts := map[string]int{}
	data, err := os.ReadFile(c.CrashLog)
	if errors.Is(err, fs.ErrNotExist) {
		return starts, nil
	}
	if err != nil {
		return nil, fmt.Errorf("read crash log: %w", err)
	}
	if err := json.Unmarshal(data, &starts); err != nil || starts == nil {
		return map[string]int{}, nil // The log is advisory, so a corrupt one is ignored.
	}
	return starts, nil
}

func (c *Cache) writeCrashLog(starts map[string]int) error {
	data, err := json.Marshal(starts)
	if err != nil {
		return fmt.Errorf("encode crash log: %w", err)
	}
	return fsutil.WriteFileAtomic(c.CrashLog, data)
}
