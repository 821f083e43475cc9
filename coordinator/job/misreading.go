package job

import "github.com/dptune/dpt/dataset"

// Misreading returns the first result of [dataset.Misreading] for the training and validation splits of
// a stored run, or "" if its examples were right.
func (s Settings) Misreading() (cause string, err error) {
	tasks, err := ParseTasks(s.Task, s.TaskConfigs...)
	if err != nil {
		return "", err
	}

	misreading := dataset.Misreading
	if s.Format >= 10 {
		misreading = dataset.IgnoredSplits
	}

	for _, task := range tasks {
		for _, split := range []string{"train", "val"} {
			fsys, task, err := s.OpenSplit(task, split)
			if err != nil {
				return "", err
			}
			if split == "val" {
				exists, _ := dataset.HasSplit(fsys, task, split) // A run has not read an ambiguous split.
				if !exists || s.EvalEvery < 0 {
					continue
				}
			}
			if cause, err := misreading(fsys, task, split); cause != "" || err != nil {
				return cause, err
			}
		}
	}
	return "", nil
}
