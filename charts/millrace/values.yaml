# The image with both programs: the operator and the broker.
image:
  # In a clone, the default is the image that the clone builds. The chart of a release names the published image.
  repository: millrace
  # Tag (default: the chart's appVersion, or none if there is a digest).
  tag: ""
  # Digest, such as sha256:0123...; takes precedence over the tag.
  digest: ""
  pullPolicy: IfNotPresent
  # Names of image pull Secrets for the chart's pods. For brokers, set spec.podTemplate.imagePullSecrets.
  pullSecrets: []

operator:
  # Operator replicas. One is active, the others are on standby.
  replicas: 1
  # Namespaces to watch. If empty, the operator watches all namespaces, with a ClusterRole. Otherwise it gets a Role in each of
  # these namespaces, and the chart creates no cluster-wide objects (see installCrds and rbac.userRoles). If the release contains
  # a cluster or its resources, the list must contain the namespace of the release.
  #
  # If several releases watch a namespace, the first one manages it, and the others emit an Event on each resource. Another release
  # takes over when the first one is uninstalled or has been down for 20 minutes.
  #
  # Before you remove a namespace from the list, delete its Topics, ConsumerGroups and Users. Otherwise the operator's finalizer
  # keeps Users, and the resources with deletionPolicy: Delete. To remove the finalizers
  # later, run this program, which is in the image, as a user who can list and patch these resources. Topics and users remain in Kafka:
  #   millrace-operator clean-up --keep-lease --watch-namespaces=NAMESPACE
  watchNamespaces: []
  # Whether the operator applies its CustomResourceDefinitions at start, because Helm does not upgrade them (default: true if it
  # watches all namespaces). If false, apply them before each upgrade:
  #   kubectl apply --server-side --force-conflicts -f charts/millrace/crds
  installCrds: null
  autoscaling:
    # Permission to watch and scale Deployments, StatefulSets and Argo Rollouts, for ConsumerGroups with spec.autoscaling.
    enabled: true
  # Seconds for which a broker must be ready before another one restarts or is evicted. It must be longer than DNS caches keep
  # the address of a pod, which is 30 seconds on GKE and AKS, or writes wait for them. 0 turns the pause off.
  restartPauseSeconds: 35
  # Log filter, such as info or millrace_operator=debug.
  logLevel: info
  resources:
    requests:
      # On a busy node, the operator gets only this much. It must still renew its Lease in time.
      cpu: 100m
      memory: 32Mi
    limits:
      memory: 128Mi
  podAnnotations: {}
  # Additional labels.
  podLabels: {}
  # Security context for the chart's pods. On OpenShift, which assigns user ids, set runAsUser and runAsGroup to null.
  podSecurityContext:
    runAsNonRoot: true
    runAsUser: 1000
    runAsGroup: 1000
    seccompProfile:
      type: RuntimeDefault
  # Scheduling of the chart's pods.
  nodeSelector: {}
  tolerations: []
  # Scheduling of the operator's pods.
  affinity: {}
  priorityClassName: ""
  # Keeps one replica running while nodes are drained. Only created for two or more replicas.
  podDisruptionBudget:
    enabled: true

# helm uninstall first deletes the Users, Topics and ConsumerGroups of the release, then the operator, and then removes the
# operator's finalizers from all others.
uninstall:
  # Seconds to wait for the operator to finalize the Users of the release, and again for its other resources. After that, the
  # remaining ones are deleted without their users, topics and groups in Kafka.
  timeoutSeconds: 60

serviceAccount:
  create: true
  # Name (default: RELEASE-operator).
  name: ""
  annotations: {}

rbac:
  # Whether the chart creates the operator's permissions. If false, helm uninstall cannot remove the operator's finalizers; the
  # notes of the chart describe how to do that.
  create: true
  # Whether Kubernetes' roles view, edit and admin include the operator's resources (default: true if it watches all namespaces).
  userRoles: null

# A BrokerCluster. If its spec has networkPolicy.clients, helm test needs access for pods with the labels
# app.kubernetes.io/name: millrace-test and app.kubernetes.io/instance: RELEASE.
cluster:
  # Whether the release has a cluster (default: no). An upgrade with false deletes it. An upgrade that only omits the value is refused.
  # enabled: true
  name: main
  # It needs storage, or temporary: true. See kubectl explain brokercluster.spec.
  spec: {}
    # replicas: 3
    # storage:
    #   size: 10Gi
    # A continuous backup. A cluster without data restores the newest one, so the same values bring a lost cluster back.
    # objectStorage:
    #   url: s3://backups/shop
    #   credentialsSecret: backup-keys
    #   restore:
    #     from: latest
    # The HTTP API for records and queues, on port 8081 of the bootstrap Service.
    # http: {}
  security:
    # Whether the cluster has TLS, logins and ACLs. Also set plaintext: false to close port 9092, or true to let clients without
    # a login use all topics there. The other fields are those of kubectl explain brokercluster.spec.security.
    enabled: false
    # plaintext: false

# Topics of this cluster by name. The values are specs without clusterRef; see kubectl explain topic.spec. A topic that you remove
# here keeps its records, unless it has deletionPolicy: Delete.
topics: {}
  # orders:
  #   partitions: 4
  #   # Brings the topic back from the cluster's backup if it is missing.
  #   restoreFrom: {}

# Consumer groups of this cluster by name. The values are specs without clusterRef; see kubectl explain consumergroup.spec.
groups: {}
  # billing:
  #   topics: [orders]
  #   maxLag:
  #     seconds: 60

# Users of this cluster by name; they need cluster.security. The values are specs without clusterRef; see kubectl explain
# users.spec. Each gets the Secret NAME-kafka.
users: {}
  # billing:
  #   consume:
  #     - topic: orders
  #       group: billing

metrics:
  # Name of the Helm release of kube-prometheus-stack. It turns on podMonitor, dashboards and rules, with the label that the stack
  # selects. For another installation of the Prometheus operator, enable and label them one by one.
  prometheusRelease: ""
  # Namespaces whose pods may read the brokers' metrics, besides the clients of each cluster; "*" means all.
  scrapeNamespaces: [monitoring]
  # PodMonitors for the Prometheus operator, which must be installed first.
  podMonitor:
    enabled: false
    interval: 15s
    labels: {}
  # A dashboard in a ConfigMap for Grafana's sidecar.
  dashboards:
    enabled: false
    labels:
      grafana_dashboard: "1"
    annotations: {}
  # Alerts for the Prometheus operator.
  rules:
    enabled: false
    labels: {}
    # Seconds for which records may wait before a group without maxLag that is not catching up raises an alert; 0 disables these alerts.
    lagSeconds: 300
    # Seconds after which an unfinished job raises an alert although its queue keeps up; 0 disables this alert.
    jobSeconds: 3600
    # Days before a certificate expires that trigger an alert. The operator renews its certificates 30 days before.
    certificateDays: 14
    # How long a resource can be not Ready before there is an alert.
    notReadyFor: 10m
