# docs/kubernetes.md has the procedures. All objects are named after the release.

# 1 is a standalone node, and a cluster has 3 or more. The pod NAME-0 is node 1.
# null = as installed, or else 3. So an upgrade that omits this value removes no node.
replicas: null
# The pods can mount the certificates of this many nodes. Changing it restarts them in turn.
replicasMax: 12
# "" = the namespace. It cannot change later.
clusterName: ""
# IPv4 or IPv6: the primary family of the Kubernetes cluster. It cannot change later.
# "" = as installed, or else IPv4.
ipFamily: ""

image:
  repository: highwater
  # "" = the chart's appVersion.
  tag: ""
  # Pins the image, as in sha256:0123...
  digest: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# Node keys of docs/configuration.md, such as `num_partitions: 6` or `topic.retention.ms: 7d`.
config:
  # True is better where the kubelet's CPU manager is static, and the cores are the pod's own.
  pin_cores: false

# An upgrade that omits a setting of retention or security is rejected, unless its name is in this list.
# It is for the keys of a listener or feature that you remove. Give any other key its new value.
removeSettings: []

# True leaves out the job that checks the node's settings before an upgrade.
skipSettingsCheck: false

# A node takes its cores from the CPU limit, and fits its caches into the memory limit.
# To run without a CPU limit, set limits.cpu to 0, and requests.cpu to the number of cores.
resources:
  limits: {cpu: 2, memory: 1Gi}

storage:
  # "" = as installed, or else 100Gi. It can grow later, if the storage class allows that.
  size: ""
  # "" = as installed, or else the default class.
  className: ""
  # A size at installation gives the journal a volume of its own. It needs 64 MiB for each core.
  journal:
    size: ""
    className: ""

security:
  # TLS on all ports, logins and ACLs. It cannot change later.
  enabled: false
  # The first user, who is a super user.
  admin: admin
  # True allows hostNetwork and `external` although a port needs no login. Only for use behind a firewall.
  exposeWithoutLogin: false
  # Without it, the secrets NAME-0, NAME-1 and so on hold the directories of `highwater security init`.
  certManager:
    enabled: false
    # The issuer of the certificates that clients see. It has to set ca.crt. Empty = a CA of the chart.
    issuerRef: {}
    # False if you provide the secret NAME-admin.
    createAdminSecret: true

# Only the nodes reach the peer port. It takes a network plugin that enforces policies.
networkPolicy:
  enabled: true
  # Who reaches the other ports: "namespace", "all", "none" (left to your own policies), or a list like the
  # `from` of a NetworkPolicy. null = as installed, or else "namespace" without security and "all" with it.
  clients: null

# A SASL_SSL listener for clients outside Kubernetes, with a load balancer for each pod.
external:
  enabled: false
  # A pod advertises POD.DOMAIN.
  domain: ""
  port: 9095
  # Not 0: node ports replace the load balancers. NAME-0 gets this port, NAME-1 the next, and so on.
  firstNodePort: 0
  annotations: {}
  sourceRanges: []

racks:
  # Spreads the pods over the zones, and makes each pod's zone its rack.
  fromZones: false
  # The label of a pod that has its zone. Kubernetes 1.35 copies this one from the machine.
  podLabel: topology.kubernetes.io/zone

monitoring:
  # A ServiceMonitor, a PrometheusRule with the alerts, and a ConfigMap with the dashboard.
  enabled: false
  # What your Prometheus selects.
  labels: {}
  interval: 15s
  # The namespace of Prometheus, which the network policy then admits to port 9644.
  namespace: ""
  # With security: a secret with the `username` and `password` that Prometheus logs in with.
  loginSecret: ""

# The pause between two restarts. Clients keep a pod's former address for 30 s.
minReadySeconds: 35
# False lets pods share a machine, which is only for tests.
onePodPerMachine: true
# True gives the nodes their machine's network, and so needs `security`. The Restricted and Baseline
# security standards forbid it.
hostNetwork: false
# The user and group of all pods. "assigned" leaves both to the platform, as OpenShift requires.
userId: 65532
# The runtimes' default profiles refuse io_uring, so the node uses epoll. For io_uring, put seccomp.json on
# every machine, and name it: {type: Localhost, localhostProfile: ...}.
seccompProfile: {type: RuntimeDefault}

# Copied into the pods.
serviceAccountName: ""
priorityClassName: ""
nodeSelector: {}
tolerations: []
affinity: {}
podLabels: {}
podAnnotations: {}
extraEnv: []
extraVolumes: []
extraVolumeMounts: []
# Replaces podAnnotations for the updater and the jobs. A job cannot end beside the sidecar of a service mesh.
helperPodAnnotations: {}
