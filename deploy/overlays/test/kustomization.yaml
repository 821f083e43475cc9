# The cluster test deploys three replicas with TLS and two workers.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: dpt
resources:
  - ../../base
components:
  - ../../components/replicas
  - ../../components/tls-secret
patches:
  - target:
      kind: StatefulSet
    patch: |
      - op: replace
        path: /spec/template/spec/containers/0/resources
        value:
          requests:
            cpu: 50m
            memory: 64Mi
          limits:
            memory: 1Gi
