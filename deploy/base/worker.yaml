# Workers are stateless and can be scaled while a job runs. Unlike a StatefulSet, a Deployment replaces
# the pods of an unreachable node. Workers advertise their addresses, so they need no Service.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: dpt-worker
  labels:
    app.kubernetes.io/name: dpt
    app.kubernetes.io/instance: queue
    app.kubernetes.io/component: worker
spec:
  # There is no count of replicas, because every kubectl apply would then undo your scaling.
  strategy:
    rollingUpdate:
      # An update must not wait for a free GPU.
      maxSurge: 0
      maxUnavailable: 25%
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
        seccompProfile:
          type: RuntimeDefault
      # Leave a failed node after 10 s instead of the default of 5 minutes.
      tolerations:
        - key: node.kubernetes.io/unreachable
          operator: Exists
          effect: NoExecute
          tolerationSeconds: 10
        - key: node.kubernetes.io/not-ready
          operator: Exists
          effect: NoExecute
          tolerationSeconds: 10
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
          image: dpt:dev
          command: [dpt-worker]
          args:
            - --coord=dpt-coord:7070
            - --id=$(POD)
            - --listen=0.0.0.0:7072
            - --http=0.0.0.0:9090
            - --http-plain
            - --log-format=json
          env:
            - name: DPT_TOKEN
              valueFrom:
                secretKeyRef: {name: dpt, key: token}
            - name: POD
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            # Use one thread per requested CPU, rounded up, instead of all cores of the node.
            - name: DPT_THREADS
              valueFrom:
                resourceFieldRef:
                  resource: requests.cpu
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
