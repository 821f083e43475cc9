# The name of the Service resolves to all replicas of the coordinator.
apiVersion: v1
kind: Service
metadata:
  name: dpt
  labels:
    app.kubernetes.io/component: coordinator
spec:
  clusterIP: None
  # Replicas must find each other before any of them is ready.
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/component: coordinator
  ports:
    - name: workers
      port: 7070
    - name: replicas
      port: 7071
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: dpt-coord
  labels:
    app.kubernetes.io/component: coordinator
spec:
  serviceName: dpt
  replicas: 1
  # No replica becomes ready until a majority is running.
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      app.kubernetes.io/component: coordinator
  template:
    metadata:
      labels:
        app.kubernetes.io/component: coordinator
      annotations:
        # Otherwise the cluster autoscaler keeps this pod's node, which may have GPUs, after the job.
        cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes: tmp
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: 30
      securityContext:
        runAsNonRoot: true
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: coordinator
          image: dpt:0.14.0
          command:
            - dpt-coord
            - --stay
            - --listen=0.0.0.0:7070
            - --out=/var/lib/dpt/run
            - --http=0.0.0.0:9090
            - --http-plain
          # An overlay replaces these flags of the job, which trains the embedded toy model. Without
          # --nodes, the job starts with its first worker, and the others join it.
          args:
            - --task=cb
            - --steps=60
          # This optional Secret holds HF_TOKEN, HF_ENDPOINT or HTTPS_PROXY.
          envFrom:
            - secretRef: {name: dpt-hub, optional: true}
          env:
            - name: RUN
              valueFrom:
                fieldRef:
                  fieldPath: metadata.labels['app.kubernetes.io/instance']
            - name: DPT_SECRET
              valueFrom:
                secretKeyRef: {name: dpt, key: secret}
            - name: DPT_TOKEN
              valueFrom:
                secretKeyRef: {name: dpt, key: token}
            # This is the cache for models downloaded from the Hugging Face Hub.
            - name: HF_HOME
              value: /var/lib/dpt/hub
          ports:
            - name: workers
              containerPort: 7070
            - name: replicas
              containerPort: 7071
            - name: http
              containerPort: 9090
          livenessProbe:
            httpGet:
              path: /healthz
              port: http
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet:
              path: /readyz
              port: http
            periodSeconds: 2
            timeoutSeconds: 2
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
            - name: state
              mountPath: /var/lib/dpt
            - name: tmp
              mountPath: /tmp
      volumes:
        - name: tmp
          emptyDir: {}
  # The log and the results outlive the StatefulSet.
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: Retain
    whenScaled: Retain
  volumeClaimTemplates:
    - metadata:
        name: state
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            storage: 10Gi
