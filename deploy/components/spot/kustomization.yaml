# Allow workers, but not the coordinator, on spot nodes. A preemption repeats only the current step.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
patches:
  - target:
      kind: StatefulSet|Job
      labelSelector: app.kubernetes.io/name=dpt,app.kubernetes.io/component=worker
    patch: |
      - op: replace
        path: /spec/template/spec/terminationGracePeriodSeconds
        value: 15
      - op: add
        path: /spec/template/spec/tolerations/-
        value:
          key: cloud.google.com/gke-spot
          operator: Equal
          value: "true"
          effect: NoSchedule
      - op: add
        path: /spec/template/spec/tolerations/-
        value:
          key: kubernetes.azure.com/scalesetpriority
          operator: Equal
          value: spot
          effect: NoSchedule
