apiVersion: apps/v1
kind: Deployment
metadata:
  name: dpt-worker
spec:
  template:
    spec:
      containers:
        - name: worker
          resources:
            requests:
              cpu: "4"
              memory: 7Gi
            limits:
              memory: 12Gi
