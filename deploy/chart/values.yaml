# docs/kubernetes.md has the procedures. All objects are named after the release.

# 1 is a standalone node, and a cluster has 3 or more. The pod NAME-0 is node 1.
replicas: 3
# The pods can mount the certificates of this many nodes. Changing it restarts them in turn.
replicasMax: 12
# "" = the namespace. It cannot change later.
clusterName: ""

image:
  repository: highwater
  # "" = the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# Node keys of docs/configuration.md, such as `num_partitions: 6` or `topic.retention.ms: 7d`.
config:
  # True is better where the kubelet's CPU manager is static, and the cores are the pod's own.
  pin_cores: false

# A node takes its cores from the CPU limit, and fits its caches into the memory limit.
resources:
  limits: {cpu: 2, memory: 1Gi}

storage:
  size: 100Gi
  # "" = the default class.
  className: ""

security:
  # TLS on all ports, logins and ACLs. It cannot change later.
  enabled: false
  # The first user, who is a super user.
  admin: admin
  # Without it, the secrets NAME-0, NAME-1 and so on hold the directories of `highwater security init`.
  certManager:
    enabled: false
    # The issuer of the certificates that clients see. It has to set ca.crt. Empty = a CA of the chart.
    issuerRef: {}
    # False if you provide the secret NAME-admin.
    createAdminSecret: true

# A SASL_SSL listener for clients outside Kubernetes, with a load balancer for each pod.
external:
  enabled: false
  # A pod advertises POD.DOMAIN.
  domain: ""
  port: 9095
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
  # With security: a secret with the `username` and `password` that Prometheus logs in with.
  loginSecret: ""

# The pause between two restarts. Clients keep a pod's former address for 30 s.
minReadySeconds: 35
# False lets pods share a machine, which is only for tests.
onePodPerMachine: true
# The runtimes' default profiles refuse io_uring, so the node uses epoll. For io_uring, put seccomp.json on
# every machine, and name it: {type: Localhost, localhostProfile: ...}.
seccompProfile: {type: RuntimeDefault}

# Copied into the pods.
serviceAccountName: ""
priorityClassName: ""
nodeSelector: {}
tolerations: []
podAnnotations: {}
extraEnv: []
extraVolumes: []
extraVolumeMounts: []
