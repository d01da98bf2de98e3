# Generated from values.schema.json by deploy/helm/generate.
# Number of nodes: 1, or 3 and more, best the same number in each of three zones. An upgrade adds or removes nodes under
# load, but a hub never shrinks below 3. Do not use `kubectl scale` or an autoscaler
replicas: 3
# Lower `replicas` even if the nodes that stay are in fewer than three zones, and the others are not. Kubernetes removes
# the pods with the highest numbers, whatever their zones
allowFewerZones: false
# Run more than three nodes on Kubernetes before 1.35, which does not tell pods their zone. A partition can then have
# two replicas in one zone, and stops when that zone fails. No risk in a cluster with one zone, or with the feature gate
# `PodTopologyLabelsAdmission`
allowUnknownZones: false
# Host name that clients use, also in certificates and connection strings. Set it at the installation: a hub with
# several nodes cannot change it. Empty: the name of the service inside the cluster, such as `hub.default.svc`
hostname: ""
# Number of partitions of a new hub, 1 to 1024. To raise it later, set `doublePartitionsTo`
partitions: 32
# Double the partitions of the running hub until it has this number (docs/operations/partitions.md). 0: leave them
doublePartitionsTo: 0
# Settings of the hub, with the keys of docs/reference/settings.md, such as `events: {retention_hours: 72}`. A job
# applies them after each installation and upgrade; nodes do not restart. Settings that you remove here keep their last
# value. `limits: {device_messages_per_minute: 600}` slows noisy devices down, and `events: {max_lag_seconds: 600}` sets
# the lag for the alert IronhubConsumerBehind
settings: {}
# Settings of the nodes, with the keys of docs/reference/settings.md, such as `limits: {connections: 50000}` or
# `cluster: {isolation_seconds: 10}`. A change restarts the nodes one after another
nodeSettings: {}

log:
  # Log level and filters, such as `debug` or `info,ironhub::frontends::mqtt=debug`
  level: "info"
  # `json` or `text`
  format: "json"

image:
  # Image of the hub, without a tag. Required, unless the chart is that of a release
  repository: ""
  # Tag of the image. Empty: the version of the hub that belongs to the chart
  tag: ""
  # Digest of the image, such as `sha256:…`; replaces the tag
  digest: ""
  # When a node pulls the image
  pullPolicy: "IfNotPresent"
  # Names of secrets with the credentials of a private registry
  pullSecrets: []

tls:
  # Issuer of the certificate that clients see: `hub` (the hub's own authority, which clients must trust), `secret` (an
  # existing secret) or `certManager`
  source: "hub"
  # Secret of type `kubernetes.io/tls` for the source `secret`. A changed certificate is in use after about one minute,
  # without a restart
  secretName: ""
  # The secret also contains the key `ca.crt`, because the certificate is from a private authority. Commands and jobs in
  # the cluster then trust it
  privateAuthority: false

  issuer:
    # Name of the cert-manager issuer, for the source `certManager`
    name: ""
    # Kind of the issuer
    kind: "ClusterIssuer"
    # API group of the issuer
    group: "cert-manager.io"
  # Names in the certificate in addition to `hostname`, for the sources `hub` and `certManager`. The hub's own
  # certificate always contains the name of the service, such as `hub.default.svc`
  dnsNames: []

credentials:
  # Secret with the keys `join-token` (at least 32 characters, shared by the nodes) and `owner-key` (16 to 64 bytes in
  # base64, key of the policy `iothubowner`). Empty: the chart generates them once and keeps them. Set it if your tool
  # renders the chart without access to the cluster, as Argo CD does
  existingSecret: ""

persistence:
  # Store the data in persistent volumes. `false` requires `replicas: 1`: the hub loses all data when its pod is deleted
  enabled: true
  # Size of the volume of each node
  size: "20Gi"
  # Storage class. Empty: the default class of the cluster
  storageClass: ""
  # Access modes of the volumes
  accessModes: ["ReadWriteOnce"]
  # Annotations of the volume claims
  annotations: {}
  # Delete the volumes, and with them all data of the hub, on `helm uninstall`
  deleteWithRelease: false

