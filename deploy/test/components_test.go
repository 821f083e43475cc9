package test

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

const roleLabel = "app.kubernetes.io/component"

// overlay writes a kustomization beside the directory deploy, and returns its directory.
func overlay(t *testing.T, text string) string {
	t.Helper()
	deploy, err := filepath.Abs("..")
	require.NoError(t, err)
	root := t.TempDir()
	require.NoError(t, os.Symlink(deploy, filepath.Join(root, "deploy")))

	dir := filepath.Join(root, "my")
	require.NoError(t, os.Mkdir(dir, 0o700))
	require.NoError(t, os.WriteFile(filepath.Join(dir, "kustomization.yaml"), []byte(text), 0o600))
	return dir
}

// withComponent returns the text of a kustomization that adds a component to a directory of deploy.
func withComponent(dir, component string) string {
	const text = "namespace: dpt\nresources: [../deploy/%s]\ncomponents: [../deploy/components/%s]\n"
	return fmt.Sprintf(text, dir, component)
}

func readme(t *testing.T) string {
	t.Helper()
	text, err := os.ReadFile("../README.md")
	require.NoError(t, err)
	return string(text)
}

// supportedDirectories reads the directories that each component supports from the README's table.
func supportedDirectories(t *testing.T) map[string][]string {
	t.Helper()
	_, table, found := strings.Cut(readme(t), "| Component | Adds | Applies to |\n|---|---|---|\n")
	require.True(t, found, "the README has no table of components")
	table, _, _ = strings.Cut(table, "\n\n")

	supported := map[string][]string{}
	for row := range strings.Lines(strings.ReplaceAll(table, "`", "")) {
		cells := strings.Split(row, "|")
		component := strings.TrimSpace(cells[1])
		for name := range strings.SplitSeq(strings.TrimSpace(cells[3]), ", ") {
			dir := "jobs/" + name
			if name == "queue" {
				dir = "overlays/single"
			}
			supported[component] = append(supported[component], dir)
		}
	}
	return supported
}

// podEffects checks the effect of a component on one pod, which may be none for the pod's role.
var podEffects = map[string]func(t *testing.T, role string, pod *corev1.PodSpec){
	"gpu": func(t *testing.T, role string, pod *corev1.PodSpec) {
		container := pod.Containers[0]
		if !computes(role) {
			assert.Equal(t, "dpt:dev", container.Image, role)
			return
		}

		flags := map[string]string{"worker": "--gpu=0", "sweep": "--gpus=1"}
		assert.Equal(t, "dpt-gpu:dev", container.Image, role)
		assert.Contains(t, container.Args, flags[role], role)
		assert.Contains(t, container.Resources.Limits, corev1.ResourceName("nvidia.com/gpu"), role)
		assert.True(t, tolerates(pod, "nvidia.com/gpu"), role)
	},
	"spot": func(t *testing.T, role string, pod *corev1.PodSpec) {
		assert.Equal(t, computes(role), tolerates(pod, "cloud.google.com/gke-spot"), role)
	},
	"models-pvc": func(t *testing.T, role string, pod *corev1.PodSpec) {
		readsData := role == "coordinator" || role == "sweep"
		assert.Equal(t, readsData, mountedAt(pod, "/models") != nil, role)
	},
	"replicas": func(t *testing.T, role string, pod *corev1.PodSpec) {
		assert.Equal(t, role == "coordinator", slices.Contains(pod.Containers[0].Args, "--replicas=3"), role)
	},
}

func computes(role string) bool { return role == "worker" || role == "sweep" }

func tolerates(pod *corev1.PodSpec, taint string) bool {
	return slices.ContainsFunc(pod.Tolerations, func(t corev1.Toleration) bool { return t.Key == taint })
}

// variable returns a container's environment variable, or nil.
func variable(container corev1.Container, name string) *corev1.EnvVar {
	for _, env := range container.Env {
		if env.Name == name {
			return &env
		}
	}
	return nil
}

// mountedAt returns the volume that the pod's first container has at a path, or nil.
func mountedAt(pod *corev1.PodSpec, path string) *corev1.Volume {
	for _, mount := range pod.Containers[0].VolumeMounts {
		for _, volume := range pod.Volumes {
			if mount.MountPath == path && mount.Name == volume.Name {
				return &volume
			}
		}
	}
	return nil
}

