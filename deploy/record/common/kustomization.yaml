# This base holds what the GPU and CPU variants share. An init container downloads the data to the
# coordinator's volume, and a Job submits the training job.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: dpt
resources:
  - ../../overlays/single
  - submit.yaml
patches:
  - path: coordinator.yaml
