# Train T5-Large on ReCoRD. An init container downloads the data to the coordinator's volume. See
# README.md for the resource requirements.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: dpt
resources:
  - ../overlays/single
  - submit.yaml
patches:
  - path: coordinator.yaml
  - path: worker.yaml
