package terminal

import (
	"regexp"
	"slices"
	"strings"

	"github.com/dptune/dpt/cmd/internal/jobview"
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/model/hub"
)

// trainedOnSuperGLUE matches the published checkpoints whose training mixture includes SuperGLUE: the
// original T5 (Raffel et al., 2020) and Flan-T5 (Chung et al., 2022). T5 v1.1, mT5 and ByT5 saw only
// unlabeled text.
var trainedOnSuperGLUE = regexp.MustCompile(`^((google-t5/)?t5|google/flan-t5)-(small|base|large|xl|xxl|3b|11b)(@|$)`)

// hasSeenItsTasks reports whether a job's model was already trained on all of the job's tasks.
func hasSeenItsTasks(spec job.Spec) bool {
	tasks, err := spec.Tasks()
	isOther := func(task dataset.Task) bool { return !slices.Contains(dataset.Tasks(), task.Name()) }
	return err == nil && !slices.ContainsFunc(tasks, isOther) && trainedOnSuperGLUE.MatchString(hub.NameOf(spec.Model))
}

// beatsUntuned reports whether a score exceeds that of the untuned model, or that was not evaluated.
func beatsUntuned(spec job.Spec, best jobview.Scores, baselines []jobview.Scores) bool {
	return !slices.ContainsFunc(baselines, func(b jobview.Scores) bool {
		_, unbeaten := jobview.NoGain(spec, best, b)
		return strings.HasPrefix(b.Name, jobview.Untuned) && unbeaten
	})
}
