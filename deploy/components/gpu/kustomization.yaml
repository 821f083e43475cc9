# Each worker uses one NVIDIA GPU, in bfloat16 if possible. The nodes need the NVIDIA device plugin.
# The GPU would idle without two cores for kernel launches and the optimizer.
# Depending on the cluster, also patch the workers as follows:
#   - With several GPU types, select one with a nodeSelector such as nvidia.com/gpu.product.
#   - With the mixed MIG strategy, replace nvidia.com/gpu with a name such as nvidia.com/mig-3g.40gb.
#   - If NVIDIA's container runtime is not the default, set runtimeClassName: nvidia.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
patches:
  - target:
      kind: Job
      labelSelector: app.kubernetes.io/name=dpt
    patch: |
      - op: replace
        path: /spec/template/spec/containers/0/image
        value: dpt-gpu:0.14.0
      - op: add
        path: /spec/template/spec/containers/0/resources/limits/nvidia.com~1gpu
        value: 1
      - op: add
        path: /spec/template/spec/containers/0/resources/requests/cpu
        value: "2"
      - op: add
        path: /spec/template/spec/tolerations/-
        value: {key: nvidia.com/gpu, operator: Exists, effect: NoSchedule}
  - target:
      kind: Job
      labelSelector: app.kubernetes.io/name=dpt,app.kubernetes.io/component=worker
    patch: |
      - op: add
        path: /spec/template/spec/containers/0/command/-
        value: --gpu=0
  - target:
      kind: Job
      labelSelector: app.kubernetes.io/name=dpt,app.kubernetes.io/component=sweep
    patch: |
      - op: add
        path: /spec/template/spec/containers/0/command/-
        value: --gpus=1
