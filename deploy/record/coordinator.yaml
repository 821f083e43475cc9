apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: dpt-coord
spec:
  template:
    spec:
      containers:
        - name: coordinator
          args:
            - --model=google-t5/t5-large
            - --data=superglue
            - --task=record
          resources:
            requests:
              # Preparing batches and committing steps run in parallel, and pace the GPUs.
              cpu: "2"
              memory: 4Gi
            limits:
              memory: 8Gi
