# All features. Used by tests.
image:
  repository: registry.example/millrace
  tag: "2"
  pullSecrets: [regcred]
operator:
  replicas: 2
  podLabels:
    team: infra
  nodeSelector:
    kubernetes.io/os: linux
cluster:
  enabled: true
  spec:
    storage:
      size: 10Gi
    config:
      log.retention.hours: 24
  security:
    enabled: true
    plaintext: true
    users:
      - namespace: billing
        prefixes: [billing-]
users:
  billing:
    consume:
      - topic: orders
        group: billing
    quotas:
      consumeBytesPerSecond: 10485760
topics:
  orders:
    partitions: 4
    config:
      retention.ms: 604800000
  plain: {}
groups:
  billing:
    topics: [orders]
    maxLag:
      seconds: 60
metrics:
  podMonitor:
    enabled: true
    labels:
      release: prometheus
  dashboards:
    enabled: true
  rules:
    enabled: true
