# Your settings. Copy this folder, and apply the copy with `kubectl apply -k`. An upgrade replaces only raftmap.yaml.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [raftmap.yaml]

# With this label, Kubernetes refuses raftmap.yaml without these settings.
labels:
  - pairs: {app.kubernetes.io/managed-by: kustomize}

replicas:
  - {name: raftmap, count: 3}

# The name under which the nodes find the image. Its tag comes from raftmap.yaml.
images:
  - {name: raftmap, newName: raftmap}

patches:
  - target: {kind: StatefulSet, name: raftmap}
    patch: |
      - {op: add, path: /spec/template/spec/containers/0/resources/requests, value: {cpu: "1", memory: 512Mi}}
      - {op: add, path: /spec/template/spec/containers/0/resources/limits, value: {memory: 1Gi}}
      - {op: add, path: /spec/volumeClaimTemplates/0/spec/resources/requests/storage, value: 10Gi}
      # - {op: add, path: /spec/volumeClaimTemplates/0/spec/storageClassName, value: fast}
      # - {op: add, path: /spec/template/spec/containers/0/env/-, value: {name: RAFTMAP_LOG_MIB, value: "256"}}
  # - path: shared-nodes.yaml
  # - path: cert-manager-volume.yaml
