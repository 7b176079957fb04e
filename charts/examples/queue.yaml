# A job queue with retries and dead letters. Its workers scale from zero to far more than the topic has partitions.
apiVersion: millrace.dev/v1alpha1
kind: Topic
metadata:
  name: uploads
spec:
  partitions: 1
  config:
    # Unfinished jobs do not expire. At 1 GiB of them, a partition refuses new ones.
    retention.queue: thumbnails
    backlog.max.bytes: 1073741824
---
apiVersion: millrace.dev/v1alpha1
kind: ConsumerGroup
metadata:
  name: thumbnails
spec:
  type: Share
  topics: [uploads]
  config:
    # The queue includes the records that are older than the group.
    share.auto.offset.reset: earliest
    # A worker has a minute for a job, and a job has three attempts. Then it goes to the topic dlq.thumbnails.
    share.record.lock.duration.ms: 60000
    share.delivery.count.limit: 3
  maxLag:
    seconds: 600
  autoscaling:
    targetRef:
      name: thumbnails
    minReplicas: 0
    maxReplicas: 50
    # A job should wait for at most a minute until a worker takes it.
    targetSeconds: 60
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: thumbnails
spec:
  # No `replicas` here, and no HorizontalPodAutoscaler: the operator sets the number.
  selector:
    matchLabels:
      app: thumbnails
  template:
    metadata:
      labels:
        app: thumbnails
    spec:
      containers:
        # Replace this with your application.
        - name: thumbnails
          image: millrace:0.1.0
          args: [consume, uploads, --queue, thumbnails, --bootstrap-server, "main-bootstrap:9092"]
