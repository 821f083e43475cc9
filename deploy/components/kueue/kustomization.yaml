# Kueue admits the workers, or the shards of a sweep, through the LocalQueue dpt. A run starts with
# fewer workers if the quota is short.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
patches:
  - target:
      kind: Job
      labelSelector: app.kubernetes.io/name=dpt
    patch: |
      - op: add
        path: /metadata/labels/kueue.x-k8s.io~1queue-name
        value: dpt
      - op: add
        path: /spec/suspend
        value: true
  - target:
      kind: Job
      labelSelector: app.kubernetes.io/name=dpt,app.kubernetes.io/component=worker
    patch: |
      - op: add
        path: /metadata/annotations
        value:
          kueue.x-k8s.io/job-min-parallelism: "1"
