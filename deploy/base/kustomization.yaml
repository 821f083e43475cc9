# This base defines a coordinator with a job queue and its workers. Apply it through an overlay.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: dpt
resources:
  - ../namespace
  - coordinator.yaml
  - worker.yaml
