package test

import (
	"fmt"
	"io/fs"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	monitoringv1 "github.com/prometheus-operator/prometheus-operator/pkg/apis/monitoring/v1"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	policyv1 "k8s.io/api/policy/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/util/intstr"
	podsecurity "k8s.io/pod-security-admission/api"
	"k8s.io/pod-security-admission/policy"
	"sigs.k8s.io/json"
	"sigs.k8s.io/kustomize/api/krusty"
	"sigs.k8s.io/kustomize/api/resmap"
	"sigs.k8s.io/kustomize/kyaml/filesys"
	"sigs.k8s.io/yaml"
)

// version is the tag of the images: the first heading of the changelog, as in the Makefile.
var version = func() string {
	changelog, _ := os.ReadFile("../../CHANGELOG.md")
	return string(regexp.MustCompile(`(?m)^## (\S+)`).FindSubmatch(changelog)[1])
}()

// images lists the images that deploy/image builds.
var images = []string{"dpt:" + version, "dpt-gpu:" + version}

// shellImage has the tar that kubectl cp needs.
const shellImage = "docker.io/library/busybox:1.37"

// newObject makes an empty object of a kind, by apiVersion and kind.
var newObject = map[string]func() metav1.Object{
	"v1 Service":                              func() metav1.Object { return new(corev1.Service) },
	"v1 ConfigMap":                            func() metav1.Object { return new(corev1.ConfigMap) },
	"v1 PersistentVolumeClaim":                func() metav1.Object { return new(corev1.PersistentVolumeClaim) },
	"v1 Pod":                                  func() metav1.Object { return new(corev1.Pod) },
	"apps/v1 StatefulSet":                     func() metav1.Object { return new(appsv1.StatefulSet) },
	"batch/v1 Job":                            func() metav1.Object { return new(batchv1.Job) },
	"policy/v1 PodDisruptionBudget":           func() metav1.Object { return new(policyv1.PodDisruptionBudget) },
	"networking.k8s.io/v1 NetworkPolicy":      func() metav1.Object { return new(networkingv1.NetworkPolicy) },
	"monitoring.coreos.com/v1 PodMonitor":     func() metav1.Object { return new(monitoringv1.PodMonitor) },
	"monitoring.coreos.com/v1 PrometheusRule": func() metav1.Object { return new(monitoringv1.PrometheusRule) },
}

// kustomizations lists the directories below deploy that kubectl apply -k accepts.
func kustomizations(t *testing.T) (dirs []string) {
	t.Helper()
	err := filepath.WalkDir("..", func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.Name() != "kustomization.yaml" {
			return err
		}

		text, err := os.ReadFile(path)
		var k struct{ Kind string }
		if err == nil {
			err = yaml.Unmarshal(text, &k)
		}
		if k.Kind == "Kustomization" {
			dirs = append(dirs, filepath.Dir(path))
		}

		return err
	})
	require.NoError(t, err)
	require.NotEmpty(t, dirs)

	return dirs
}

func kustomize(dir string) (resmap.ResMap, error) {
	return krusty.MakeKustomizer(krusty.MakeDefaultOptions()).Run(filesys.MakeFsOnDisk(), dir)
}

// render builds a kustomization as kubectl apply -k does. Unknown fields are errors.
func render(t *testing.T, dir string) (objects []metav1.Object) {
	t.Helper()
	resources, err := kustomize(dir)
	require.NoError(t, err)
	for _, r := range resources.Resources() {
		kind := r.GetApiVersion() + " " + r.GetKind()
		text, err := r.MarshalJSON()
		require.NoError(t, err)
		if !assert.NotNilf(t, newObject[kind], "%s %s: want the type of the kind in newObject", kind, r.GetName()) {
			continue
		}

		o := newObject[kind]()
		strict, err := json.UnmarshalStrict(text, o)
		require.NoErrorf(t, err, "%s %s", kind, r.GetName())
		assert.Emptyf(t, strict, "%s %s", kind, r.GetName())

		assert.Emptyf(t, o.GetNamespace(), "%s %s must use the namespace of the user's context", kind, r.GetName())
		objects = append(objects, o)
	}

	return objects
}

// podsOf returns an object's pod templates.
func podsOf(o metav1.Object) (pods []*corev1.PodTemplateSpec) {
	switch o := o.(type) {
	case *corev1.Pod:
		pods = append(pods, &corev1.PodTemplateSpec{ObjectMeta: o.ObjectMeta, Spec: o.Spec})
	case *appsv1.StatefulSet:
		pods = append(pods, &o.Spec.Template)
	case *batchv1.Job:
		pods = append(pods, &o.Spec.Template)
	}
	return pods
}

