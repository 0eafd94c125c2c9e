image:
  # The repository to which you pushed the image. The default finds an image that is loaded on the machines.
  repository: ottla
  # Default: the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# The nodes that are both controller and broker, with ids from 0. The number cannot change after the installation.
controllers: 3
# Further nodes that are only brokers, with ids from 100. If you lower the number, the upgrade first moves their replicas.
brokers: 0

# Two Jobs check each upgrade or rollback before it changes anything, and then replace the pods one at a time.
upgrade:
  # With false there are no Jobs and no Role, and you retire brokers and delete the pods yourself.
  enabled: true
  # The limit of each Job, in h, m and s. Helm's --timeout must be at least as long.
  timeout: 1h
  # Overrides podAnnotations for the Jobs, for example to leave out a sidecar that never exits.
  podAnnotations: {}
  # Default: 50m of a CPU, and 128Mi to 512Mi of memory.
  resources: {}

# Sets broker.rack from the pod's label topology.kubernetes.io/zone, and spreads the pods over zones. Kubernetes 1.35 and
# later copy that label from the machine. A pod without it does not start.
rack:
  enabled: false

# Default: derived from the namespace and the release name.
clusterId: ""
clusterDomain: cluster.local

# Kafka configs by name, such as `log.retention.hours: 24`. They override the chart's.
# Kubernetes expands `$(POD_NAME)` in a value, and turns `$$` into `$`.
config: {}
# Further variables, in the form of a container's `env`.
env: []
# Client configs for the Jobs, and for the commands in a pod, if `config` changes how a client reaches port 9092.
# They go into a ConfigMap: take a password from `env`, as ${env:NAME}.
clientConfig: {}

storage:
  # An upgrade can raise the size if the class allows volume expansion.
  size: 10Gi
  # Default: the cluster's default class.
  className: ""

# Moves the closed segments of topics with remote.storage.enable=true to an object store.
tieredStorage:
  enabled: false
  # s3://bucket/prefix, gs://bucket/prefix or az://container/prefix.
  url: ""
  # Another server than the cloud's own, such as http://minio:9000.
  endpoint: ""
  # A Secret whose entries become variables: AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, GOOGLE_SERVICE_ACCOUNT_KEY, or
  # AZURE_STORAGE_ACCOUNT_NAME and AZURE_STORAGE_ACCOUNT_KEY. Without it, the nodes use the pod's cloud identity.
  secretName: ""
  # The annotations that give the pods' ServiceAccount a cloud identity, such as eks.amazonaws.com/role-arn.
  serviceAccountAnnotations: {}
  # The memory for reads from the store. Default: derived from the memory limit.
  cacheBytes: 0
  # The time between the backups from which `ottla restore` rebuilds a cluster. Default: no backups.
  backupIntervalMs: 0

# A Deployment of `ottla iceberg run`, which copies topics into Apache Iceberg tables. Its metrics are on port 9405.
iceberg:
  enabled: false
  # Its configs, with at least iceberg.topics and remote.storage.url. With SASL, add the login of a user of its own.
  # They go into a ConfigMap: take a password from the Secret below, as ${env:NAME}.
  config: {}
  # A Secret whose entries become variables, such as AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY.
  secretName: ""
  # An existing ServiceAccount with a cloud identity.
  serviceAccountName: ""
  podAnnotations: {}
  # Default: 200m of a CPU, and 768Mi of memory, which suits the default iceberg.buffer.bytes.
  resources: {}

# TLS on every listener, including HTTP. Without SASL, the nodes authenticate each other by their certificate,
# but clients are anonymous and may do anything.
tls:
  enabled: false
  # A Secret with tls.key, tls.crt and ca.crt. The certificate must be valid for the Service, and for
  # *.NAME-nodes.NAMESPACE.svc.CLUSTER-DOMAIN. The nodes reload these entries when they change.
  secretName: ""
  # An entry of that Secret with both key and certificates, to use instead.
  keystore: ""

# Logins and ACLs. The super user `admin` logs in with PLAIN, and creates SCRAM users with `ottla users set`.
# Without TLS, PLAIN sends passwords in clear text.
sasl:
  enabled: false
  # A Secret with admin-password and node-password. Neither may contain a quote, a backslash or a line break.
  # The nodes reload both when they change.
  secretName: ""

# Opens ports 9093 and 9094 only to the nodes. The port of a listener that you add needs a policy of your own.
networkPolicy:
  enabled: false
  # The peers that may reach port 9092, in the form of a NetworkPolicy's `from`. Default: all.
  clients: []
  # The same for port 9404, which has the metrics and the console.
  http: []

# The node derives its memory budgets from the limit. The page cache counts towards it too.
resources:
  requests:
    cpu: 500m
    memory: 1Gi
  limits:
    memory: 1Gi

# How long all brokers must be in their ISRs before an upgrade stops the next one, or ends.
minReadySeconds: 10
terminationGracePeriodSeconds: 300
# A broker outside one of its ISRs counts as unavailable. An upgrade evicts pods, so 0 blocks it too.
disruptionBudget:
  enabled: true
  maxUnavailable: 1

podSecurityContext:
  runAsNonRoot: true
  runAsUser: 1000
  runAsGroup: 1000
  fsGroup: 1000
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile:
    type: RuntimeDefault
podLabels: {}
podAnnotations: {}
priorityClassName: ""
nodeSelector: {}
tolerations: []
# Default: prefer a different machine for each pod.
affinity: {}
# Default: none, or with rack.enabled an even spread of the controllers, and of the brokers, over the zones.
topologySpreadConstraints: []
