package test

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
)

// workerOf returns the container of the workers in a kustomization.
func workerOf(t *testing.T, dir string) corev1.Container {
	for _, object := range render(t, dir) {
		if workers, ok := object.(*appsv1.Deployment); ok && workers.Name == "dpt-worker" {
			return workers.Spec.Template.Spec.Containers[0]
		}
	}
	require.Failf(t, "no workers", "in %s", dir)
	return corev1.Container{}
}

func TestReCoRDRequestsGPUs(t *testing.T) {
	const gpu = corev1.ResourceName("nvidia.com/gpu")

	worker := workerOf(t, "../record")
	assert.Equal(t, "dpt-gpu:dev", worker.Image)
	assert.Contains(t, worker.Args, "--gpu=0")
	assert.Contains(t, worker.Resources.Limits, gpu)

	assert.NotContains(t, workerOf(t, "../record/cpu").Resources.Limits, gpu)
}
