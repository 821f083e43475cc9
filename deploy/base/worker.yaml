# Workers are stateless and can be scaled while a job runs.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: dpt-worker
  labels:
    app.kubernetes.io/name: dpt
    app.kubernetes.io/instance: queue
    app.kubernetes.io/component: worker
spec:
  # Workers advertise their addresses to the coordinator, so they need no Service.
  serviceName: ""
  replicas: 2
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      app.kubernetes.io/name: dpt
      app.kubernetes.io/instance: queue
      app.kubernetes.io/component: worker
  template:
    metadata:
      labels:
        app.kubernetes.io/name: dpt
        app.kubernetes.io/instance: queue
        app.kubernetes.io/component: worker
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: 30
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        seccompProfile:
          type: RuntimeDefault
      tolerations: []
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: dpt
              app.kubernetes.io/instance: queue
              app.kubernetes.io/component: worker
      containers:
        - name: worker
          image: dpt:cpu
          command: [dpt-worker]
          args:
            - --coord=dpt-coord:7070
            - --id=$(POD)
            - --listen=0.0.0.0:7072
            - --http=0.0.0.0:9090
            - --http-plain
            - --log-format=json
          env:
            # Keep this entry first: the tls-secret component replaces it by index.
            - name: DPT_INSECURE
              value: "true"
            - name: POD
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
          ports:
            - name: allreduce
              containerPort: 7072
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
              cpu: 250m
              memory: 512Mi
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
