# Mount the volume of jobs/oneshot for kubectl cp. Change the claim to dpt-set for jobs/jobset,
# dpt-train for jobs/trainjob, or dpt-sweep for jobs/sweep.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: dpt
resources:
  - pod.yaml
