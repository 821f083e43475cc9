# Train T5-Large on ReCoRD, with one GPU per worker. See ../README.md for the resource requirements,
# and cpu/ for a small variant without GPUs.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: dpt
resources:
  - common
components:
  - ../components/gpu
patches:
  - path: worker.yaml
