# Certificates from cert-manager for three servers, a client and an operator of the cluster shop: see docs/deploy-kubernetes.md.
# They last 90 days, and are renewed 45 days before their end, because raftmap warns from 30 days on.
apiVersion: cert-manager.io/v1
kind: Issuer
metadata: {name: raftmap, namespace: raftmap}
spec:
  ca: {secretName: raftmap-ca}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata: {name: raftmap-node-1, namespace: raftmap}
spec:
  secretName: raftmap-node-1
  uris: ["raftmap://shop/node/1"]
  dnsNames: [raftmap-0.raftmap.raftmap.svc, redis.raftmap.svc]
  usages: [digital signature, server auth, client auth]
  privateKey: {algorithm: ECDSA, encoding: PKCS8, rotationPolicy: Always}
  renewBefore: 1080h
  issuerRef: {name: raftmap}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata: {name: raftmap-node-2, namespace: raftmap}
spec:
  secretName: raftmap-node-2
  uris: ["raftmap://shop/node/2"]
  dnsNames: [raftmap-1.raftmap.raftmap.svc, redis.raftmap.svc]
  usages: [digital signature, server auth, client auth]
  privateKey: {algorithm: ECDSA, encoding: PKCS8, rotationPolicy: Always}
  renewBefore: 1080h
  issuerRef: {name: raftmap}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata: {name: raftmap-node-3, namespace: raftmap}
spec:
  secretName: raftmap-node-3
  uris: ["raftmap://shop/node/3"]
  dnsNames: [raftmap-2.raftmap.raftmap.svc, redis.raftmap.svc]
  usages: [digital signature, server auth, client auth]
  privateKey: {algorithm: ECDSA, encoding: PKCS8, rotationPolicy: Always}
  renewBefore: 1080h
  issuerRef: {name: raftmap}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata: {name: raftmap-app, namespace: raftmap}
spec:
  secretName: raftmap-app
  uris: ["raftmap://shop/client/app"]
  usages: [digital signature, client auth]
  privateKey: {algorithm: ECDSA, encoding: PKCS8, rotationPolicy: Always}
  renewBefore: 1080h
  issuerRef: {name: raftmap}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata: {name: raftmap-admin, namespace: raftmap}
spec:
  secretName: raftmap-admin
  uris: ["raftmap://shop/operator/admin"]
  usages: [digital signature, client auth]
  privateKey: {algorithm: ECDSA, encoding: PKCS8, rotationPolicy: Always}
  renewBefore: 1080h
  issuerRef: {name: raftmap}
