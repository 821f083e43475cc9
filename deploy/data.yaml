# A volume for your own data, and a pod through which kubectl cp reaches it. Runs and sweeps mount the
# volume at /data. Delete the pod when you have copied your files.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: dpt-data
spec:
  # Replicas and the shards of a sweep run on several nodes. For one coordinator, ReadWriteOnce suffices.
  accessModes: [ReadWriteMany]
  resources:
    requests:
      storage: 20Gi
---
apiVersion: v1
kind: Pod
metadata:
  name: dpt-data
spec:
  automountServiceAccountToken: false
  terminationGracePeriodSeconds: 0
  securityContext:
    runAsNonRoot: true
    runAsUser: 65532
    fsGroup: 65532
    seccompProfile:
      type: RuntimeDefault
  containers:
    - name: files
      image: docker.io/library/busybox:1.37
      command: [sleep, 1d]
      resources:
        requests:
          cpu: 10m
          memory: 16Mi
          ephemeral-storage: 16Mi
        limits:
          memory: 256Mi
      securityContext:
        allowPrivilegeEscalation: false
        readOnlyRootFilesystem: true
        capabilities:
          drop: [ALL]
      volumeMounts:
        - name: data
          mountPath: /data
  volumes:
    - name: data
      persistentVolumeClaim:
        claimName: dpt-data
