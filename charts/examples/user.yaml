# An application that connects with TLS and a password, and can use only its own topics.
apiVersion: millrace.dev/v1alpha1
kind: User
metadata:
  name: billing
spec:
  # Or Certificate, or ServiceAccount with serviceAccountName.
  login: Password
  consume:
    - topic: orders
      group: billing
  produce:
    - topicPrefix: invoices-
  # On each broker.
  quotas:
    produceBytesPerSecond: 10Mi
---
apiVersion: millrace.dev/v1alpha1
kind: Topic
metadata:
  name: invoices-eu
spec: {}
---
# A client that writes one record. It starts when the operator has created the Secret billing-kafka.
apiVersion: v1
kind: Pod
metadata:
  name: billing
spec:
  restartPolicy: OnFailure
  containers:
    - name: billing
      image: millrace:0.1.0
      env:
        - name: MILLRACE_BOOTSTRAP_SERVER
          valueFrom:
            secretKeyRef:
              name: billing-kafka
              key: bootstrap.servers
      command: [sh, -c, "echo hello | millrace produce invoices-eu --command-config /etc/kafka/client.properties"]
      # Without subPath, so that the files follow the Secret.
      volumeMounts:
        - name: kafka
          mountPath: /etc/kafka
          readOnly: true
  volumes:
    - name: kafka
      secret:
        secretName: billing-kafka