func TestManifests(t *testing.T) {
	for _, dir := range kustomizations(t) {
		t.Run(strings.TrimPrefix(dir, "../"), func(t *testing.T) {
			t.Parallel()
			checkObjects(t, render(t, dir))
		})
	}
}

func TestDataVolume(t *testing.T) {
	dir := overlay(t, "resources: [data.yaml]")
	text, err := os.ReadFile("../data.yaml")
	require.NoError(t, err)
	require.NoError(t, os.WriteFile(filepath.Join(dir, "data.yaml"), text, 0o600))
	checkObjects(t, render(t, dir))
}

// checkObjects checks the selectors, the Pod Security and the containers of a kustomization.
func checkObjects(t *testing.T, objects []metav1.Object) {
	evaluator, err := policy.NewEvaluator(policy.DefaultChecks(), nil)
	require.NoError(t, err)
	restricted := podsecurity.LevelVersion{Level: podsecurity.LevelRestricted, Version: podsecurity.LatestVersion()}

	for _, o := range objects {
		checkSelector(t, o, objects)
		for _, pod := range podsOf(o) {
			for _, r := range evaluator.EvaluatePod(restricted, &pod.ObjectMeta, &pod.Spec) {
				assert.Truef(t, r.Allowed,
					"%s is not restricted: %s: %s", o.GetName(), r.ForbiddenReason, r.ForbiddenDetail)
			}
			checkContainer(t, o, pod, servicesOf(objects))
		}
	}
}

func servicesOf(objects []metav1.Object) (services []*corev1.Service) {
	for _, o := range objects {
		if s, ok := o.(*corev1.Service); ok {
			services = append(services, s)
		}
	}
	return services
}

// checkSelector checks that a selector matches a pod that exposes the required ports.
func checkSelector(t *testing.T, o metav1.Object, objects []metav1.Object) {
	selector := &metav1.LabelSelector{}
	var ports []intstr.IntOrString
	switch o := o.(type) {
	case *corev1.Service:
		selector.MatchLabels = o.Spec.Selector
		for _, p := range o.Spec.Ports {
			ports = append(ports, intstr.FromInt32(p.Port)) // No Service remaps ports.
		}
	case *policyv1.PodDisruptionBudget:
		selector = o.Spec.Selector
	case *networkingv1.NetworkPolicy:
		selector = &o.Spec.PodSelector
		for _, rule := range o.Spec.Ingress {
			for _, p := range rule.Ports {
				ports = append(ports, *p.Port)
			}
		}
	case *monitoringv1.PodMonitor:
		objects = render(t, "../base") // It is applied apart from the runs.
		selector = &o.Spec.Selector
		for _, e := range o.Spec.PodMetricsEndpoints {
			ports = append(ports, intstr.FromString(*e.Port))
		}
	default:
		return
	}

	s, err := metav1.LabelSelectorAsSelector(selector)
	if !assert.NoError(t, err, o.GetName()) {
		return
	}

	found := false
	for _, other := range objects {
		for _, pods := range podsOf(other) {
			if !s.Matches(labels.Set(pods.Labels)) {
				continue
			}
			found = true
			for _, p := range ports {
				assert.Truef(t, slices.ContainsFunc(pods.Spec.Containers[0].Ports, func(c corev1.ContainerPort) bool {
					return p.String() == c.Name || p.String() == strconv.Itoa(int(c.ContainerPort))
				}),
					"%s: missing port %s in %s", o.GetName(), &p, other.GetName())
			}
		}
	}

	assert.Truef(t, found, "%s selects no pods with %s", o.GetName(), s)
}

// commandOf returns a pod's command line, with the name of its run filled in.
func commandOf(pod *corev1.PodTemplateSpec) (command []string) {
	c := pod.Spec.Containers[0]
	for _, arg := range slices.Concat(c.Command, c.Args) {
		command = append(command, strings.ReplaceAll(arg, "$(RUN)", pod.Labels[runLabel]))
	}
	return command
}

