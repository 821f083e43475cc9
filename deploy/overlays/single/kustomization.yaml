# Deploy one coordinator and two CPU workers. Traffic is unencrypted, and network policies restrict
# it to this namespace.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: dpt
resources:
  - ../../base