func allPods(objects []metav1.Object) (pods []*corev1.PodTemplateSpec) {
	for _, object := range objects {
		pods = append(pods, podsOf(object)...)
	}
	return pods
}

// Kustomize ignores a patch that matches nothing, so each supported combination is checked.
func TestComponentsChangeWhatTheySupport(t *testing.T) {
	supported := supportedDirectories(t)
	components, err := filepath.Glob("../components/*/kustomization.yaml")
	require.NoError(t, err)
	require.Len(t, supported, len(components))
	queueServices := servicesOf(render(t, "../base"))

	for _, file := range components {
		component := filepath.Base(filepath.Dir(file))
		assert.NotEmpty(t, supported[component], component)

		for _, dir := range supported[component] {
			t.Run(component+"/"+dir, func(t *testing.T) {
				t.Parallel()
				objects := render(t, overlay(t, withComponent(dir, component)))
				assert.NotEqual(t, render(t, "../"+dir), objects)

				services := slices.Concat(servicesOf(objects), queueServices)
				for _, object := range objects {
					checkSelector(t, object, objects)
					for _, pod := range podsOf(object) {
						checkContainer(t, object, &pod.Spec.Containers[0], services)
						if checkEffect := podEffects[component]; checkEffect != nil {
							checkEffect(t, pod.Labels[roleLabel], &pod.Spec)
						}
					}
				}
			})
		}
	}
}

func TestPodComponentsRejectATrainJob(t *testing.T) {
	for _, component := range []string{"gpu", "spot", "models-pvc"} {
		_, err := kustomize(overlay(t, withComponent("jobs/trainjob", component)))
		assert.ErrorContains(t, err, "add this component to the TrainingRuntime", component)
	}
}

func TestImagesAreOverriddenSeparately(t *testing.T) {
	const images = "images: [{name: dpt, newTag: a}, {name: dpt-gpu, newTag: b}]"
	got := map[string]string{}
	for _, pod := range allPods(render(t, overlay(t, withComponent("overlays/single", "gpu")+images))) {
		got[pod.Labels[roleLabel]] = pod.Spec.Containers[0].Image
	}
	assert.Equal(t, map[string]string{"coordinator": "dpt:a", "worker": "dpt-gpu:b"}, got)
}

// readmeOverlay matches an example overlay in the README, and captures its text.
var readmeOverlay = regexp.MustCompile("(?s)```yaml\n(# my/kustomization.yaml\n.*?)```")

// Rendering fails the test if an object has no namespace.
func TestReadmeOverlays(t *testing.T) {
	examples := readmeOverlay.FindAllStringSubmatch(readme(t), -1)
	require.NotEmpty(t, examples)
	for _, example := range examples {
		assert.NotEmpty(t, render(t, overlay(t, example[1])))
	}
}

// A cluster cannot pull an image that lacks the registry to which the README pushes it.
func TestReadmeRecordOverlayNamesTheRegistry(t *testing.T) {
	_, section, _ := strings.Cut(readme(t), "## ReCoRD on T5-Large")
	example := readmeOverlay.FindStringSubmatch(section)
	require.NotNil(t, example)

	images := map[string]bool{}
	for _, pod := range allPods(render(t, overlay(t, example[1]))) {
		for _, container := range slices.Concat(pod.Spec.InitContainers, pod.Spec.Containers) {
			images[container.Image] = true
		}
	}
	assert.Equal(t, map[string]bool{"REGISTRY/dpt:dev": true, "REGISTRY/dpt-gpu:dev": true}, images)
}

func TestThreadsFollowTheCPURequest(t *testing.T) {
	want := &corev1.EnvVar{
		Name:      "DPT_THREADS",
		ValueFrom: &corev1.EnvVarSource{ResourceFieldRef: &corev1.ResourceFieldSelector{Resource: "requests.cpu"}},
	}
	for _, dir := range kustomizations(t) {
		for _, pod := range allPods(render(t, dir)) {
			if computes(pod.Labels[roleLabel]) {
				assert.Equal(t, want, variable(pod.Spec.Containers[0], want.Name), dir)
			}
		}
	}
}
