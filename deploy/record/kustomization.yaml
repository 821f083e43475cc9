# Train T5-Large on ReCoRD with four GPU workers; see ../README.md.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - ../base
components:
  - ../components/gpu
patches:
  - path: coordinator.yaml
  - path: worker.yaml
