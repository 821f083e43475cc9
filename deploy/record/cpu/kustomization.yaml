# Train T5-Small on ReCoRD for 300 steps, on CPU workers.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: dpt
resources:
  - ../common
patches:
  - target:
      kind: Job
      name: submit-record-1
    patch: |
      - op: test
        path: /spec/template/spec/containers/0/args/4
        value: --model=google-t5/t5-large
      - op: replace
        path: /spec/template/spec/containers/0/args/4
        value: --model=google-t5/t5-small
      - op: add
        path: /spec/template/spec/containers/0/args/-
        value: --steps=300
  - target:
      kind: Deployment
      name: dpt-worker
    patch: |
      - op: replace
        path: /spec/template/spec/containers/0/resources/requests
        value:
          cpu: "2"
          memory: 2Gi
          ephemeral-storage: 1Gi
