# docs/guides/kubernetes.md explains how to install and operate this chart. An installation needs image.repository, and
# either tls.secretName or unencrypted.

image:
  # No image is published. Build one with `docker build`, and push it to your registry.
  repository: ""
  # The default is the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
  # Names of Secrets with credentials for the registry.
  pullSecrets: []

# The number of members. Run `raftctl member remove` before you lower it; otherwise the upgrade is refused.
replicas: 3
# The number of members that create the cluster. It cannot be changed after the installation.
initialMembers: 3
# The ID of the existing cluster, from `raftctl status -o json`. If it is set, blank volumes never create a new cluster.
# It is required if replicas is more than twice initialMembers, and to grow from a single initial member.
clusterId: ""
# POD:OLD_CLUSTER_ID. After the loss of a majority of the volumes, creates a new cluster from the volume of this pod.
# The pods receive it as RAFTD_RECOVER. Also set clusterId to a new random ID, which the new cluster gets.
recover: ""

tls:
  # A Secret with tls.crt, tls.key and ca.crt, as cert-manager writes it.
  secretName: ""
  # The permissions of client certificates by name, such as {shop.example.org: append+read}. Grants such as
  # "append:shop.*+read:shop.*" limit a client to some topics. A name takes precedence over a wildcard.
  clients: {}
  # A Secret whose key `signing-secret` has at least 32 random characters. By default, the chart generates one. Set this
  # value if you render the chart with `helm template`, which would generate a different secret each time.
  signingSecretName: ""
# Runs without TLS. Anyone who can reach the pods then has all permissions.
unencrypted: false
# Without TLS, the DNS names that HTTP clients may use in addition to those of the Service, such as that of an Ingress.
# Other web pages on these hosts get no access.
hosts: []

kafka:
  enabled: true
  # Access for Kafka clients outside Kubernetes.
  external:
    # One HOST:PORT for each pod, in order. Each pod gets a Service on that port, to which HOST must lead.
    addresses: []
    # LoadBalancer or NodePort.
    serviceType: LoadBalancer
    annotations: {}

storage:
  # It cannot be changed after the installation. Enlarge each PersistentVolumeClaim instead.
  size: 10Gi
  # The default is the default storage class.
  className: ""

# The default retention policy of a new, empty cluster, such as {age: 7d, bytes: 5GiB}. Without a limit, the volumes fill
# up. For an existing, restored or recovered cluster, use `raftctl retention set` instead.
retention:
  age: ""
  bytes: ""
  records: ""

# The account of the pods. They never use the Kubernetes API, but an account can have a role at a cloud provider.
serviceAccount:
  create: false
  # The default is the StatefulSet's name if `create` is set, and otherwise `default`.
  name: ""
  annotations: {}

service:
  # For the Service that clients use.
  annotations: {}

# Needs the Prometheus operator. The metrics get the labels `namespace` and `job`, which is the StatefulSet's name.
podMonitor:
  enabled: false
  # The labels that the podMonitorSelector of your Prometheus requires, such as {release: prometheus}.
  labels: {}
  # At most 3m. Prometheus ignores a sample after five minutes, and RaftdNoMetrics would then page.
  interval: 15s
  # Required with TLS: a Secret like tls.secretName, for a client that has the permission `monitor` in tls.clients.
  tlsSecretName: ""

# The alerts of alerts.yml for this release. Requires podMonitor.
prometheusRule:
  enabled: false
  # The labels that the ruleSelector of your Prometheus requires.
  labels: {}
  # The URL of a directory with a copy of docs/guides/runbook.md, to which each alert links.
  runbookBaseUrl: ""

# Opens the peer port only to the members. The chart's own pods can always reach the members.
networkPolicy:
  enabled: false
  # Who may use the client ports, including Kafka's external one, as `from` of a NetworkPolicy. By default, anyone may.
  # Clients outside Kubernetes need an ipBlock. A Service usually replaces their address with that of a node.
  clients: []
  # Who else may use the HTTP port, in the same form. Required with both `clients` and podMonitor.
  prometheus: []

# Access to the bucket, for `backup` and `restore`.
s3:
  # A Secret with the keys AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY.
  secretName: ""
  # Without a key, the pods use the role of serviceAccount, through EKS Pod Identity or web identity (IRSA). To keep that
  # role from the members, name an existing account here. It replaces serviceAccount only in pods that use the bucket.
  serviceAccountName: ""
  # The URL of the server. The default is Amazon S3.
  endpoint: ""
  region: ""
  # A Secret whose key `ca.crt` has the server's certificate authority, if that is not a public one.
  caSecretName: ""

# A continuous backup, which one more pod uploads.
backup:
  # s3://BUCKET/PREFIX. Each cluster needs its own prefix, including a restored or recovered one.
  into: ""
  # How long each point stays restorable, such as 7d. By default, nothing is deleted.
  keep: ""
  # The name of a cursor that protects unsaved records from trims, and the size at which it gives up, such as 5GiB.
  hold: ""
  holdMax: ""
  # The server-side encryption (AES256, aws:kms or aws:kms=KEY) and the storage class. The defaults are the bucket's.
  sse: ""
  storageClass: ""
  # A Secret like tls.secretName, for an `admin` in tls.clients. By default, the pod has the members' certificate.
  tlsSecretName: ""
  resources:
    requests:
      cpu: 50m
      memory: 128Mi
    limits:
      memory: 256Mi

# Starts a new installation from a backup. It has no effect while any initial member has data, and fails if
# backup.into already contains a backup.
restore:
  # s3://BUCKET/PREFIX
  from: ""
  # An LSN, or a time with a time zone, such as "@2026-11-20T10:00Z". The default is the newest point.
  to: ""

# More environment variables, such as {RAFTD_LOGGING_FORMAT: json}. They override those that the chart sets. A map is
# used as `valueFrom`.
env: {}

resources:
  requests:
    cpu: 100m
    memory: 512Mi

# `required` puts each member on its own node. With `preferred`, the loss of one node can stop the cluster.
antiAffinity: required
# nodeAffinity applies to all pods, and the rest to the members. The rule of antiAffinity applies in addition.
affinity: {}
topologySpreadConstraints: []
nodeSelector: {}
tolerations: []
priorityClassName: ""
podAnnotations: {}
podLabels: {}
terminationGracePeriodSeconds: 60
# For the members' pods, such as files that `env` names.
extraVolumes: []
extraVolumeMounts: []

# The image works with any user ID. On a platform that assigns the IDs, set the three IDs to null.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 10001
  runAsGroup: 10001
  fsGroup: 10001
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile:
    type: RuntimeDefault

# The DNS domain of the Kubernetes cluster.
clusterDomain: cluster.local
