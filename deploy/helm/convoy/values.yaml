# docs/how-to/kubernetes.md explains how to install and operate this chart.

# The number of nodes. Three survive the loss of one. Before you lower the number, remove the nodes
# from the cluster with `mtactl cluster remove`, or the upgrade is refused.
replicas: 3

image:
  # Build the image from deploy/container/Containerfile, and push it to your registry.
  repository: registry.example.com/convoy
  # The default is the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
# For example [{name: registry}].
imagePullSecrets: []

config:
  # The name in greetings and EHLO. The default is the pod's name, which many receivers reject.
  hostName: ""
  # The networks that may relay through the internal service without a login, such as the pod
  # network 10.244.0.0/16. By default, only users who have logged in may relay.
  relayNetworks: []
  # The shared configuration. The chart puts its own <source> sections in front of it.
  shared: |
    <domain *>
        use-starttls yes
        max-smtp-out 20
        bounce-after 4d12h
        retry-after 10m
    </domain>

    <acct-file /var/lib/convoy/acct.csv>
        records d, b
        record-fields d *, dlvTlsProtocol, dlvTlsCipher
        record-fields b *, dlvTlsProtocol, dlvTlsCipher
    </acct-file>
  # More shared configuration, for additions that leave `shared` at its default.
  extraShared: ""
  # More node-local directives. A change restarts the pods, one at a time.
  extraNode: ""
  # Whether upgrades and rollbacks push the shared configuration. Set it to false if you use
  # `mtactl config push` yourself; the chart then pushes only the first version.
  pushOnUpgrade: true
  # Whether a Job loads the configuration before an upgrade changes anything. Set it to false for an
  # upgrade that itself creates a Secret or a volume that the pods mount.
  check: true

tls:
  # A Secret of type kubernetes.io/tls, with which all SMTP listeners offer STARTTLS. Logins need it.
  secretName: ""

sealingKey:
  # A Secret with the key sealing.key, which `mtactl dkim` needs to store DKIM keys in the cluster.
  secretName: ""

zones:
  # DoNotSchedule enforces an even spread over zones, but schedules no pod on a machine without the
  # label topology.kubernetes.io/zone.
  whenUnsatisfiable: ScheduleAnyway

# Whether two nodes may run on one machine. Allow it only for tests: they would fail together.
allowSharedMachines: false

# Fields of the StatefulSet's volume claims cannot be changed after the installation.
storage:
  size: 50Gi
  # Prefer local disks: every commit waits for the disk, and Convoy replicates the data itself.
  # Empty selects the default class.
  className: ""

# For all pods of the chart. Any user and group will do, but choose them at the installation. Where
# the platform assigns them, set runAsUser, runAsGroup and fsGroup to null.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 10001
  runAsGroup: 10001
  fsGroup: 10001
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile:
    type: RuntimeDefault
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities:
    drop: [ALL]

# Without a CPU limit, worker-threads is at most 4, or the CPU request if that is more.
resources:
  requests:
    cpu: 500m
    memory: 512Mi
  limits:
    memory: 2Gi

# The service for pods. Its type is always ClusterIP.
service:
  port: 25
  annotations: {}
  # Empty selects the cluster's primary address family. Before you set PreferDualStack, list the pod
  # networks of both families in config.relayNetworks, because clients may then use either.
  ipFamilyPolicy: ""

# The service for bounces and for clients outside Kubernetes. It leads to a listener of its own, on
# which relayNetworks does not apply, because a load balancer may hide the addresses of clients.
externalService:
  enabled: false
  type: LoadBalancer
  ports: [25]
  annotations: {}
  # PreferDualStack asks for an IPv4 and an IPv6 address.
  ipFamilyPolicy: ""
  externalTrafficPolicy: Local
  loadBalancerSourceRanges: []
  # The networks of a load balancer that sends the PROXY protocol. Other peers are then refused.
  trustedProxies: []

# The submission API, as the service NAME-api. It needs tls.secretName, with the key and
# the certificate chain together in the entry tls-combined.pem.
httpApi:
  enabled: false
  type: ClusterIP
  port: 443
  annotations: {}
  ipFamilyPolicy: ""
  # The peers that the network policy admits, such as [{namespaceSelector: {}}]. Empty admits all.
  from: []

# The REST API, the console and the web monitor, as the service NAME-management. Logins need
# tls.secretName, which turns on HTTPS.
management:
  enabled: false
  # The arguments of http-access lines, such as "10.244.7.0/24 monitor". The port opens only if one
  # grants access. Other clients need an API key.
  access: []
  type: ClusterIP
  port: 8081
  annotations: {}
  ipFamilyPolicy: ""
  from: []

# For the Prometheus Operator. The labels are those by which your Prometheus selects such objects.
podMonitor:
  enabled: false
  labels: {}
  # ConvoyLogStalled needs this interval to fire within 10 s.
  interval: 2s
# The rules cover all clusters that a Prometheus scrapes, so enable them in one release.
prometheusRule:
  enabled: false
  labels: {}

# At startup a node replays its log, and a new node waits to be admitted.
startupProbe:
  periodSeconds: 5
  failureThreshold: 360
livenessProbe:
  periodSeconds: 10
  timeoutSeconds: 5
  failureThreshold: 6
# A node is not ready while it is draining, stopping, without a quorum or out of disk space.
# A node that is drained or removed accepts mail for 5 s more. The services must notice by then.
readinessProbe:
  periodSeconds: 2
  timeoutSeconds: 5
  failureThreshold: 1

# 4 hours: the longest that a deleted pod keeps running while the majority needs it. The drain and the
# shutdown alone can take 540 s, which is the most that a node gets after a failed probe. Karpenter
# ignores the disruption budget from this long before a machine's deadline, so stay well below the
# NodePool's terminationGracePeriod, which EKS Auto Mode sets to 24 hours.
terminationGracePeriodSeconds: 14400

disruptionBudget:
  enabled: true
  # More than one is safe only with five copies of each message; see `mtactl cluster replicas`.
  maxUnavailable: 1

# Admits only the release's own nodes to the cluster port.
networkPolicy:
  enabled: true
  # More rules, for listeners in config.extraNode, such as [{ports: [{port: 4650}]}].
  extraIngress: []

# The Job that bootstraps the cluster, and the CronJob that renews the credentials for joining it.
bootstrap:
  # Empty selects the image of the nodes. Any other image needs kubectl, sh, awk and base64.
  image: ""
  renewSchedule: "0 3 1 * *"
  resources:
    requests:
      cpu: 50m
      memory: 64Mi
    limits:
      memory: 256Mi

# The DNS domain of the Kubernetes cluster.
clusterDomain: cluster.local
# Replaces the prefix of all object names. It cannot be changed after the installation.
fullnameOverride: ""

podAnnotations:
  prometheus.io/scrape: "true"
  prometheus.io/port: "8080"
  prometheus.io/path: /metrics
podLabels: {}
nodeSelector: {}
tolerations: []
priorityClassName: ""
# For files and variables that the configuration names, such as those of password-file.
extraEnv: []
extraVolumes: []
extraVolumeMounts: []
