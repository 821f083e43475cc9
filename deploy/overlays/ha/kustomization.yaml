# Deploy three coordinator replicas with mutual TLS and GPU workers. Create the Secrets first, or
# add ../../components/cert-manager.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: dpt
resources:
  - ../../base
components:
  - ../../components/replicas
  - ../../components/tls-secret
  - ../../components/gpu
