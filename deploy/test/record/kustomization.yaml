# cluster/record deploys three replicas and three workers, with the model and the data on a volume.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: dpt
resources:
  - ../../base
components:
  - ../../components/replicas
  - ../../components/models-pvc
replicas:
  - name: dpt-worker
    count: 3
patches:
  # After the loss of a node, a node of two cores must fit two workers.
  - target:
      kind: Deployment
    patch: |
      - op: replace
        path: /spec/template/spec/containers/0/resources/requests/cpu
        value: 500m
  - target:
      kind: PersistentVolumeClaim
      name: dpt-models
    patch: |
      - op: replace
        path: /spec/accessModes
        value: [ReadWriteMany]
