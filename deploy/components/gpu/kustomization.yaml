# Each worker uses one NVIDIA GPU in bfloat16. The nodes need the NVIDIA device plugin.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
patches:
  - target:
      kind: StatefulSet|Job
      labelSelector: app.kubernetes.io/name=dpt,app.kubernetes.io/component=worker
    patch: |
      - op: replace
        path: /spec/template/spec/containers/0/image
        value: dpt:gpu
      - op: add
        path: /spec/template/spec/containers/0/args/-
        value: --gpu=0
      - op: add
        path: /spec/template/spec/containers/0/args/-
        value: --dtype=bf16
      - op: add
        path: /spec/template/spec/containers/0/resources/limits/nvidia.com~1gpu
        value: 1
      - op: add
        path: /spec/template/spec/tolerations/-
        value:
          key: nvidia.com/gpu
          operator: Exists
          effect: NoSchedule
