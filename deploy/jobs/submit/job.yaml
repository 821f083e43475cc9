apiVersion: batch/v1
kind: Job
metadata:
  name: submit-cb-1
  labels:
    app.kubernetes.io/name: dpt
    app.kubernetes.io/component: client
spec:
  backoffLimit: 5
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
      # As process 1, a crashed program could not abort itself, and would exit with 2.
      shareProcessNamespace: true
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
            - --name=cb-1
            - --task=cb
            - --prompt-length=20
            - --steps=60
            - --eval-every=20
            - --max-target-length=8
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
