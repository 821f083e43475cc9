package job

import (
	"bytes"
	"encoding/json"
	"fmt"

	"github.com/dptune/dpt/coordinator/ids"
	"github.com/dptune/dpt/dataset"
)

// TaskConfigs is the canonical JSON array of a job's custom task configs, without file locations.
// It is empty if all tasks are built in.
type TaskConfigs string

func describe(tasks []dataset.Task) TaskConfigs {
	var list []dataset.TaskConfig
	for _, t := range tasks {
		if !t.Embedded() {
			d := t.Config()
			d.Files = nil
			list = append(list, d)
		}
	}

	if list == nil {
		return ""
	}

	return TaskConfigs(mustMarshal(list))
}

// String returns a digest of the configs for use in messages.
func (d TaskConfigs) String() string {
	if d == "" {
		return "none"
	}
	return ids.Sum([]byte(d)).String()
}

// MarshalJSON implements json.Marshaler.
func (d TaskConfigs) MarshalJSON() ([]byte, error) {
	if d == "" {
		return []byte("null"), nil
	}
	return []byte(d), nil
}

// UnmarshalJSON implements json.Unmarshaler. It normalizes white space.
func (d *TaskConfigs) UnmarshalJSON(data []byte) error {
	var list []dataset.TaskConfig
	if err := json.Unmarshal(data, &list); err != nil {
		return err
	}

	*d = ""
	if list == nil {
		return nil
	}

	var compact bytes.Buffer
	if err := json.Compact(&compact, data); err != nil {
		return err
	}

	*d = TaskConfigs(compact.String())
	return nil
}

// Tasks returns the job's tasks.
func (s Spec) Tasks() ([]dataset.Task, error) {
	var list []dataset.TaskConfig
	if s.TaskConfigs != "" {
		if err := json.Unmarshal([]byte(s.TaskConfigs), &list); err != nil {
			return nil, fmt.Errorf("parse the job's task configs: %w", err)
		}
	}
	return ParseTasks(s.Task, list...)
}
