# A patch for kustomization.yaml: the servers use the certificates of cert-manager.yaml.
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: raftmap, namespace: raftmap}
spec:
  template:
    spec:
      volumes:
        - name: certs
          secret: null
          projected:
            defaultMode: 0440
            sources:
              # Not from raftmap-ca: a node can read all of a Secret that its pods mount, and that one has the CA's key.
              - secret: {name: raftmap-certs, items: [{key: ca.pem, path: ca.pem}]}
              # A change of this list restarts all pods, which is unsafe while one has lost its volume. So it has spare IDs.
              - secret: {name: raftmap-node-1, optional: true, items: [{key: tls.crt, path: node-1.pem}, {key: tls.key, path: node-1.key}]}
              - secret: {name: raftmap-node-2, optional: true, items: [{key: tls.crt, path: node-2.pem}, {key: tls.key, path: node-2.key}]}
              - secret: {name: raftmap-node-3, optional: true, items: [{key: tls.crt, path: node-3.pem}, {key: tls.key, path: node-3.key}]}
              - secret: {name: raftmap-node-4, optional: true, items: [{key: tls.crt, path: node-4.pem}, {key: tls.key, path: node-4.key}]}
              - secret: {name: raftmap-node-5, optional: true, items: [{key: tls.crt, path: node-5.pem}, {key: tls.key, path: node-5.key}]}
              - secret: {name: raftmap-node-6, optional: true, items: [{key: tls.crt, path: node-6.pem}, {key: tls.key, path: node-6.key}]}
              - secret: {name: raftmap-node-7, optional: true, items: [{key: tls.crt, path: node-7.pem}, {key: tls.key, path: node-7.key}]}
              - secret: {name: raftmap-node-8, optional: true, items: [{key: tls.crt, path: node-8.pem}, {key: tls.key, path: node-8.key}]}
              - secret: {name: raftmap-node-9, optional: true, items: [{key: tls.crt, path: node-9.pem}, {key: tls.key, path: node-9.key}]}
