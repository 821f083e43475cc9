apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: dpt-coord
spec:
  maxUnavailable: 1
  # An unhealthy replica must not block a node drain.
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels:
      app.kubernetes.io/name: dpt
      app.kubernetes.io/instance: dpt
      app.kubernetes.io/component: coordinator
