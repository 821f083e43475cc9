# Mount a volume with models and data at /models on the coordinator, or on the shards of a sweep.
# Workers download the model from the coordinator. Several replicas or shards require a ReadWriteMany
# storage class.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources:
  - volume.yaml
components:
  - ../internal/reject-trainjob
patches:
  - target:
      kind: StatefulSet|Job
      labelSelector: app.kubernetes.io/name=dpt,app.kubernetes.io/component in (coordinator,sweep)
    patch: |
      - op: add
        path: /spec/template/spec/volumes/-
        value: {name: models, persistentVolumeClaim: {claimName: dpt-models}}
      - op: add
        path: /spec/template/spec/containers/0/volumeMounts/-
        value: {name: models, mountPath: /models, readOnly: true}
  - target:
      kind: JobSet
      labelSelector: app.kubernetes.io/name=dpt
    patch: |
      - op: add
        path: /spec/replicatedJobs/0/template/spec/template/spec/volumes/-
        value: {name: models, persistentVolumeClaim: {claimName: dpt-models}}
      - op: add
        path: /spec/replicatedJobs/0/template/spec/template/spec/containers/0/volumeMounts/-
        value: {name: models, mountPath: /models, readOnly: true}
  - target:
      kind: TrainingRuntime
      labelSelector: app.kubernetes.io/name=dpt
    patch: |
      - op: add
        path: /spec/template/spec/replicatedJobs/0/template/spec/template/spec/volumes/-
        value: {name: models, persistentVolumeClaim: {claimName: dpt-models}}
      - op: add
        path: /spec/template/spec/replicatedJobs/0/template/spec/template/spec/containers/0/volumeMounts/-
        value: {name: models, mountPath: /models, readOnly: true}
