# This is jobs/oneshot as a JobSet.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: dpt
resources:
  - volume.yaml
  - jobset.yaml
