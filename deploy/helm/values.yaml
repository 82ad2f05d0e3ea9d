# See docs/kubernetes.md.

# The number of nodes. Change it with `helm upgrade`, not with `kubectl scale`: only Helm moves the replicas off a pod
# before it goes. 0 stops the cluster and keeps its data.
replicas: 3

scaleDown:
  # Allow lower replication factors if too few nodes remain, as from three nodes to one.
  fewerReplicas: false

image:
  repository: ottla
  tag: latest
  pullPolicy: IfNotPresent
  # For example [{name: my-registry}].
  pullSecrets: []

# Keys of server.properties. A change restarts one pod after the other.
config:
  num.partitions: 3

auth:
  # A Secret whose key `token` has the output of `ottla token`. With it, all listeners need TLS and SASL, and ACLs apply.
  tokenSecret: ""

# Kubernetes does not let these change after the installation.
storage:
  size: 20Gi
  # Empty for the default StorageClass.
  className: ""

# One Service for each pod, for clients outside Kubernetes.
external:
  enabled: false
  # LoadBalancer or NodePort.
  type: LoadBalancer
  # The advertised host, such as ottla-{ordinal}.example.com. NodePort: empty for the IP address of the pod's machine.
  host: ""
  # LoadBalancer: the port of each.
  port: 9092
  # NodePort: the port of pod 0. Pod 1 has the next one.
  firstNodePort: 30092
  # {ordinal} is replaced here too.
  annotations: {}
  loadBalancerSourceRanges: []
  # Without auth.tokenSecret, whoever reaches these Services can read and delete everything.
  allowUnauthenticated: false

zones:
  # Pods are spread over the values of this label of the machines. If a pod has it too, it becomes broker.rack.
  # Empty for neither.
  label: topology.kubernetes.io/zone
  # Leave a pod pending rather than spread unevenly.
  required: false

# Tiered storage: see docs/bucket.md.
bucket:
  # For example s3://my-records/production.
  url: ""
  region: ""
  endpoint: ""
  # A Secret with variables such as AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY.
  credentialsSecret: ""

# A PodMonitor and a PrometheusRule. Both need the Prometheus operator.
monitoring:
  enabled: false
  # One release with alerts is enough for each Prometheus.
  alerts: true
  interval: 15s
  # Those by which your Prometheus selects them.
  labels: {}

# How long a pod that is told to stop waits until the cluster can do without it.
restartWaitSeconds: 120

disruptionBudget:
  enabled: true

resources:
  requests: {cpu: 250m, memory: 256Mi}
  limits: {memory: 3Gi}

# The account has no rights in Kubernetes. Annotations can give it a cloud's identity for the bucket.
serviceAccount:
  annotations: {}

podSecurityContext:
  runAsNonRoot: true
  runAsUser: 1000
  runAsGroup: 0
  fsGroup: 1000
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}

securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}

podAnnotations: {}
podLabels: {}
nodeSelector: {}
tolerations: []
# Empty: on different machines, if there are enough.
affinity: {}
priorityClassName: ""
extraEnv: []
extraVolumes: []
extraVolumeMounts: []

# Empty: derived from the namespace and the release's name. Set it for volumes that come from another cluster.
clusterId: ""
clusterDomain: cluster.local
fullnameOverride: ""
