# A patch for kustomization.yaml: lets servers share nodes. If a node with a majority of them fails, the cluster stops.
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: raftmap, namespace: raftmap}
spec:
  template:
    spec:
      affinity:
        podAntiAffinity: null
