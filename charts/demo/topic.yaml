apiVersion: millrace.dev/v1alpha1
kind: Topic
metadata:
  name: logss
spec:
  # Too few for store-logs, so the operator adds more. That is safe because the records have no keys; otherwise start with 8.
  partitions: 2
  autoscaling:
    maxPartitions: 8
    # The default of five minutes would keep you waiting.
    stabilizationSeconds: 10
  # Keeps the volumes from filling up.
  config:
    retention.ms: 3600000
    segment.ms: 600000
