apiVersion: v1
kind: Pod
metadata:
  name: results
spec:
  activeDeadlineSeconds: 3600
  restartPolicy: Never
  automountServiceAccountToken: false
  enableServiceLinks: false
  terminationGracePeriodSeconds: 0
  securityContext:
    runAsNonRoot: true
    runAsUser: 65532
    runAsGroup: 65532
    fsGroup: 65532
    fsGroupChangePolicy: OnRootMismatch
    seccompProfile:
      type: RuntimeDefault
  containers:
    - name: results
      image: docker.io/library/busybox:1.37 # kubectl cp needs tar
      command: [sleep, "3600"]
      resources:
        requests:
          cpu: 10m
          memory: 16Mi
          ephemeral-storage: 16Mi
        limits:
          memory: 128Mi
      securityContext:
        allowPrivilegeEscalation: false
        readOnlyRootFilesystem: true
        capabilities:
          drop: [ALL]
      volumeMounts:
        - name: run
          mountPath: /run/dpt
          readOnly: true
  volumes:
    - name: run
      persistentVolumeClaim:
        claimName: dpt-run
