# A cluster with a continuous backup. After a disaster, apply the same file again: records, offsets and ACLs come back.
# The brokers need the keys of the bucket:
#   kubectl create secret generic backup-keys --from-literal=AWS_ACCESS_KEY_ID=... --from-literal=AWS_SECRET_ACCESS_KEY=...
apiVersion: millrace.dev/v1alpha1
kind: BrokerCluster
metadata:
  name: main
spec:
  replicas: 3
  storage:
    size: 1Gi
  security:
    plaintext: false
  objectStorage:
    # A path that no other BrokerCluster uses.
    url: s3://backups/shop
    # Leave the endpoint out for Amazon S3.
    endpoint: https://s3.example.com
    region: us-east-1
    credentialsSecret: backup-keys
    # A disaster loses up to this time.
    intervalSeconds: 60
    # Only a cluster without data restores, so this stays here. The first time, there is no backup, and the cluster starts empty.
    restore:
      from: latest
---
apiVersion: millrace.dev/v1alpha1
kind: Topic
metadata:
  name: orders
spec:
  partitions: 3
