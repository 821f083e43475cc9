package test

import (
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	batchv1 "k8s.io/api/batch/v1"
)

// failingCodes returns the exit codes that fail a whole Job.
func failingCodes(job batchv1.JobSpec) (codes []int32) {
	for _, rule := range job.PodFailurePolicy.Rules {
		if rule.Action == batchv1.PodFailurePolicyActionFailJob {
			codes = append(codes, rule.OnExitCodes.Values...)
		}
	}
	return codes
}

func TestWorkersFollowTheExitCodes(t *testing.T) {
	objects := render(t, "../base")
	workers := workersOf(t, objects)
	assert.Equal(t, []int32{3}, failingCodes(workers), "a crash in a GPU's driver exits with 2")
	assert.NotNil(t, workers.BackoffLimitPerIndex, "one faulty node could end all workers")

	for _, pod := range allPods(objects) {
		role := pod.Labels[roleLabel]
		command := commandOf(pod)
		assert.Equal(t, role == "worker", strings.Contains(strings.Join(command, " "), "--wait-timeout"),
			"%s: a worker must release its GPU, but a wait for GPUs must not fail the job", role)
		assert.Equal(t, role == "coordinator", slices.Contains(command, "--stay"), role)
	}
}
