# A PodMonitor, alert rules and a Grafana dashboard for all runs in a namespace. Patch the labels if
# your Prometheus or Grafana uses other selectors.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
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
