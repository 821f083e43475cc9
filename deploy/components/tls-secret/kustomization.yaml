# Enable mutual TLS with the Secrets dpt-coord-tls, dpt-worker-tls and dpt-client-tls, each holding
# tls.crt, tls.key and ca.crt. Create them with "dpt certs --secrets" or the cert-manager component.
# Renewed certificates are reloaded without a restart. The settings are environment variables so
# that "kubectl exec POD -- dpt" also uses TLS.
#
# Certificates are issued for the role names dpt-coord and dpt-worker, not for pod addresses.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
components:
  - ../internal/reject-trainjob
patches:
  - target:
      kind: StatefulSet|Deployment|Job
      labelSelector: app.kubernetes.io/name=dpt
    patch: |
      - op: test
        path: /spec/template/spec/containers/0/env/0/name
        value: DPT_INSECURE
      - op: replace
        path: /spec/template/spec/containers/0/env/0
        value: {name: DPT_TLS_CERT, value: /tls/tls.crt}
      - op: add
        path: /spec/template/spec/containers/0/env/1
        value: {name: DPT_TLS_KEY, value: /tls/tls.key}
      - op: add
        path: /spec/template/spec/containers/0/env/2
        value: {name: DPT_TLS_CA, value: /tls/ca.crt}
      - op: add
        path: /spec/template/spec/containers/0/env/3
        value: {name: DPT_TLS_SERVER_NAME, value: "coordinator=dpt-coord,worker=dpt-worker"}
      - op: add
        path: /spec/template/spec/containers/0/volumeMounts/-
        value: {name: tls, mountPath: /tls, readOnly: true}
  - target:
      kind: StatefulSet|Job
      labelSelector: app.kubernetes.io/name=dpt,app.kubernetes.io/component=coordinator
    patch: |
      - op: add
        path: /spec/template/spec/volumes/-
        value: {name: tls, secret: {secretName: dpt-coord-tls, defaultMode: 0440}}
  - target:
      kind: Deployment|Job
      labelSelector: app.kubernetes.io/name=dpt,app.kubernetes.io/component=worker
    patch: |
      - op: add
        path: /spec/template/spec/volumes/-
        value: {name: tls, secret: {secretName: dpt-worker-tls, defaultMode: 0440}}
  - target:
      kind: Job
      labelSelector: app.kubernetes.io/name=dpt,app.kubernetes.io/component=client
    patch: |
      - op: add
        path: /spec/template/spec/volumes/-
        value: {name: tls, secret: {secretName: dpt-client-tls, defaultMode: 0440}}
  - target:
      kind: JobSet
      labelSelector: app.kubernetes.io/name=dpt
    patch: |
      - op: test
        path: /spec/replicatedJobs/0/template/spec/template/spec/containers/0/env/0/name
        value: DPT_INSECURE
      - op: replace
        path: /spec/replicatedJobs/0/template/spec/template/spec/containers/0/env/0
        value: {name: DPT_TLS_CERT, value: /tls/tls.crt}
      - op: add
        path: /spec/replicatedJobs/0/template/spec/template/spec/containers/0/env/1
        value: {name: DPT_TLS_KEY, value: /tls/tls.key}
      - op: add
        path: /spec/replicatedJobs/0/template/spec/template/spec/containers/0/env/2
        value: {name: DPT_TLS_CA, value: /tls/ca.crt}
      - op: add
        path: /spec/replicatedJobs/0/template/spec/template/spec/containers/0/env/3
        value: {name: DPT_TLS_SERVER_NAME, value: "coordinator=dpt-coord,worker=dpt-worker"}
      - op: add
        path: /spec/replicatedJobs/0/template/spec/template/spec/containers/0/volumeMounts/-
        value: {name: tls, mountPath: /tls, readOnly: true}
      - op: add
        path: /spec/replicatedJobs/0/template/spec/template/spec/volumes/-
        value: {name: tls, secret: {secretName: dpt-coord-tls, defaultMode: 0440}}
      - op: test
        path: /spec/replicatedJobs/1/template/spec/template/spec/containers/0/env/0/name
        value: DPT_INSECURE
      - op: replace
        path: /spec/replicatedJobs/1/template/spec/template/spec/containers/0/env/0
        value: {name: DPT_TLS_CERT, value: /tls/tls.crt}
      - op: add
        path: /spec/replicatedJobs/1/template/spec/template/spec/containers/0/env/1
        value: {name: DPT_TLS_KEY, value: /tls/tls.key}
      - op: add
        path: /spec/replicatedJobs/1/template/spec/template/spec/containers/0/env/2
        value: {name: DPT_TLS_CA, value: /tls/ca.crt}
      - op: add
        path: /spec/replicatedJobs/1/template/spec/template/spec/containers/0/env/3
        value: {name: DPT_TLS_SERVER_NAME, value: "coordinator=dpt-coord,worker=dpt-worker"}
      - op: add
        path: /spec/replicatedJobs/1/template/spec/template/spec/containers/0/volumeMounts/-
        value: {name: tls, mountPath: /tls, readOnly: true}
      - op: add
        path: /spec/replicatedJobs/1/template/spec/template/spec/volumes/-
        value: {name: tls, secret: {secretName: dpt-worker-tls, defaultMode: 0440}}
  - target:
      kind: TrainingRuntime
      labelSelector: app.kubernetes.io/name=dpt
    patch: |
      - op: test
        path: /spec/template/spec/replicatedJobs/0/template/spec/template/spec/containers/0/env/0/name
        value: DPT_INSECURE
      - op: replace
        path: /spec/template/spec/replicatedJobs/0/template/spec/template/spec/containers/0/env/0
        value: {name: DPT_TLS_CERT, value: /tls/tls.crt}
      - op: add
        path: /spec/template/spec/replicatedJobs/0/template/spec/template/spec/containers/0/env/1
        value: {name: DPT_TLS_KEY, value: /tls/tls.key}
      - op: add
        path: /spec/template/spec/replicatedJobs/0/template/spec/template/spec/containers/0/env/2
        value: {name: DPT_TLS_CA, value: /tls/ca.crt}
      - op: add
        path: /spec/template/spec/replicatedJobs/0/template/spec/template/spec/containers/0/env/3
        value: {name: DPT_TLS_SERVER_NAME, value: "coordinator=dpt-coord,worker=dpt-worker"}
      - op: add
        path: /spec/template/spec/replicatedJobs/0/template/spec/template/spec/containers/0/volumeMounts/-
        value: {name: tls, mountPath: /tls, readOnly: true}
      - op: add
        path: /spec/template/spec/replicatedJobs/0/template/spec/template/spec/volumes/-
        value: {name: tls, secret: {secretName: dpt-coord-tls, defaultMode: 0440}}
      - op: test
        path: /spec/template/spec/replicatedJobs/1/template/spec/template/spec/containers/0/env/0/name
        value: DPT_INSECURE
      - op: replace
        path: /spec/template/spec/replicatedJobs/1/template/spec/template/spec/containers/0/env/0
        value: {name: DPT_TLS_CERT, value: /tls/tls.crt}
      - op: add
        path: /spec/template/spec/replicatedJobs/1/template/spec/template/spec/containers/0/env/1
        value: {name: DPT_TLS_KEY, value: /tls/tls.key}
      - op: add
        path: /spec/template/spec/replicatedJobs/1/template/spec/template/spec/containers/0/env/2
        value: {name: DPT_TLS_CA, value: /tls/ca.crt}
      - op: add
        path: /spec/template/spec/replicatedJobs/1/template/spec/template/spec/containers/0/env/3
        value: {name: DPT_TLS_SERVER_NAME, value: "coordinator=dpt-coord,worker=dpt-worker"}
      - op: add
        path: /spec/template/spec/replicatedJobs/1/template/spec/template/spec/containers/0/volumeMounts/-
        value: {name: tls, mountPath: /tls, readOnly: true}
      - op: add
        path: /spec/template/spec/replicatedJobs/1/template/spec/template/spec/volumes/-
        value: {name: tls, secret: {secretName: dpt-worker-tls, defaultMode: 0440}}
