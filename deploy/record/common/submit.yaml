apiVersion: batch/v1
kind: Job
metadata:
  name: submit-record-1
  labels:
    app.kubernetes.io/name: dpt
    app.kubernetes.io/component: client
spec:
  # Retry with backoff until the coordinator has downloaded the data and started.
  backoffLimit: 30
  podFailurePolicy:
    rules:
      # Do not retry usage errors or permanent failures.
      - action: FailJob
        onExitCodes:
          operator: In
          values: [2, 3]
  template:
    metadata:
      labels:
        app.kubernetes.io/name: dpt
        app.kubernetes.io/component: client
    spec:
      restartPolicy: Never
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: submit
          image: dpt:dev
          command: [dpt, submit]
          env:
            - name: DPT_SECRET
              valueFrom:
                secretKeyRef: {name: dpt, key: secret}
          args:
            - --coord=dpt-coord:7070
            - --wait
            - --name=record-1
            - --task=record
            - --model=google-t5/t5-large
            - --data=/var/lib/dpt/superglue
          resources:
            requests:
              cpu: 50m
              memory: 64Mi
              ephemeral-storage: 1Gi
            limits:
              memory: 512Mi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - name: tmp
              mountPath: /tmp
      volumes:
        - name: tmp
          emptyDir: {}
