# Run three coordinator replicas, spread across nodes and zones, with a disruption budget of one.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources:
  - budget.yaml
patches:
  - target:
      kind: StatefulSet
      name: dpt-coord
    patch: |
      - op: replace
        path: /spec/replicas
        value: 3
      - op: add
        path: /spec/template/spec/containers/0/args/-
        value: --peers-dns=dpt-coord
      - op: add
        path: /spec/template/spec/containers/0/args/-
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
                      app.kubernetes.io/name: dpt
                      app.kubernetes.io/instance: queue
                      app.kubernetes.io/component: coordinator
      - op: add
        path: /spec/template/spec/topologySpreadConstraints
        value:
          - maxSkew: 1
            topologyKey: topology.kubernetes.io/zone
            whenUnsatisfiable: ScheduleAnyway
            labelSelector:
              matchLabels:
                app.kubernetes.io/name: dpt
                app.kubernetes.io/instance: queue
                app.kubernetes.io/component: coordinator
