# Three servers in the namespace raftmap: see docs/deploy-kubernetes.md. Each version replaces this file, so keep your settings in
# kustomization.yaml. If you installed 0.3.0 or older, first follow "Upgrade from 0.3.0 or older" there.
#
# The namespace, the Secrets and the ConfigMap raftmap-servers are not in this file, so that it can neither reset nor delete them.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: raftmap
  labels: {app.kubernetes.io/name: raftmap, app.kubernetes.io/component: guard}
spec:
  matchConstraints:
    namespaceSelector:
      matchLabels: {kubernetes.io/metadata.name: raftmap}
    # Not statefulsets/scale: `kubectl scale` is the way to remove pods on purpose.
    resourceRules:
      - {apiGroups: [apps], apiVersions: [v1], resources: [statefulsets], resourceNames: [raftmap], operations: [UPDATE]}
  # With the default reason, `kubectl apply --force` would delete the StatefulSet and create it again.
  validations:
    - expression: object.spec.replicas >= oldObject.spec.replicas
      reason: Forbidden
      messageExpression: >-
        'this would stop servers, and the cluster could lose its majority: set the count in your kustomization.yaml to '
        + string(oldObject.spec.replicas) + ', or see "Remove servers" in docs/deploy-kubernetes.md'
    - expression: >-
        object.metadata.?labels['app.kubernetes.io/managed-by'].hasValue()
        || oldObject.metadata.?labels['app.kubernetes.io/managed-by'].orValue('') != 'kustomize'
      reason: Forbidden
      message: "this would undo the settings in your kustomization.yaml: copy raftmap.yaml into its folder, and use kubectl apply -k"
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: raftmap
  labels: {app.kubernetes.io/name: raftmap, app.kubernetes.io/component: guard}
spec:
  policyName: raftmap
  validationActions: [Deny]
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: raftmap-init
  namespace: raftmap
  labels: {app.kubernetes.io/name: raftmap}
data:
  # Creates the data directory of a new server. An empty volume can also mean that its data is lost: then the server exits with code 5.
  init.sh: |
    set -eu
    if [ -e "$DATA/identity" ]; then
      exit 0
    fi
    # entry KEY DEFAULT: reads the ConfigMap raftmap-servers.
    entry() { if [ -e "$SERVERS/$1" ]; then cat "$SERVERS/$1"; else echo "$2"; fi; }
    addresses() { echo "$1.$DOMAIN:7001,$1.$DOMAIN:7000"; }
    founders=$(entry founders "1=$(addresses raftmap-0) 2=$(addresses raftmap-1) 3=$(addresses raftmap-2)")
    id=$(entry "$POD" "$(for founder in $founders; do echo "$founder"; done | sed -n "s/=$POD\..*//p")")
    if [ -z "$id" ]; then
      echo "$POD has no server ID: give it an unused one in the ConfigMap raftmap-servers" >&2
      exit 2
    fi
    case " $founders" in
      *" $id=$POD."*)
        set --
        for founder in $founders; do
          set -- "$@" --member "$founder"
        done
        ;;
      *)
        endpoints=$(for founder in $founders; do echo "${founder#*,}"; done | paste -s -d ,)
        set -- --join "$endpoints" --certs "$CERTS" --member "$id=$(addresses "$POD")"
        ;;
    esac
    exec raftmap init --cluster "$(entry cluster shop)" --data "$DATA" --id "$id" "$@"
---
# Gives each pod a DNS name, even before it is ready: a server is ready only once it has found a majority.
apiVersion: v1
kind: Service
metadata:
  name: raftmap
  namespace: raftmap
  labels: {app.kubernetes.io/name: raftmap}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: raftmap}
  ports:
    - {name: clients, port: 7000, targetPort: clients}
    - {name: servers, port: 7001, targetPort: servers}
    - {name: metrics, port: 7002, targetPort: metrics}
    - {name: redis, port: 6379, targetPort: redis}
---
# For Redis clients that take one address. It leads to any ready server, and each one takes all commands.
apiVersion: v1
kind: Service
metadata:
  name: redis
  namespace: raftmap
  labels: {app.kubernetes.io/name: raftmap}
spec:
  selector: {app.kubernetes.io/name: raftmap}
  ports:
    - {name: redis, port: 6379, targetPort: redis}
---
# Node drains evict one server at a time, so that a majority keeps running.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: raftmap
  namespace: raftmap
  labels: {app.kubernetes.io/name: raftmap}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: raftmap}
---
# Only servers can reach the peer port. It also requires a certificate.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: raftmap
  namespace: raftmap
  labels: {app.kubernetes.io/name: raftmap}
spec:
  podSelector:
    matchLabels: {app.kubernetes.io/name: raftmap}
  policyTypes: [Ingress]
  ingress:
    - ports: [{port: clients}, {port: metrics}, {port: redis}]
    - ports: [{port: servers}]
      from:
        - podSelector:
            matchLabels: {app.kubernetes.io/name: raftmap}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: raftmap
  namespace: raftmap
  labels: {app.kubernetes.io/name: raftmap}
