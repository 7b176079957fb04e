apiVersion: millrace.dev/v1alpha1
kind: Topic
metadata:
  name: logss
spec:
  clusterRef:
    name: main
  partitions: 4
  # Keeps the volumes from filling up.
  config:
    retention.ms: 3600000
    segment.ms: 600000
