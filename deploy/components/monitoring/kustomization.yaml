# Add a PodMonitor, alert rules and a Grafana dashboard. Patch the labels if your Prometheus or
# Grafana uses other selectors.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources:
  - podmonitor.yaml
  - alerts.yaml
configMapGenerator:
  - name: dpt-dashboard
    files:
      - dpt.json
    options:
      disableNameSuffixHash: true
      labels:
        grafana_dashboard: "1"
