package test

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
)

// credentialsOf returns the variables that a container takes from Secrets, as VARIABLE=SECRET/KEY.
func credentialsOf(container corev1.Container) (list []string) {
	for _, env := range container.Env {
		if from := env.ValueFrom; from != nil && from.SecretKeyRef != nil {
			list = append(list, env.Name+"="+from.SecretKeyRef.Name+"/"+from.SecretKeyRef.Key)
		}
	}
	return list
}

func hasPolicy(pod *corev1.PodTemplateSpec, objects []metav1.Object) bool {
	return slices.ContainsFunc(objects, func(object metav1.Object) bool {
		policy, ok := object.(*networkingv1.NetworkPolicy)
		return ok && labels.SelectorFromSet(policy.Spec.PodSelector.MatchLabels).Matches(labels.Set(pod.Labels))
	})
}

func TestPodsSuitASharedCluster(t *testing.T) {
	const secret, token = "DPT_SECRET=dpt/secret", "DPT_TOKEN=dpt/token"
	credentials := map[string][]string{"coordinator": {secret, token}, "worker": {token}}

	for _, dir := range kustomizations(t) {
		objects := render(t, dir)
		for _, pod := range allPods(objects) {
			role := pod.Labels[roleLabel]
			container := pod.Spec.Containers[0]
			t.Run(dir+"/"+role, func(t *testing.T) {
				assert.NotContains(t, slices.Concat(container.Command, container.Args), "--insecure")
				assert.Nil(t, variable(container, "DPT_INSECURE"))
				assert.Equal(t, credentials[role], credentialsOf(container))
				assert.Equal(t, len(container.Ports) > 0, hasPolicy(pod, objects), "open ports need a policy")

				assert.Contains(t, container.Resources.Requests, corev1.ResourceEphemeralStorage)
				assert.Nil(t, pod.Spec.SecurityContext.RunAsUser, "the cluster may assign the user")
			})
		}
	}
}

// Two runs in one namespace must share no object, selector, address or Secret.
func TestSuffixNamesEverythingOfARun(t *testing.T) {
	objects := render(t, overlay(t, `
resources: [../deploy/base]
nameSuffix: -a
components:
  - ../deploy/components/replicas
  - ../deploy/components/data
  - ../deploy/components/gpu
  - ../deploy/components/spot
  - ../deploy/components/kueue
`))
	checkObjects(t, objects)

	for _, object := range objects {
		assert.Regexp(t, "-a$", object.GetName())
		text, err := json.Marshal(object)
		require.NoError(t, err)
		selectors := strings.Count(string(text), `"matchLabels"`) - strings.Count(string(text), `"matchLabelKeys"`)
		assert.GreaterOrEqual(t, strings.Count(string(text), `"`+runLabel+`":"dpt-a"`), selectors, object.GetName())
		assert.NotContains(t, string(text), `"`+runLabel+`":"dpt"`, object.GetName())

		for _, pod := range podsOf(object) {
			assert.Contains(t, credentialsOf(pod.Spec.Containers[0]), "DPT_TOKEN=dpt-a/token")
		}
	}
}
