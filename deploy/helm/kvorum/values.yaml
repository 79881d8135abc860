# docs/operate/kubernetes.md has the commands. Changes reach the nodes through deploy/kubernetes/rollout.

image:
  repository: kvorum
  tag: ""
  pullPolicy: IfNotPresent
  # Names of Secrets for the registry.
  pullSecrets: []

nodes:
  # Drain and remove a node before you lower this.
  count: 3
  # A node takes data up to half of its memory limit.
  resources:
    requests: { cpu: 500m, memory: 2Gi }
    limits: { memory: 2Gi }
  # Whether even spreading over machines and zones is a rule. Otherwise the scheduler only prefers it.
  mustSpread: false
  # Spreads the pods over zones, and gives each node the zone in its pod's label topology.kubernetes.io/zone.
  # Kubernetes copies that label from the machine since 1.35.
  zones: false
  # How long a deleted pod waits until the cluster can do without it.
  stopWaitMinutes: 5
  # For a cloud's workload identity.
  serviceAccountName: ""
  # More flags, such as --maxmemory-policy=allkeys-lru, and more variables, as in a container's `env`.
  args: []
  env: []
  podAnnotations: {}
  # Such as azure.workload.identity/use: "true".
  podLabels: {}
  nodeSelector: {}
  tolerations: []

# Listens on IPv6 as well, as pods without an IPv4 address must.
ipv6: false

# Each node's volume. Kubernetes refuses a change of either value in an existing StatefulSet.
storage:
  size: 10Gi
  # Empty for the default class.
  className: ""

routers:
  # 0 for none.
  count: 2
  # Replaces image.tag, to keep the routers at their version until the nodes are upgraded.
  tag: ""
  resources:
    requests: { cpu: 100m, memory: 128Mi }
  args: []
  env: []
  podAnnotations: {}
  podLabels: {}
  nodeSelector: {}
  tolerations: []

# The Job that makes the cluster at the installation. Later, `kvorum ctl shards` changes the shards.
init:
  # Argo CD and `helm template` always render an installation, so turn this off once the cluster exists.
  enabled: true
  # A number, or auto.
  shards: auto
  # Replicas of each shard.
  replicas: 3
  # For a namespace with a quota.
  resources: {}

secret:
  # The name of your own Secret. Without one, the pods use the Secret with the release's name, and `helm install`
  # generates it if it is missing.
  existing: ""
  # The keys of the cluster's secret (64 hexadecimal digits) and of the clients' password.
  secretKey: secret
  passwordKey: password

tls:
  # The name of a Secret with tls.crt, tls.key and ca.crt. Empty for no TLS.
  secret: ""
  # In a running cluster, roll out allow, then prefer, then require.
  mode: require

# Scheduled backups go to either `to` or `claim`.
backup:
  # s3://BUCKET/FOLDER, gs:// or az://
  to: ""
  # The name of a Secret with the bucket's variables, such as AWS_ACCESS_KEY_ID.
  credentialsSecret: ""
  # The name of a ReadWriteMany volume claim. The backups are then in /backups/RELEASE.
  claim: ""
  every: 1h
  # 0 turns a rule off. Without any rule, all backups stay.
  keep: 48
  keepHourly: 0
  keepDaily: 0
  keepWeekly: 0

journal:
  # Such as 1s. It needs backups.
  every: ""

# Objects for the Prometheus Operator.
monitoring:
  podMonitor: false
  interval: 15s
  # With --http-login: the name of a Secret with the `username` and `password` of a user that may call INFO.
  loginSecret: ""
  # The text of a rule file, for a PrometheusRule: --set-file monitoring.rules=deploy/alerts.yml
  rules: ""
  # The labels by which your Prometheus selects both.
  labels: {}
