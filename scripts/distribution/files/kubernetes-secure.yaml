# A cluster of three nodes with TLS, logins and ACLs. In the namespace `streaming`:
#
#   highwater security init secure \
#     --node 1=highwater-0.highwater.streaming.svc,localhost \
#     --node 2=highwater-1.highwater.streaming.svc,localhost \
#     --node 3=highwater-2.highwater.streaming.svc,localhost
#   kubectl -n streaming create secret generic highwater-0 --from-file=secure/node-1
#   kubectl -n streaming create secret generic highwater-1 --from-file=secure/node-2
#   kubectl -n streaming create secret generic highwater-2 --from-file=secure/node-3
#   kubectl -n streaming apply -f kubernetes-secure.yaml
#
# Clients connect with SASL_SSL to port 9094 of those names; the certificates lack the service's name.
# After `kubectl -n streaming port-forward highwater-0 9644`, the console is at https://localhost:9644/.
# secure/ca.pem is its CA, and secure/admin.kcat.conf has the password.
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
    - {name: kafka, port: 9094}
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
          args: [serve, --config, /etc/highwater/$(POD)/highwater.toml]
          env:
            - name: POD
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            # For clients outside Kubernetes, add a listener, and give each pod a LoadBalancer service
            # for port 9095 that selects statefulset.kubernetes.io/pod-name. Add the pod's public name
            # to its `--node`, so that its certificate has it.
            # - {name: HIGHWATER_LISTENER_OUTSIDE_ADDRESS, value: "0.0.0.0:9095"}
            # - {name: HIGHWATER_LISTENER_OUTSIDE_ADVERTISED, value: "$(POD).example.com"}
            # - {name: HIGHWATER_LISTENER_OUTSIDE_PROTOCOL, value: SASL_SSL}
            - name: HIGHWATER_CORES
              valueFrom: {resourceFieldRef: {resource: limits.cpu}}
            # True is better where the kubelet's CPU manager is static, and the cores are the pod's own.
            - {name: HIGHWATER_PIN_CORES, value: "false"}
          ports:
            - {name: kafka, containerPort: 9094}
            - {name: peers, containerPort: 9093}
            - {name: gossip, containerPort: 9093, protocol: UDP}
            - {name: operations, containerPort: 9644}
          # The node reads its memory from its cgroup, and fits its caches and buffers into that.
          resources:
            limits: {cpu: "2", memory: 1Gi}
          # An hour for recovery, which has to end before the other two probes begin.
          startupProbe:
            httpGet: {path: /ready, port: operations, scheme: HTTPS}
            periodSeconds: 1
            failureThreshold: 3600
          # Updates and evictions wait until the previous node has caught up.
          readinessProbe:
            httpGet: {path: /in-sync, port: operations, scheme: HTTPS}
            timeoutSeconds: 5
          livenessProbe:
            httpGet: {path: /health, port: operations, scheme: HTTPS}
            timeoutSeconds: 5
            failureThreshold: 6
          securityContext:
            readOnlyRootFilesystem: true
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/highwater}
            - {name: highwater-0, mountPath: /etc/highwater/highwater-0, readOnly: true}
            - {name: highwater-1, mountPath: /etc/highwater/highwater-1, readOnly: true}
            - {name: highwater-2, mountPath: /etc/highwater/highwater-2, readOnly: true}
      # The pods share this template, so each can read the keys of all nodes. A further replica needs
      # `highwater security node`, a secret, a volume and a mount.
      volumes:
        - {name: highwater-0, secret: {secretName: highwater-0, defaultMode: 0440}}
        - {name: highwater-1, secret: {secretName: highwater-1, defaultMode: 0440}}
        - {name: highwater-2, secret: {secretName: highwater-2, defaultMode: 0440}}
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
