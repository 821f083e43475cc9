apiVersion: batch/v1
kind: Job
metadata:
  name: dpt-run-worker
  labels:
    app.kubernetes.io/name: dpt
    app.kubernetes.io/instance: dpt-run
    app.kubernetes.io/component: worker
spec:
  completionMode: Indexed
  completions: 2
  parallelism: 2
  # A worker that keeps failing is given up, and the others continue.
  backoffLimitPerIndex: 3
  # A worker exits with 0 only if the job is done, so no other pod needs to start or finish.
  successPolicy:
    rules:
      - succeededCount: 1
  # docs/how-to/operations.md lists the exit codes.
  podFailurePolicy:
    rules:
      - action: FailJob
        onExitCodes:
          operator: In
          values: [3]
      - action: Ignore
        onPodConditions:
          - type: DisruptionTarget
      - action: Ignore
        onExitCodes:
          operator: In
          values: [1]
  template:
    metadata:
      labels:
        app.kubernetes.io/name: dpt
        app.kubernetes.io/instance: dpt-run
        app.kubernetes.io/component: worker
    spec:
      restartPolicy: Never
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: 30
      securityContext:
        runAsNonRoot: true
        seccompProfile:
          type: RuntimeDefault
      tolerations: []
      containers:
        - name: worker
          image: dpt:dev
          command: [dpt-worker]
          env:
            - name: DPT_TOKEN
              valueFrom:
                secretKeyRef: {name: dpt, key: token}
            # Use one thread per requested CPU, rounded up, instead of all cores of the node.
            - name: DPT_THREADS
              valueFrom:
                resourceFieldRef:
                  resource: requests.cpu
          args:
            - --coord=dpt-run:7070
            - --listen=0.0.0.0:7072
            - --wait-timeout=10m
            - --http=0.0.0.0:9090
            - --http-plain
            - --log-format=json
          ports:
            - name: allreduce
              containerPort: 7072
            - name: http
              containerPort: 9090
          resources:
            requests:
              cpu: "1"
              memory: 512Mi
              ephemeral-storage: 4Gi # The model is downloaded to /tmp.
            limits:
              memory: 4Gi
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
