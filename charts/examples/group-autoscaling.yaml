# Consumers of the topic in topic-autoscaling.yaml, whose number follows the load.
apiVersion: millrace.dev/v1alpha1
kind: ConsumerGroup
metadata:
  name: analytics
spec:
  topics: [clicks]
  maxLag:
    seconds: 60
  autoscaling:
    targetRef:
      name: analytics
    # 0 removes all members while there is no lag.
    minReplicas: 2
    # There are never more members than partitions.
    maxReplicas: 16
    # A record should wait for at most a minute. The operator measures how many members that takes.
    targetSeconds: 60
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: analytics
spec:
  # No `replicas` here, and no HorizontalPodAutoscaler: the operator sets the number.
  selector:
    matchLabels:
      app: analytics
  template:
    metadata:
      labels:
        app: analytics
    spec:
      containers:
        # Replace this with your application.
        - name: analytics
          image: millrace:0.1.0
          args: [consume, clicks, --group, analytics, --from-beginning, --bootstrap-server, "main-bootstrap:9092"]
