# Mount a volume with models and data at /models on the coordinator. Workers download the model from
# the coordinator. Several replicas require a ReadWriteMany storage class.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources:
  - volume.yaml
patches:
  - target:
      kind: StatefulSet|Job
      labelSelector: app.kubernetes.io/name=dpt,app.kubernetes.io/component=coordinator
    patch: |
      - op: add
        path: /spec/template/spec/volumes/-
        value:
          name: models
          persistentVolumeClaim:
            claimName: dpt-models
      - op: add
        path: /spec/template/spec/containers/0/volumeMounts/-
        value:
          name: models
          mountPath: /models
          readOnly: true
