# The permissions of a Kafka Streams application with processing.guarantee=exactly_once_v2 and application.id=word-count,
# which reads orders and writes word-counts. Its client settings are in the Secret word-count-kafka; see user.yaml.
apiVersion: millrace.dev/v1alpha1
kind: User
metadata:
  name: word-count
spec:
  consume:
    # The group has the application.id as its id.
    - topic: orders
      group: word-count
  produce:
    # The transactional ids start with the application.id.
    - topic: word-counts
      transactionalIdPrefix: word-count-
  acls:
    # So do the changelog and repartition topics, which the application creates and trims itself.
    - resource: Topic
      prefix: word-count-
      operations: [Create, Read, Write, Delete, Describe, DescribeConfigs]
---
apiVersion: millrace.dev/v1alpha1
kind: Topic
metadata:
  name: word-counts
spec:
  config:
    cleanup.policy: compact
