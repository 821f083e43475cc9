# Run three coordinator replicas, spread across nodes and zones, with a disruption budget of one.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources:
  - budget.yaml
patches:
  - target:
      kind: StatefulSet
      labelSelector: app.kubernetes.io/name=dpt
    patch: |
      - op: replace
        path: /spec/replicas
        value: 3
      - op: add
        path: /spec/template/spec/containers/0/command/-
        value: --peers-dns=$(RUN)
      - op: add
        path: /spec/template/spec/containers/0/command/-
        value: --replicas=3
      - op: add
        path: /spec/template/spec/affinity
        value:
          podAntiAffinity:
            preferredDuringSchedulingIgnoredDuringExecution:
              - weight: 100
                podAffinityTerm:
                  topologyKey: kubernetes.io/hostname
                  labelSelector:
                    matchLabels:
                      app.kubernetes.io/component: coordinator
                  matchLabelKeys: [app.kubernetes.io/instance]
              - weight: 100
                podAffinityTerm:
                  topologyKey: topology.kubernetes.io/zone
                  labelSelector:
                    matchLabels:
                      app.kubernetes.io/component: coordinator
                  matchLabelKeys: [app.kubernetes.io/instance]
