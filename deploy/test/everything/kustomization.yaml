# The manifest test uses this to combine all components.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: dpt
resources:
  - ../../base
  - ../../jobs/submit
components:
  - ../../components/replicas
  - ../../components/models-pvc
  - ../../components/gpu
  - ../../components/spot
  - ../../components/monitoring
  - ../../components/kueue
