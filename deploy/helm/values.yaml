# See docs/operations/kubernetes.md. All objects are named after the release.

image: coracle:0.1.5
replicas: 3
# The number of pods that bootstrap the cluster, if all of them are empty. Do not change it when you scale.
# Set it to 0 after the installation if the loss of all volumes must never start an empty cluster.
initialMembers: 3
# A pod that has lost its volume replaces its old member, while a majority is up.
autoReplace: true
# Runs a Job before and after each upgrade, which requires healthy members and removes those beyond `replicas`.
upgradeHooks: true
# Changes reach a pod only when you delete it. Use it to repair a pod without restarting the healthy ones first.
manualRollout: false

# An existing Secret with the keys admin.token and peer.secret. Empty means the name of the release.
secret: ""
# An existing Secret with the key admin.token, for the Jobs. Empty means `secret`.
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
# Further fields of all pods, such as nodeSelector, tolerations, imagePullSecrets or serviceAccountName.
podSpec: {}
podAnnotations: {}
# Requires a different machine for each server. Disable it to try the chart on one machine, or to set podSpec.affinity.
antiAffinity: true

tls:
  # An existing Secret with the keys tls.crt, tls.key and ca.crt. Setting it enables TLS for clients.
  secret: ""

serviceAccountAuth:
  # The `issuer` in `kubectl get --raw /.well-known/openid-configuration`. Setting it accepts service-account tokens.
  issuer: ""
  audience: coracle

provision:
  # The content of a file for `coracle apply`, which a Job applies after each installation and upgrade.
  file: ""
  # An existing Secret whose keys the file can read from /secrets.
  secret: ""

dns:
  # The role of DNS clients. Setting it serves DNS on port 53 of the Service.
  role: ""

backup:
  # A directory in rclone's syntax, such as store:bucket/coracle. Setting it enables scheduled backups.
  destination: ""
  schedule: "0 * * * *"
  # An existing Secret with environment variables for rclone.
  secret: ""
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
