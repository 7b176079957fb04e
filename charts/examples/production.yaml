# Three brokers and a topic that keep working, and lose no acknowledged record, when one broker fails.
apiVersion: millrace.dev/v1alpha1
kind: BrokerCluster
metadata:
  name: main
spec:
  replicas: 3
  # Requires three nodes in three zones. On a smaller Kubernetes, such as kind, remove podTemplate: the brokers then only prefer that.
  # This is for new clusters. If existing volumes share a zone, a pod would stay Pending; see the condition Spread first.
  # Both selectors repeat the name main. A pool of controllers needs its own, with the component controller.
  podTemplate:
    affinity:
      podAntiAffinity:
        requiredDuringSchedulingIgnoredDuringExecution:
          - topologyKey: kubernetes.io/hostname
            labelSelector:
              matchLabels: {app.kubernetes.io/name: millrace, app.kubernetes.io/instance: main, app.kubernetes.io/component: broker}
    topologySpreadConstraints:
      - topologyKey: topology.kubernetes.io/zone
        maxSkew: 1
        minDomains: 3
        whenUnsatisfiable: DoNotSchedule
        labelSelector:
          matchLabels: {app.kubernetes.io/name: millrace, app.kubernetes.io/instance: main, app.kubernetes.io/component: broker}
  # TLS, logins and ACLs, with certificates that the operator renews. See user.yaml.
  security:
    # Port 9092 admits the pods of this namespace to all topics without a login. Set this to false when all clients have a User.
    plaintext: true
  storage:
    # For each broker. Volumes can grow, but not shrink.
    size: 20Gi
    # Choose a class that allows volume expansion. It cannot change later.
    # className: fast
    # The volumes outlive the BrokerCluster. This is the default.
    retainOnDelete: true
  resources:
    requests:
      # The minimum of GKE Autopilot for pods with anti-affinity.
      cpu: 500m
      memory: 1Gi
    # The page cache counts as the pod's memory, so the memory limit must also cover the records that consumers read next.
    limits:
      memory: 2Gi
  config:
    # Topics come from Topic resources, not from a misspelled name in a client.
    auto.create.topics.enable: false
    # These are the defaults for three or more brokers.
    default.replication.factor: 3
    min.insync.replicas: 2
  rebalance:
    # Limits the copying when brokers are added or removed. It must exceed what producers write.
    bytesPerSecond: 50000000
---
apiVersion: millrace.dev/v1alpha1
kind: Topic
metadata:
  name: orders
spec:
  # One for each member that a group may need. Adding partitions later can reorder the records of a key.
  partitions: 6
  config:
    # Records stay for 7 days, or up to 14 for a group that is behind, unless their partition exceeds 2 GiB.
    retention.bytes: 2147483648
    # Whole segments are deleted, so a partition can be larger by this much.
    segment.bytes: 268435456
---
apiVersion: millrace.dev/v1alpha1
kind: ConsumerGroup
metadata:
  name: billing
spec:
  topics: [orders]
  # Beyond this, the condition Lagging is True, and the chart's alert fires.
  maxLag:
    seconds: 120
