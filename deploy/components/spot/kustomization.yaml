# Allow workers and the shards of a sweep, but not the coordinator, on spot nodes. A preemption repeats
# only the steps that were not yet committed.
#
# A replacement node may have another type of GPU, which rounds differently. The coordinator refuses
# its worker, and the job continues on the others, or waits if none is left. Select one type with a
# nodeSelector, or pass --allow-mixed-numerics to the coordinator and give up bitwise reproducibility.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
patches:
  - target:
      kind: Job
      labelSelector: app.kubernetes.io/name=dpt
    patch: |
      - op: replace
        path: /spec/template/spec/terminationGracePeriodSeconds
        value: 15
      - op: add
        path: /spec/template/spec/tolerations/-
        value: {key: cloud.google.com/gke-spot, operator: Equal, value: "true", effect: NoSchedule}
      - op: add
        path: /spec/template/spec/tolerations/-
        value: {key: kubernetes.azure.com/scalesetpriority, operator: Equal, value: spot, effect: NoSchedule}
