# Every deployment starts with this directory, and then the Secret; see ../README.md.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: dpt
resources:
  - namespace.yaml
  - networkpolicy.yaml
