apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: dpt-coord
spec:
  template:
    spec:
      initContainers:
        - name: data
          image: dpt:dev
          command: [dpt, data, get]
          args:
            - superglue
            - --subset=record
            - --out=/var/lib/dpt/superglue
          resources:
            requests:
              cpu: 100m
              memory: 128Mi
              ephemeral-storage: 16Mi
            limits:
              memory: 512Mi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - name: state
              mountPath: /var/lib/dpt
            - name: tmp
              mountPath: /tmp
      containers:
        - name: coordinator
          resources:
            requests:
              # Preparing batches and committing steps run in parallel, and pace the GPUs.
              cpu: "2"
              memory: 4Gi
            limits:
              memory: 8Gi
