# See docs/operations/kubernetes.md.

# The name of all objects. Empty means the name of the release. Set it in a subchart, but never change it: the volumes are named after it.
fullnameOverride: ""
image: coracle:0.1.8
replicas: 3
# The number of pods that bootstrap the cluster, if all of them are empty. Do not change it when you scale.
# Set it to 0 after the installation if the loss of all volumes must never start an empty cluster.
initialMembers: 3
# A pod that has lost its volume replaces its old member, while a majority is up.
autoReplace: true
# Runs Jobs before and after an upgrade or rollback, which remove the members beyond `replicas`.
upgradeHooks: true
# The first Job rejects every upgrade while a member is down, even one that would repair it, unless `manualRollout` is set.
requireHealthy: false
# Changes reach a pod only when you delete it. Use it to repair a pod without restarting the healthy ones first.
manualRollout: false

# An existing Secret with the keys admin.token and peer.secret. Empty means the name of the objects.
secret: ""
# An existing Secret with the key admin.token, for the Jobs. Empty means `secret`. A new cluster needs the token in `secret` too.
jobSecret: ""
# Further settings of the servers, such as {CORACLE_HOLD_LEVEL: true}. They override those of the chart.
env: {}
clusterDomain: cluster.local

storage:
  size: 8Gi
  # Empty means the default storage class.
  className: ""
# A new cluster uses a quarter of the memory as its quota. A CPU limit would delay heartbeats.
resources:
  requests: {cpu: 500m, memory: 2Gi}
  limits: {memory: 2Gi}
jobResources:
  requests: {cpu: 50m, memory: 64Mi}
  limits: {memory: 512Mi}

# The user and group ID of all pods. Set it to null on OpenShift, which assigns one.
user: 65532
# Fields to merge into all pods, such as nodeSelector, tolerations, imagePullSecrets, securityContext or volumes.
# Only the servers get containers, affinity.podAntiAffinity and topologySpreadConstraints.
podSpec: {}
podLabels: {}
podAnnotations: {}
# Fields to merge into the servers' pods only.
serverPodSpec: {}
# Further mounts of the servers' container, for volumes in `serverPodSpec` or `podSpec`.
volumeMounts: []
# Fields to merge into the Jobs' pods only.
jobPodSpec: {}
jobPodLabels: {}
jobPodAnnotations: {}
# Requires a different machine for each server. Disable it to try the chart on one machine.
antiAffinity: true

# The Service for clients.
service:
  # Empty means ClusterIP.
  type: ""
  labels: {}
  annotations: {}

tls:
  # An existing Secret with the keys tls.crt, tls.key and ca.crt. Setting it enables TLS for clients.
  secret: ""

serviceAccountAuth:
  # The `issuer` in `kubectl get --raw /.well-known/openid-configuration`. Setting it accepts service-account tokens.
  issuer: ""
  audience: coracle

provision:
  # The content of a file for `coracle apply`, which a Job applies after each installation, upgrade and rollback.
  file: ""
  # An existing Secret whose keys the file can read from /secrets.
  secret: ""

dns:
  # The role of DNS clients. Setting it serves DNS on port 53 of the Service.
  role: ""

backup:
  # A directory in rclone's syntax, such as store:bucket/coracle. Setting it enables scheduled backups. The bucket must exist.
  destination: ""
  schedule: "0 * * * *"
  # An existing Secret with environment variables for rclone.
  secret: ""
  # The service account of the pods that upload and download backups, for access without a Secret.
  serviceAccountName: ""
  image: rclone/rclone:1.73

# Objects for the Prometheus Operator.
monitoring:
  serviceMonitor: false
  # The rules cover all clusters that a Prometheus scrapes, so enable them in one release.
  rules: false
  labels: {}

networkPolicy:
  # Admits only the servers to the peer port.
  enabled: false
  # The sources that may reach the other ports, as in a NetworkPolicy. Empty means all.
  from: []

# Only for disasters. Follow the manual.
recovery:
  # Setting it stops all servers, creates a new cluster on this pod's volume, and moves the other pods' data aside.
  pod: ""
  # The directory to recover instead of the current one, such as /var/lib/coracle/data.old-1. It needs a new env.CORACLE_DATA.
  from: ""
  # A file in backup.destination to restore. Empty means that the pod's own data is recovered.
  backup: ""
  # Further arguments of `coracle recover` or `coracle snapshot restore`, such as --advance-counter=order-ids=1000000.
  args: []
  # Stops the servers and reports what would be recovered, but changes no volume.
  dryRun: false
