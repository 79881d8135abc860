# Turns on all parts of the chart that need no custom resources, for its checks.
image: { repository: registry.example/kvorum, tag: "2", pullSecrets: [registry] }
nodes:
  count: 5
  zones: true
  mustSpread: true
  args: [--maxmemory-policy=allkeys-lru]
  env: [{ name: KVORUM_LOG_FORMAT, value: json }]
  podAnnotations: { prometheus.io/scrape: "true" }
  podLabels: { azure.workload.identity/use: "true" }
  nodeSelector: { kubernetes.io/arch: arm64 }
  tolerations: [{ key: database, operator: Exists }]
  serviceAccountName: default
ipv6: true
storage: { size: 100Gi, className: fast }
routers: { count: 1, tag: "1", podLabels: { team: shop } }
init: { shards: auto, replicas: 5, resources: { limits: { memory: 64Mi } } }
secret: { existing: own, secretKey: cluster, passwordKey: clients }
tls: { secret: certificate }
backup: { to: "s3://bucket/kvorum?region=west", credentialsSecret: bucket, keepDaily: 14 }
journal: { every: 1s }
