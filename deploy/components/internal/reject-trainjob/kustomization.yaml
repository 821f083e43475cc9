# A TrainJob has no pod template, so a component that patches pods would have no effect on it. This
# patch always fails, and its path puts the remedy in the error message.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
patches:
  - target:
      kind: TrainJob
      labelSelector: app.kubernetes.io/name=dpt
    patch: |
      - op: remove
        path: /add this component to the TrainingRuntime instead of the TrainJob
