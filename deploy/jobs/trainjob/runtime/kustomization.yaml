# The runtime sets the number of workers and the output volume for all TrainJobs.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: dpt
resources:
  - volume.yaml
  - runtime.yaml
