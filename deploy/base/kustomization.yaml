# This base describes one run: a coordinator with a volume, and a Job of workers. An overlay names the
# run with nameSuffix, and sets the job's flags; see ../README.md.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - coordinator.yaml
  - worker.yaml
  - networkpolicy.yaml
labels:
  - pairs:
      app.kubernetes.io/name: dpt
      app.kubernetes.io/instance: dpt
    includeSelectors: true
configurations:
  - run-name.yaml
