apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: dpt
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: dpt
    matchExpressions:
      - key: app.kubernetes.io/component
        operator: In
        values: [coordinator, worker]
  podMetricsEndpoints:
    - port: http
      interval: 15s
      relabelings:
        - sourceLabels: [__meta_kubernetes_pod_label_app_kubernetes_io_instance]
          targetLabel: run
