# Run one training job as two Kubernetes Jobs, for the coordinator and the workers. The volume
# dpt-run holds the raft log and the outputs.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: dpt
resources:
  - coordinator.yaml
  - worker.yaml