spec:
  serviceName: raftmap
  # Without this line, applying the file to an existing installation would reset the number to one.
  replicas: 3
  # Start all pods at once: a new cluster needs all of them, and later none is ready without a majority.
  podManagementPolicy: Parallel
  # Updates restart one pod at a time, from the last to the first.
  updateStrategy: {type: RollingUpdate}
  # Clients must find a restarted pod before the next one stops, and DNS usually caches its old address for 30 s.
  minReadySeconds: 35
  persistentVolumeClaimRetentionPolicy: {whenDeleted: Retain, whenScaled: Retain}
  selector:
    matchLabels: {app.kubernetes.io/name: raftmap}
  template:
    metadata:
      labels: {app.kubernetes.io/name: raftmap}
      annotations:
        prometheus.io/scrape: "true"
        prometheus.io/port: "7002"
    spec:
      # Time to transfer leadership and finish requests (--shutdown-timeout-ms, 10 s).
      terminationGracePeriodSeconds: 30
      automountServiceAccountToken: false
      enableServiceLinks: false
      # Run each server on its own node, and if possible in its own zone, so that they do not fail together.
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector: &pods
                matchLabels: {app.kubernetes.io/name: raftmap}
      topologySpreadConstraints:
        # For shared-nodes.yaml, which removes the affinity.
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: DoNotSchedule
          # A tainted or cordoned node would count as one without a server, and so keep all others from having two.
          nodeTaintsPolicy: Honor
          labelSelector: *pods
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector: *pods
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      initContainers:
        - name: init
          image: &image raftmap:0.6.0
          command: [sh, /init/init.sh]
          env:
            - {name: DATA, value: /data/node}
            - {name: CERTS, value: /certs}
            - {name: SERVERS, value: /servers}
            - {name: DOMAIN, value: raftmap.raftmap.svc}
            - name: POD
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: certs, mountPath: /certs, readOnly: true}
            - {name: servers, mountPath: /servers, readOnly: true}
            - {name: init, mountPath: /init, readOnly: true}
          resources: &small
            requests: {cpu: 50m, memory: 64Mi}
            limits: {memory: 128Mi}
          securityContext: &confined
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
      containers:
        - name: raftmap
          image: *image
          args:
            - serve
            - --data=/data/node
            - --certs=/certs
            - '--client-listen=[::]:7000'
            - '--peer-listen=[::]:7001'
            - '--metrics-listen=[::]:7002'
            - '--redis-listen=[::]:6379'
            - --log-format=json
          # Without the Secret raftmap-redis, Redis clients need TLS and a client certificate.
          env:
            - name: RAFTMAP_REDIS_PASSWORD
              valueFrom: {secretKeyRef: {name: raftmap-redis, key: password, optional: true}}
            - name: RAFTMAP_REDIS_PLAINTEXT
              valueFrom: {secretKeyRef: {name: raftmap-redis, key: plaintext, optional: true}}
          ports:
            - {name: clients, containerPort: 7000}
            - {name: servers, containerPort: 7001}
            - {name: metrics, containerPort: 7002}
            - {name: redis, containerPort: 6379}
          # A server responds after it has read its log. Half an hour is enough for a large log on a slow disk. Without this probe, the
          # liveness probe would kill a starting server.
          startupProbe:
            httpGet: {path: /healthz, port: metrics}
            periodSeconds: 5
            failureThreshold: 360
          # Checks the process, not whether it knows a leader: a restart would not help.
          livenessProbe:
            httpGet: {path: /healthz, port: metrics}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          # After a start, a pod is ready once it has caught up and its name leads to it.
          readinessProbe:
            httpGet: {path: '/readyz?rejoined=true', port: metrics}
            periodSeconds: 5
            timeoutSeconds: 3
            failureThreshold: 2
          # No CPU limit: a throttled leader looks like a failed one. Memory: see docs/planning.md, and docs/security.md
          # for what an attack can add.
          resources:
            requests: {cpu: "1", memory: 512Mi}
            limits: {memory: 1Gi}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: certs, mountPath: /certs, readOnly: true}
            - {name: tmp, mountPath: /tmp}
          securityContext: *confined
      volumes:
        # The certificates and keys of all servers: each pod can read all of them. ca.key is not included.
        - name: certs
          secret: {secretName: raftmap-certs, defaultMode: 0440}
        # The cluster's name, and the server ID of each pod that was added or has lost its volume.
        - name: servers
          configMap: {name: raftmap-servers, optional: true}
        - name: init
          configMap: {name: raftmap-init}
        # Temporary files of `raftmap check` and `raftmap backup`, if you run them in a pod.
        - name: tmp
          emptyDir: {}
  volumeClaimTemplates:
    - metadata:
        name: data
        labels: {app.kubernetes.io/name: raftmap}
      spec:
        # Every write waits for a disk sync, so use fast disks. If the driver supports ReadWriteOncePod, use it: two servers must never
        # use the same data directory.
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 10Gi}
