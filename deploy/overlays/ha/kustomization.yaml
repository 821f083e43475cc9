# Deploy three coordinator replicas and GPU workers.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: dpt
resources:
  - ../../base
components:
  - ../../components/replicas
  - ../../components/gpu
