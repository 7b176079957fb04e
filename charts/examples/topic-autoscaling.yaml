# A topic for a scaled group, in the cluster of production.yaml. It starts with a partition for each member that the group in
# group-autoscaling.yaml may have, and gets more under load if you raise both limits. Partitions are never removed.
apiVersion: millrace.dev/v1alpha1
kind: Topic
metadata:
  name: clicks
spec:
  autoscaling:
    # A new topic starts with this many partitions, up to 16. With only this field, it grows when a group with targetSeconds
    # needs more members than it has partitions.
    maxPartitions: 16
    # A topic with keys grows only with this field, because the records of a key can then be read out of order.
    # allowReordering: true
    # To set limits yourself instead: add partitions if producers write more than 1 MB per second to each one,
    # bytesInPerPartition: 1000000
    # or if a ConsumerGroup with a member for each one is more than 100,000 records behind in each one.
    # lagPerPartition: 100000