service:
  # Type of the service for clients
  type: "ClusterIP"
  # Annotations for the load balancer; see the [operator's guide](../../../docs/operations/operators-guide.md) for AWS,
  # Azure, Google Cloud and MetalLB
  annotations: {}
  # Class of the load balancer. Empty: the default of the cluster
  loadBalancerClass: ""
  # Networks that can reach the load balancer. Empty: all
  loadBalancerSourceRanges: []

  nodePorts:
    # Port for MQTT on each Kubernetes node, for the types `NodePort` and `LoadBalancer`. 0: chosen by Kubernetes
    mqtts: 0
    # The same for AMQP
    amqps: 0
    # The same for HTTPS
    https: 0
    # The same for Kafka. If clients connect directly to this port, set `settings.kafka.advertise_port` to it
    kafka: 0
  # `Local` preserves the addresses of clients. `Cluster` hides them, but with the type `NodePort` clients can connect
  # to every Kubernetes node, not only to those with a pod of the hub
  externalTrafficPolicy: "Local"
  # IP families of the service. Empty: the default of the cluster
  ipFamilyPolicy: ""
  # Networks of load balancers that send PROXY protocol headers. The hub refuses connections without a header from them
  proxyProtocol: []

plainMqtt:
  # Accept MQTT without TLS on port 1883 of the service `hub-mqtt`, for clients of [free
  # topics](../../../docs/features/topics.md). **Anybody on the network path can read and change passwords, tokens and
  # messages.** Use it only in a network that you trust
  enabled: false
  # Type of this service. It has the traffic policy, the load balancer class and the source ranges of `service`
  serviceType: "ClusterIP"
  # Annotations of this service. In a cloud, a load balancer is usually public unless an annotation makes it internal
  annotations: {}
  # Port on each Kubernetes node, for the types `NodePort` and `LoadBalancer`. 0: chosen by Kubernetes
  nodePort: 0
  # Sources (`from` of a NetworkPolicy) that can connect to this port. Empty: those of `networkPolicy.clients`
  clients: []

gateway:
  # Accept adapters for devices with other protocols on port 7443 of the service `hub-gateway`, which is only reachable
  # inside the cluster; see the [gateway guide](../../../docs/features/gateway.md)
  enabled: false
# Address on which the hub listens. Use `[::]` in clusters with IPv6
listenAddress: "0.0.0.0"
# Requests and limits of each node. The hub refuses new connections at 80 % of the memory limit
resources: {"requests": {"cpu": "500m"}, "limits": {"memory": "1Gi"}}

jobs:
  # Requests and limits of each job and test
  resources: {"requests": {"cpu": "100m", "memory": "128Mi"}, "limits": {"memory": "512Mi"}}
# Security context of all pods. On OpenShift, set `runAsUser`, `runAsGroup` and `fsGroup` to `null`, so that the cluster
# chooses them
podSecurityContext: {"runAsNonRoot": true, "runAsUser": 1000, "runAsGroup": 1000, "fsGroup": 1000, "fsGroupChangePolicy": "OnRootMismatch", "seccompProfile": {"type": "RuntimeDefault"}}
# Security context of the containers of the hub, of jobs and of tests
securityContext: {"allowPrivilegeEscalation": false, "readOnlyRootFilesystem": true, "capabilities": {"drop": ["ALL"]}}

shutdown:
  # Time in which load balancers stop sending new connections to a node that is about to stop
  delaySeconds: 5
  # Longest time that a node waits before it stops while the hub needs it, for example because another node is down or
  # the StatefulSet was scaled down. Kubernetes stops it in any case afterwards
  waitSeconds: 3600
# Longest time for the start of a node, which can include the replay of a long log, until Kubernetes restarts it
startupSeconds: 1800
# Time for which a new node must be ready before the next one is updated. An upgrade that begins within this time
# replaces several nodes at once, at least with Kubernetes 1.37
minReadySeconds: 0

podDisruptionBudget:
  # Let drains of Kubernetes nodes stop only one node of the hub at a time
  enabled: true

networkPolicy:
  # Restrict the port for traffic between nodes to the pods of the hub, and the ports for clients and monitoring to the
  # sources below
  enabled: true
  # Sources (`from` of a NetworkPolicy) that can connect as devices and services. Empty: all
  clients: []
  # Sources that can read metrics and health. Empty: all pods of the cluster
  monitoring: []

