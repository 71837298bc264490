# docs/operating/helm.md explains the procedures. NAME is the name of the StatefulSet.

# The number of members: 1, 3, 5 or 7.
replicas: 3

# NAME. By default it is the release's name, with "-kvorum" unless it contains that word. It cannot change.
fullnameOverride: ""

image:
  # Build the image from deploy/Dockerfile, and push it to a registry that your nodes can reach.
  repository: kvorum
  # By default, the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# The volume of each member. These values cannot simply change later.
storage:
  size: 10Gi
  # By default, the cluster's default class.
  className: ""

# Replace damaged files with a peer's data (--auto-repair). Members join by themselves in either case.
autoRepair: true
# The leader removes a member that is unreachable for this long (--auto-remove-after), which completes a scale-down.
# It can cost a cluster of five its quorum: if one member is removed and two more fail, the first cannot return.
removeAfterSeconds: 120

# More flags of the members, without the dashes. For example: {auto-defrag: true}
# The chart adds auto-compaction-retention: 1h and auto-compaction-near-quota: true unless you set them.
# A retention of 0 turns off both, and keeps all revisions.
flags: {}

# Each section needs either a Secret with tls.crt, tls.key and ca.crt, or an issuer of cert-manager.
tls:
  client:
    enabled: false
    existingSecret: ""
    # For example: {name: my-ca, kind: ClusterIssuer}
    issuerRef: {}
    # More names in the certificate that cert-manager issues.
    extraDnsNames: []
    # Admit only clients with a certificate from the CA in ca.crt.
    requireCertificate: false
  peer:
    # This cannot change after the installation.
    enabled: false
    existingSecret: ""
    issuerRef: {}
  # Used only for the names in the certificate that cert-manager issues.
  clusterDomain: cluster.local

# A Job creates the user root and enables authentication. Until it has run, the cluster asks for no password.
auth:
  enabled: false
  # The Secret with the password of root, and its key.
  existingSecret: ""
  passwordKey: password
  podAnnotations: {}

# Continuous backup for point-in-time recovery, either to S3 or to a volume.
archive:
  s3:
    # s3://BUCKET/PREFIX
    url: ""
    # A Secret with AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY. Without it, the role of the pod is used.
    existingSecret: ""
    region: ""
    endpoint: ""
  # A PersistentVolumeClaim that all members can mount (ReadWriteMany).
  existingClaim: ""
  # The age public keys for which the archive is encrypted.
  recipients: []

# Resources for the Prometheus Operator.
monitoring:
  podMonitor: false
  # The alerts of deploy/monitoring/alerts.yml. They need the PodMonitor.
  rules: false
  interval: 15s
  # The labels by which your Prometheus selects both resources.
  labels: {}

service:
  type: ClusterIP
  annotations: {}

# Only members may reach the peer port. This needs a network plugin that supports policies.
networkPolicy:
  enabled: true
  # The sources that may reach the client port and the metrics port, as in a policy's "from". Empty means all.
  clientsFrom: []
  metricsFrom: []

resources:
  requests: {cpu: 500m, memory: 512Mi}
  # Up to half of the limit is the budget for buffers and queues (--memory-budget-bytes).
  limits: {memory: 4Gi}

# Keep members on different nodes: preferred, required or none. A podAntiAffinity in "affinity" replaces it.
antiAffinity: preferred
affinity: {}
nodeSelector: {}
tolerations: []
topologySpreadConstraints: []
priorityClassName: ""

serviceAccountName: ""
podLabels: {}
podAnnotations: {}
# On OpenShift, which assigns the IDs, a new StatefulSet leaves out those that are 10001, unless this is true.
keepIdsOnOpenShift: false
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 10001
  runAsGroup: 10001
  fsGroup: 10001
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
extraEnv: []
extraVolumes: []
extraVolumeMounts: []

# Skip the chart's checks in the revision with this number. A refusal names the number.
skipChecksInRevision: 0
