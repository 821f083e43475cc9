apiVersion: trainer.kubeflow.org/v1alpha1
kind: TrainJob
metadata:
  name: cb-1
  labels:
    app.kubernetes.io/name: dpt
spec:
  runtimeRef:
    kind: TrainingRuntime
    name: dpt
  trainer:
    args:
      - --task=cb
      - --prompt-length=20
      - --steps=60
      - --eval-every=20
      - --max-target-length=8
