package test

import (
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// guideBlocks returns the README's blocks of YAML: a complete kustomization, and then its additions.
func guideBlocks(t *testing.T) (blocks []string) {
	t.Helper()
	readme, err := os.ReadFile("../README.md")
	require.NoError(t, err)
	for _, match := range regexp.MustCompile("(?s)```yaml\n(.*?)```").FindAllStringSubmatch(string(readme), -1) {
		blocks = append(blocks, match[1])
	}
	require.Len(t, blocks, 4)
	return blocks
}

func workersOf(t *testing.T, objects []metav1.Object) batchv1.JobSpec {
	t.Helper()
	for _, object := range objects {
		if job, ok := object.(*batchv1.Job); ok {
			return job.Spec
		}
	}
	require.Fail(t, "no workers")
	return batchv1.JobSpec{}
}

func TestGuideTrainsReCoRDOnFourGPUs(t *testing.T) {
	objects := render(t, overlay(t, guideBlocks(t)[0]))
	workers := workersOf(t, objects)
	assert.EqualValues(t, 4, *workers.Parallelism)
	assert.EqualValues(t, 4, *workers.Completions)
	assert.Contains(t, workers.Template.Spec.Containers[0].Resources.Limits, corev1.ResourceName("nvidia.com/gpu"))

	containers := map[string]corev1.Container{}
	for _, pod := range allPods(objects) {
		containers[pod.Labels[roleLabel]] = pod.Spec.Containers[0]
	}
	assert.Equal(t, "REGISTRY/dpt:"+version, containers["coordinator"].Image)
	assert.Equal(t, "REGISTRY/dpt-gpu:"+version, containers["worker"].Image)
	assert.Equal(t, []string{"--model=google-t5/t5-large", "--data=superglue", "--task=record"},
		containers["coordinator"].Args)
}

func TestAdditionsOfTheGuide(t *testing.T) {
	blocks := guideBlocks(t)
	file, flags, data, workers := blocks[0], blocks[1], blocks[2], blocks[3]
	file = strings.ReplaceAll(file, "REGISTRY/", "")
	file = strings.ReplaceAll(file, "deploy/record", "deploy/base")

	objects := render(t, overlay(t, file+flags+workers+data))
	checkObjects(t, objects)
	assert.EqualValues(t, 3, *workersOf(t, objects).Parallelism)
}
