# A cluster of three nodes; see docs/install.md. Clients connect to highwater:9092.
apiVersion: v1
kind: Service
metadata:
  name: highwater
spec:
  clusterIP: None
  # No node is ready before it has found the others.
  publishNotReadyAddresses: true
  selector: {app: highwater}
  ports:
    - {name: kafka, port: 9092}
    - {name: peers, port: 9093}
    - {name: gossip, port: 9093, protocol: UDP}
    - {name: operations, port: 9644}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: highwater
spec:
  serviceName: highwater
  replicas: 3
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app: highwater}
  template:
    metadata:
      labels: {app: highwater}
    spec:
      # The service would become variables that begin with HIGHWATER_, as the node's settings do.
      enableServiceLinks: false
      terminationGracePeriodSeconds: 300
      automountServiceAccountToken: false
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: DoNotSchedule
          labelSelector:
            matchLabels: {app: highwater}
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        # The runtimes' default profiles refuse io_uring, so the node uses epoll. For io_uring, put
        # seccomp.json on every machine, and name it: {type: Localhost, localhostProfile: ...}.
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: highwater
          image: highwater:0.2.0
          env:
            - name: POD
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            - {name: HIGHWATER_ADVERTISED, value: "$(POD).highwater.$(NAMESPACE).svc:9092"}
            - {name: HIGHWATER_CLUSTER_NAME, value: "$(NAMESPACE)"}
            - {name: HIGHWATER_PEER_ADDRESS, value: "$(POD).highwater"}
            - name: HIGHWATER_SEEDS
              value: highwater-0.highwater,highwater-1.highwater,highwater-2.highwater
            - name: HIGHWATER_CORES
              valueFrom: {resourceFieldRef: {resource: limits.cpu}}
            # True is better where the kubelet's CPU manager is static, and the cores are the pod's own.
            - {name: HIGHWATER_PIN_CORES, value: "false"}
          ports:
            - {name: kafka, containerPort: 9092}
            - {name: peers, containerPort: 9093}
            - {name: gossip, containerPort: 9093, protocol: UDP}
            - {name: operations, containerPort: 9644}
          # The node reads its memory from its cgroup, and fits its caches and buffers into that.
          resources:
            limits: {cpu: "2", memory: 1Gi}
          # An hour for recovery, which has to end before the other two probes begin.
          startupProbe:
            httpGet: {path: /ready, port: operations}
            periodSeconds: 1
            failureThreshold: 3600
          # Updates and evictions wait until the previous node has caught up.
          readinessProbe:
            httpGet: {path: /in-sync, port: operations}
            timeoutSeconds: 5
          livenessProbe:
            httpGet: {path: /health, port: operations}
            timeoutSeconds: 5
            failureThreshold: 6
          securityContext:
            readOnlyRootFilesystem: true
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/highwater}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 100Gi}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: highwater
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: highwater}