// checkContainer checks a pod's image and arguments, and that the ports in the arguments
// match the manifests.
func checkContainer(t *testing.T, o metav1.Object, pod *corev1.PodTemplateSpec, services []*corev1.Service) {
	c := pod.Spec.Containers[0]
	if c.Image == shellImage {
		return
	}
	assert.Contains(t, images, c.Image, o.GetName())

	command := commandOf(pod)
	help, err := runProgram(t, append(command, "--help-all")...)
	assert.NoErrorf(t, err, "%s: %v: %s", o.GetName(), command, help)

	for _, env := range c.Env {
		name, isFlag := strings.CutPrefix(env.Name, "DPT_")
		flag := "--" + strings.ToLower(strings.ReplaceAll(name, "_", "-"))
		if isFlag {
			assert.Containsf(t, help, "\n      "+flag+" ", "%s: %s is no flag of %v", o.GetName(), env.Name, c.Command)
		}
	}

	for _, arg := range command {
		flag, value, _ := strings.Cut(arg, "=")
		switch flag {
		case "--listen", "--http":
			assert.Truef(t, slices.ContainsFunc(c.Ports, func(p corev1.ContainerPort) bool {
				return strings.HasSuffix(value, fmt.Sprintf(":%d", p.ContainerPort))
			}),
				"%s: found %s and the ports %v, want them to agree", o.GetName(), arg, c.Ports)
		case "--coord":
			host, port, _ := net.SplitHostPort(value)
			assert.Truef(t, slices.ContainsFunc(services, func(s *corev1.Service) bool {
				return s.Name == host && slices.ContainsFunc(s.Spec.Ports, func(p corev1.ServicePort) bool {
					return strconv.Itoa(int(p.Port)) == port
				})
			}),
				"%s: found %s and no service with this name and port", o.GetName(), arg)
		case "--shard":
			job, ok := o.(*batchv1.Job)
			require.Truef(t, ok, "%s: found %s, want a Job", o.GetName(), arg)
			require.Equal(t, new(batchv1.IndexedCompletion), job.Spec.CompletionMode, o.GetName())
			assert.Equal(t, fmt.Sprintf("$(JOB_COMPLETION_INDEX)/%d", *job.Spec.Completions), value, o.GetName())
		case "--replicas":
			if s, ok := o.(*appsv1.StatefulSet); ok {
				assert.Equalf(t, value, strconv.Itoa(int(*s.Spec.Replicas)),
					"%s: found %s and %d pods, want them to agree", o.GetName(), arg, *s.Spec.Replicas)
			}
		}
	}
}

// TestCompose checks that the programs accept their arguments in docker-compose.yaml, and that the
// workers' coordinator address matches a service.
func TestCompose(t *testing.T) {
	text, err := os.ReadFile("../docker-compose.yaml")
	require.NoError(t, err)
	var file struct {
		Services map[string]struct {
			Image       string
			Entrypoint  []string
			Command     []string
			Environment map[string]string
		}
	}
	require.NoError(t, yaml.Unmarshal(text, &file))
	require.NotEmpty(t, file.Services)

	for name, s := range file.Services {
		assert.Contains(t, images, s.Image, name)
		assert.NotContains(t, slices.Concat(s.Entrypoint, s.Command), "--insecure", name)
		assert.Contains(t, s.Environment["DPT_TOKEN"], "${DPT_TOKEN:?", "%s must have no default token", name)
		assert.Equal(t, name == "coordinator", strings.HasPrefix(s.Environment["DPT_SECRET"], "${DPT_SECRET:?"), name)

		out, err := runProgram(t, slices.Concat(s.Entrypoint, s.Command, []string{"--help"})...)
		assert.NoErrorf(t, err, "%s: %v: %s", name, s.Command, out)

		for _, arg := range s.Command {
			addr, ok := strings.CutPrefix(arg, "--coord=")
			host, port, _ := strings.Cut(addr, ":")
			if ok {
				assert.Containsf(t, file.Services[host].Entrypoint, "--listen=0.0.0.0:"+port,
					"%s: found %s, want a service that listens there", name, arg)
			}
		}
	}
}

// programs is a directory with the binary under its three names, as in an image.
var programs = sync.OnceValues(func() (string, error) {
	dir, err := os.MkdirTemp("", "dpt-deploy-")
	if err != nil {
		return "", err
	}

	build := exec.Command("go", "build", "-o", filepath.Join(dir, "dpt"), "./cmd/dpt")
	build.Dir = "../.."
	if out, err := build.CombinedOutput(); err != nil {
		return dir, fmt.Errorf("%w: %s", err, out)
	}

	for _, name := range []string{"dpt-coord", "dpt-worker"} {
		if err := os.Symlink("dpt", filepath.Join(dir, name)); err != nil {
			return dir, err
		}
	}
	return dir, nil
})

func TestMain(m *testing.M) {
	code := m.Run()
	if dir, _ := programs(); dir != "" {
		os.RemoveAll(dir)
	}
	os.Exit(code)
}

func runProgram(t *testing.T, command ...string) (string, error) {
	t.Helper()
	dir, err := programs()
	require.NoError(t, err)
	out, err := exec.Command(filepath.Join(dir, command[0]), command[1:]...).CombinedOutput()
	return string(out), err
}
