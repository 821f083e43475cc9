apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: dpt-sweep
spec:
  accessModes: [ReadWriteMany]
  resources:
    requests:
      storage: 5Gi
