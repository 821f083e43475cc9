apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  name: dpt-selfsigned
spec:
  selfSigned: {}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: dpt-ca
spec:
  isCA: true
  commonName: dpt-ca
  secretName: dpt-ca
  duration: 87600h
  privateKey:
    algorithm: ECDSA
    size: 256
  issuerRef:
    kind: Issuer
    name: dpt-selfsigned
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  name: dpt-ca
spec:
  ca:
    secretName: dpt-ca
---
# The URIs encode the certificate's roles. See SECURITY.md.
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: dpt-coord
spec:
  secretName: dpt-coord-tls
  duration: 2160h
  renewBefore: 720h
  privateKey:
    algorithm: ECDSA
    size: 256
    rotationPolicy: Always
  usages: [digital signature, server auth, client auth]
  dnsNames: [dpt-coord]
  uris: ["dpt:replica", "dpt:user"]
  issuerRef:
    kind: Issuer
    name: dpt-ca
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: dpt-worker
spec:
  secretName: dpt-worker-tls
  duration: 2160h
  renewBefore: 720h
  privateKey:
    algorithm: ECDSA
    size: 256
    rotationPolicy: Always
  usages: [digital signature, server auth, client auth]
  dnsNames: [dpt-worker]
  uris: ["dpt:worker"]
  issuerRef:
    kind: Issuer
    name: dpt-ca
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: dpt-client
spec:
  secretName: dpt-client-tls
  duration: 2160h
  renewBefore: 720h
  privateKey:
    algorithm: ECDSA
    size: 256
    rotationPolicy: Always
  usages: [digital signature, server auth, client auth]
  dnsNames: [dpt-client]
  uris: ["dpt:user"]
  issuerRef:
    kind: Issuer
    name: dpt-ca