monitoring:
  # Create a ServiceMonitor for the Prometheus operator
  serviceMonitor: false
  # Interval between two scrapes
  interval: "30s"
  # Create a PrometheusRule with the alerts
  alerts: false
  # Address of the runbook pages, to which alerts link
  runbookUrl: "https://github.com/ironhub/ironhub/blob/main/docs/operations/runbooks"
  # Create a ConfigMap with the Grafana dashboards
  dashboards: false
  # Labels by which Grafana finds the dashboards
  dashboardLabels: {"grafana_dashboard": "1"}
  # Labels by which the Prometheus operator selects the ServiceMonitor and the PrometheusRule, such as `release:
  # prometheus`
  labels: {}

backup:
  # Schedule of a CronJob that backs the hub up, such as `17 3 * * *`; see the [backup
  # guide](../../../docs/operations/backup.md). Empty: no backups
  schedule: ""
  # Volume claim that stores the backups
  existingClaim: ""
  # Bucket that stores the backups instead, such as `s3://backups/ironhub/`
  url: ""
  # Secret with variables for the jobs: `AWS_ACCESS_KEY_ID` and others for S3, or `IRONHUB_BACKUP_TARGET` with the SAS
  # URL of a container
  existingSecret: ""
  # Public keys of age for which backups are encrypted. Empty: no encryption
  recipients: []
  # Number of backups that remain. 0: all
  keep: 7
  # Longest time for a backup
  deadlineSeconds: 43200

restore:
  # Instead of starting the nodes, restore a backup from the place in `backup` to the volume of the first node. Upgrade
  # with `false` when the job has completed
  enabled: false
  # Leave the events out, for a hub that does not fit on one volume
  withoutEvents: false
  # Name of the backup. Empty: the newest one
  file: ""
  # Secret whose key `identity` contains the private key of age, for an encrypted backup
  identitySecret: ""

loadTest:
  # Run a load test after each installation and upgrade (docs/operations/loadtest.md). Helm waits for its verdict, and
  # ends it after 5 minutes unless you set a longer `--timeout`
  enabled: false
  # Names of scenarios, such as `c2d methods`, or the text of a scenario file (`--set-file`). Empty: 1,000 messages per
  # second for a minute, with consumers
  scenario: ""
  # Options of `ironhub-loadtest run`, such as `--devices=5000` or `--threshold=p99<50ms`. The devices remain registered
  options: []
  # Number of pods that generate the load. Each can open 55,000 connections
  agents: 1
  # Number of threads of each agent
  threads: 1
  # Requests and limits of each agent, and of the coordinator
  resources: {"requests": {"cpu": "100m", "memory": "128Mi"}, "limits": {"memory": "2Gi"}}
  # Labels of the Kubernetes nodes for the agents. Empty: those of the hub
  nodeSelector: {}
  # Name of an existing policy with the permission GatewayConnect, for the protocol `gateway`
  gatewayPolicy: ""
# Rules for the distribution of the nodes. Empty: one per host, and spread over zones if possible
topologySpreadConstraints: []
# Affinity of the pods. Jobs and tests use only its `nodeAffinity`
affinity: {}
# Labels that the Kubernetes nodes must have
nodeSelector: {}
# Taints of Kubernetes nodes that the pods tolerate
tolerations: []
# Priority class of the pods
priorityClassName: ""
# Existing service account for the pods. The hub does not use the Kubernetes API. Empty: `default`, without a token
serviceAccountName: ""
# Annotations of all objects
annotations: {}
# Labels of all objects
labels: {}
# Annotations of the pods
podAnnotations: {}
# Labels of the pods
podLabels: {}
# Additional environment variables of the hub, for example secrets such as `IRONHUB_UPLOAD_KEY`
extraEnv: []
# Additional volumes of the pods
extraVolumes: []
# Additional volume mounts of the hub
extraVolumeMounts: []
# Additional containers of the pods
extraContainers: []
# Containers that run before the hub starts
initContainers: []
# Additional Kubernetes objects. Strings in them can contain templates
extraObjects: []
# Name of the objects. Empty: the name of the release
nameOverride: ""
# Values that Helm shares with parent charts. This chart does not use them
global: {}
