# The chart's values for the demo. The script adds the image and the advertised port.
operator:
  # The operator leaves the other namespaces of the cluster alone.
  watchNamespaces: [millrace-demo]

cluster:
  enabled: true
  spec:
    replicas: 3
    storage:
      size: 1Gi
    listeners:
      # For clients on your machine, which reach each broker through a forwarded port.
      - name: laptop
        type: ClusterIP
        port: 9094
        advertisedHost: 127.0.0.1
        insecure: true

topics:
  orders:
    partitions: 8
    config:
      retention.ms: 3600000
      segment.ms: 600000
  uploads:
    partitions: 1
    config:
      retention.ms: 3600000
      segment.ms: 600000

groups:
  ship-orders:
    topics: [orders]
    autoscaling:
      targetRef:
        name: ship-orders
      targetSeconds: 60
      maxReplicas: 8
      # With the default of five minutes, the members would stay from one burst to the next.
      stabilizationSeconds: 30
  parse-logs:
    topics: [logss]
    maxLag:
      seconds: 30
  store-logs:
    topics: [logss]
    maxLag:
      seconds: 60
    autoscaling:
      targetRef:
        name: store-logs
      targetSeconds: 60
      maxReplicas: 8
  # A queue: it has more workers than its topic has partitions, and none while there are no jobs.
  thumbnails:
    type: Share
    topics: [uploads]
    config:
      share.auto.offset.reset: earliest
    maxLag:
      seconds: 120
    autoscaling:
      targetRef:
        name: thumbnails
      minReplicas: 0
      maxReplicas: 5
      targetSeconds: 120
      stabilizationSeconds: 30

metrics:
  # The ConfigMap millrace-dashboards, which Grafana mounts.
  dashboards:
    enabled: true
    # Without the label, another Grafana in the cluster ignores it.
    labels:
      grafana_dashboard: null
