# Run a TrainJob on Kubeflow Trainer 2.2 or later. Apply the runtime directory first, because the
# Trainer rejects a TrainJob with an unknown runtime.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: dpt
resources:
  - trainjob.yaml
