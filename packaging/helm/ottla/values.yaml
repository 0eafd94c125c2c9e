image:
  # The repository to which you pushed the image. The default finds an image that is loaded on the machines.
  repository: ottla
  # Default: the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# The nodes that are both controller and broker, with ids from 0. The number cannot change after the installation.
controllers: 3
# Further nodes that are only brokers, with ids from 100. Reassign their partitions before you lower the number.
# An upgrade does not restart them: delete their pods one at a time.
brokers: 0

# Default: derived from the namespace and the release name.
clusterId: ""
clusterDomain: cluster.local

# Kafka configs by name, such as `log.retention.hours: 24`. They override the chart's.
# Kubernetes expands `$(POD_NAME)` in a value, and turns `$$` into `$`.
config: {}
# Further variables, in the form of a container's `env`.
env: []

storage:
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

# The pause after a restarted broker has rejoined its ISRs, before a rolling update stops the next one.
minReadySeconds: 10
terminationGracePeriodSeconds: 300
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
podAnnotations: {}
nodeSelector: {}
tolerations: []
# Default: prefer a different machine for each pod.
affinity: {}
