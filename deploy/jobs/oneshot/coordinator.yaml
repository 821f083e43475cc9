apiVersion: v1
kind: Service
metadata:
  name: dpt-run
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/instance: dpt-run
    app.kubernetes.io/component: coordinator
  ports:
    - name: workers
      port: 7070
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: dpt-run
spec:
  accessModes: [ReadWriteOnce]
  resources:
    requests:
      storage: 5Gi
---
apiVersion: batch/v1
kind: Job
metadata:
  name: dpt-run-coord
  labels:
    app.kubernetes.io/name: dpt
    app.kubernetes.io/instance: dpt-run
    app.kubernetes.io/component: coordinator
spec:
  completionMode: Indexed
  completions: 1
  parallelism: 1
  # A restarted coordinator resumes from the last committed step.
  backoffLimit: 20
  podFailurePolicy:
    rules:
      - action: FailJob
        onExitCodes:
          operator: In
          values: [2, 3]
      - action: Ignore
        onPodConditions:
          - type: DisruptionTarget
  template:
    metadata:
      labels:
        app.kubernetes.io/name: dpt
        app.kubernetes.io/instance: dpt-run
        app.kubernetes.io/component: coordinator
    spec:
      restartPolicy: Never
      # As process 1, a crashed program could not abort itself, and would exit with 2.
      shareProcessNamespace: true
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: coordinator
          image: dpt:dev
          command: [dpt-coord]
          env:
            - name: DPT_SECRET
              valueFrom:
                secretKeyRef: {name: dpt, key: secret}
            - name: DPT_TOKEN
              valueFrom:
                secretKeyRef: {name: dpt, key: token}
            # Downloads are cached on the volume, so that a restarted pod does not need the hub.
            - name: HF_HOME
              value: /run/dpt/.hub
          args:
            # There is no --wait-timeout, because workers may wait for GPUs for any time.
            - --listen=0.0.0.0:7070
            - --task=cb
            - --prompt-length=20
            - --steps=60
            - --eval-every=20
            - --max-target-length=8
            - --out=/run/dpt/out
            - --http=0.0.0.0:9090
            - --http-plain
            - --log-format=json
          ports:
            - name: workers
              containerPort: 7070
            - name: http
              containerPort: 9090
          resources:
            requests:
              cpu: 100m
              memory: 256Mi
              ephemeral-storage: 1Gi
            limits:
              memory: 2Gi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - name: run
              mountPath: /run/dpt
            - name: tmp
              mountPath: /tmp
      volumes:
        - name: run
          persistentVolumeClaim:
            claimName: dpt-run
        - name: tmp
          emptyDir: {}
