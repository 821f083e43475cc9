package test

import (
	"math"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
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

func TestBatchJobsFollowTheExitCodes(t *testing.T) {
	for _, dir := range []string{"oneshot", "jobset", "trainjob/runtime"} {
		t.Run(dir, func(t *testing.T) {
			byRole := map[string]batchv1.JobSpec{}
			for _, o := range render(t, "../jobs/"+dir) {
				if job, ok := o.(*batchv1.Job); ok {
					byRole[job.Spec.Template.Labels[roleLabel]] = job.Spec
				}
				for _, job := range jobsOf(o) {
					byRole[job.Template.Spec.Template.Labels[roleLabel]] = job.Template.Spec
				}
			}
			require.Len(t, byRole, 2)

			for role, job := range byRole {
				container := job.Template.Spec.Containers[0]
				command := strings.Join(slices.Concat(container.Command, container.Args), " ")
				assert.Equal(t, role == "worker", strings.Contains(command, "--wait-timeout"),
					"%s: a worker must release its GPU, but a wait for GPUs must not fail the job", role)
				assert.NotContains(t, command, "--nodes", "the first worker would wait for the others indefinitely")
			}
			assert.Equal(t, []int32{2, 3}, failingCodes(byRole["coordinator"]))

			workers := byRole["worker"]
			assert.Equal(t, []int32{3}, failingCodes(workers), "a crash in a GPU's driver exits with 2")
			if workers.BackoffLimitPerIndex == nil {
				assert.EqualValues(t, math.MaxInt32, *workers.BackoffLimit, "one faulty node could end all workers")
			}
		})
	}
}
