# Brokers in the namespace streaming, and their users in the namespace storefront.
apiVersion: v1
kind: Namespace
metadata:
  name: streaming
---
apiVersion: v1
kind: Namespace
metadata:
  name: storefront
---
apiVersion: millrace.dev/v1alpha1
kind: BrokerCluster
metadata:
  name: shared
  namespace: streaming
spec:
  storage:
    size: 1Gi
  # Pods of these namespaces may connect, and their Topics and ConsumerGroups may belong to this cluster. Without this field,
  # the NetworkPolicy admits only pods of the namespace streaming, and other connections time out.
  allowedNamespaces: [storefront]
  # To choose the pods yourself, list them as in a NetworkPolicy. The list replaces the default.
  # networkPolicy:
  #   clients:
  #     - namespaceSelector:
  #         matchLabels:
  #           kubernetes.io/metadata.name: storefront
  #       podSelector:
  #         matchLabels:
  #           app: visits
---
apiVersion: millrace.dev/v1alpha1
kind: Topic
metadata:
  name: visits
  namespace: storefront
spec:
  clusterRef:
    name: shared
    namespace: streaming
  partitions: 2
---
# A client that writes one record. It fails and restarts until the broker runs.
apiVersion: v1
kind: Pod
metadata:
  name: visitor
  namespace: storefront
  labels:
    app: visits
spec:
  restartPolicy: OnFailure
  containers:
    - name: visitor
      image: millrace:0.1.0
      env:
        - name: MILLRACE_BOOTSTRAP_SERVER
          # The address includes the namespace of the brokers.
          value: shared-bootstrap.streaming.svc:9092
      command: [sh, -c, "millrace topics describe visits && echo hello | millrace produce visits"]
