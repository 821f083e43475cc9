# A run is named after its Service. Kustomize adds an overlay's nameSuffix to the Service and to every
# field below, so that one line gives a run its own address, labels and Secret.
nameReference:
  - kind: Service
    version: v1
    fieldSpecs:
      - path: spec/template/spec/containers/env/valueFrom/secretKeyRef/name
      - path: metadata/labels/app.kubernetes.io\/instance
      - path: spec/selector/app.kubernetes.io\/instance
        kind: Service
      - path: spec/selector/matchLabels/app.kubernetes.io\/instance
      - path: spec/template/metadata/labels/app.kubernetes.io\/instance
      - path: spec/volumeClaimTemplates/metadata/labels/app.kubernetes.io\/instance
        kind: StatefulSet
      - path: spec/template/spec/topologySpreadConstraints/labelSelector/matchLabels/app.kubernetes.io\/instance
      - path: spec/podSelector/matchLabels/app.kubernetes.io\/instance
        kind: NetworkPolicy
      - path: spec/ingress/from/podSelector/matchLabels/app.kubernetes.io\/instance
        kind: NetworkPolicy
