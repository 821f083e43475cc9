package test

import (
	"fmt"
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

// guideBlocks returns the README's blocks of YAML: a run's kustomization, its additions, and a sweep's.
func guideBlocks(t *testing.T) (blocks []string) {
	t.Helper()
	readme, err := os.ReadFile("../README.md")
	require.NoError(t, err)
	for _, match := range regexp.MustCompile("(?s)```yaml\n(.*?)```").FindAllStringSubmatch(string(readme), -1) {
		blocks = append(blocks, match[1])
	}
	require.Len(t, blocks, 7)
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
	file, flags, data, workers, amx, extension := blocks[0], blocks[1], blocks[2], blocks[3], blocks[4], blocks[5]
	file = strings.ReplaceAll(file, "REGISTRY/", "")
	file = strings.ReplaceAll(file, "deploy/record", "deploy/base")

	objects := render(t, overlay(t, file+flags+workers+amx+extension+data))
	checkObjects(t, objects)
	assert.EqualValues(t, 3, *workersOf(t, objects).Parallelism)
	assert.Contains(t, workersOf(t, objects).Template.Spec.Containers[0].Command, "--dtype=bf16")
	for _, pod := range allPods(objects) {
		if pod.Labels[roleLabel] == "coordinator" {
			assert.Subset(t, commandOf(pod), []string{"--text-column=text", "--resume", "--steps=20000"})
		}
	}
}

func TestSweepOfTheGuide(t *testing.T) {
	objects := render(t, overlay(t, strings.ReplaceAll(guideBlocks(t)[6], "REGISTRY/", "")))
	checkObjects(t, objects)
	command := commandOf(allPods(objects)[0])
	assert.Subset(t, command, []string{"--out=/data/sweep", "--model=google-t5/t5-small", "--seeds=1,2"})
}

func TestRequestsOfReCoRD(t *testing.T) {
	readme, err := os.ReadFile("../README.md")
	require.NoError(t, err)

	var millicores int64
	for _, pod := range allPods(render(t, "../record")) {
		requests := pod.Spec.Containers[0].Resources.Requests
		millicores += requests.Cpu().MilliValue()
		assert.Contains(t, string(readme), fmt.Sprintf("| %v | %d GiB | %d GiB",
			requests.Cpu(), requests.Memory().Value()>>30, requests.StorageEphemeral().Value()>>30))
	}
	assert.LessOrEqual(t, millicores, int64(3500), "a worker and the coordinator must fit a node with four cores")
}
