# Submit one job to the queue of overlays/single.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: dpt
resources:
  - job.yaml
