# A live, read-only copy of topics in another cluster, with the positions of their groups.
# First store the client settings of a login that can read the source. Without logins, the file can be empty:
#   kubectl create secret generic old-login --from-file=client.properties
apiVersion: apps/v1
kind: Deployment
metadata:
  name: mirror
spec:
  # A second process would not copy faster. The process needs no volume, because it continues at the end of each mirror.
  replicas: 1
  strategy:
    type: Recreate
  selector:
    matchLabels:
      app: mirror
  template:
    metadata:
      labels:
        app: mirror
    spec:
      automountServiceAccountToken: false
      containers:
        - name: mirror
          image: millrace:0.1.0
          args:
            - mirror
            - run
            # Your name for the source, and its topics. A pattern such as payments* works too, but it does not fill
            # a topic that a Topic has created.
            - old
            - payments
            - payments-eu
            - --source-bootstrap-server=old-bootstrap:9092
            - --source-command-config=/etc/source/client.properties
            - --command-config=/etc/kafka/client.properties
          env:
            - name: MILLRACE_BOOTSTRAP_SERVER
              valueFrom:
                secretKeyRef:
                  name: mirror-kafka
                  key: bootstrap.servers
          resources:
            requests:
              cpu: 100m
              memory: 128Mi
          volumeMounts:
            - {name: source, mountPath: /etc/source, readOnly: true}
            - {name: kafka, mountPath: /etc/kafka, readOnly: true}
      volumes:
        - {name: source, secret: {secretName: old-login}}
        - {name: kafka, secret: {secretName: mirror-kafka}}
---
# The login to Millrace. Run the other commands with it too:
#   kubectl exec deployment/mirror -- millrace mirror status --command-config /etc/kafka/client.properties
apiVersion: millrace.dev/v1alpha1
kind: User
metadata:
  name: mirror
spec:
  acls:
    # Only an administrator can write to a mirror. This right can also change ACLs, so delete the User after the move.
    - {resource: Cluster, operations: [Alter]}
    - {resource: Topic, prefix: payments, operations: [All]}
    - {resource: Topic, name: __millrace_mirror, operations: [All]}
    # The process checks that the cluster has no schemas with other ids.
    - {resource: Topic, name: _schemas, operations: [Describe, DescribeConfigs]}
    - {resource: Group, name: "*", operations: [Read, Delete]}
---
# Optional, before or after the process starts. Its condition Mirroring is True until the promotion.
# Apply a ConsumerGroup only once it is True, so that the operator does not start the consumers.
apiVersion: millrace.dev/v1alpha1
kind: Topic
metadata:
  name: payments
# No `partitions` here: the mirror follows its source. It also gets the source's retention and compaction, unless
# `config` has other values.
spec: {}
