apiVersion: jobset.x-k8s.io/v1alpha2
kind: JobSet
metadata:
  name: dpt-set
  labels:
    app.kubernetes.io/name: dpt
spec:
  successPolicy:
    operator: All
    targetReplicatedJobs: [coordinator]
  # The components patch these jobs by index, so keep their order.
  replicatedJobs:
    - name: coordinator
      template:
        spec:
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
                app.kubernetes.io/instance: dpt-set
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
                    claimName: dpt-set
                - name: tmp
                  emptyDir: {}
    - name: worker
      template:
        spec:
          parallelism: 2
          completions: 2
          # Only the coordinator ends the job. docs/how-to/operations.md lists the exit codes.
          backoffLimit: 2147483647
          podFailurePolicy:
            rules:
              - action: FailJob
                onExitCodes:
                  operator: In
                  values: [3]
              - action: Ignore
                onPodConditions:
                  - type: DisruptionTarget
          template:
            metadata:
              labels:
                app.kubernetes.io/name: dpt
                app.kubernetes.io/instance: dpt-set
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
                    - --coord=dpt-set-coordinator-0-0.dpt-set:7070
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
