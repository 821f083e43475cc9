apiVersion: apps/v1
kind: Deployment
metadata:
  name: dpt-worker
spec:
  template:
    spec:
      # A job keeps to the type of GPU on which it started. If your cluster has several, select one
      # with a nodeSelector, as the overlay in ../README.md does.
      containers:
        - name: worker
          resources:
            requests:
              cpu: "4"
              memory: 7Gi
            limits:
              memory: 12Gi
