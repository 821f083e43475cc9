# cert-manager issues and renews the Secrets of the tls-secret component from a private CA.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources:
  - certificates.yaml
