apiVersion: trainer.kubeflow.org/v1alpha1
kind: TrainingRuntime
metadata:
  name: dpt
  labels:
    app.kubernetes.io/name: dpt
spec:
  mlPolicy:
    numNodes: 1 # This counts coordinators.
  template:
    spec:
      successPolicy:
        operator: All
        targetReplicatedJobs: [node]
      # The components patch these jobs by index, so keep their order.
      replicatedJobs:
        # The Trainer passes the TrainJob's arguments to the job named "node".
        - name: node
          template:
            metadata:
              labels:
                trainer.kubeflow.org/trainjob-ancestor-step: trainer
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
                    app.kubernetes.io/instance: dpt-train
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
                    - name: node
                      image: dpt:dev
                      command:
                        - dpt-coord
                        # There is no --wait-timeout, because workers may wait for GPUs for any time.
                        - --listen=0.0.0.0:7070
                        - --out=/run/dpt/$(RUN)
                        - --http=0.0.0.0:9090
                        - --http-plain
                        - --log-format=json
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
                        - name: RUN
                          valueFrom:
                            fieldRef:
                              fieldPath: metadata.labels['jobset.sigs.k8s.io/jobset-name']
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
                        claimName: dpt-train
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
                    app.kubernetes.io/instance: dpt-train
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
                      args:
                        - --coord=$(RUN)-node-0-0.$(RUN):7070
                        - --listen=0.0.0.0:7072
                        - --wait-timeout=10m
                        - --http=0.0.0.0:9090
                        - --http-plain
                        - --log-format=json
                      env:
                        - name: DPT_TOKEN
                          valueFrom:
                            secretKeyRef: {name: dpt, key: token}
                        # Use one thread per requested CPU, rounded up, instead of all cores of the node.
                        - name: DPT_THREADS
                          valueFrom:
                            resourceFieldRef:
                              resource: requests.cpu
                        - name: RUN
                          valueFrom:
                            fieldRef:
                              fieldPath: metadata.labels['jobset.sigs.k8s.io/jobset-name']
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
