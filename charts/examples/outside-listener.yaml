# A broker for clients outside Kubernetes, with TLS and a password. These commands connect to it:
#   kubectl get secret partner-kafka -o jsonpath='{.data.client\.properties}' | base64 -d > client.properties
#   millrace topics list --command-config client.properties -b "$(kubectl get brokercluster edge -o jsonpath='{.status.listeners[0].bootstrap}')"
apiVersion: millrace.dev/v1alpha1
kind: BrokerCluster
metadata:
  name: edge
spec:
  security:
    # All clients must log in.
    plaintext: false
  storage:
    size: 1Gi
  listeners:
    - name: outside
      # Each broker gets a Service of this type. In a cloud, use LoadBalancer without nodePort and advertisedHost.
      type: NodePort
      # The port in the pods.
      port: 9094
      # The port of broker 0 on the nodes. Broker 1 has the next port, and so on.
      nodePort: 31090
      # Replace this with a name or address of your nodes that the clients can reach.
      advertisedHost: nodes.example.com
      # Or Certificate.
      login: Password
      # By default, the cluster's own CA signs the certificate. This would name a Secret with tls.crt and tls.key instead.
      # certificateSecret: edge-tls
---
apiVersion: millrace.dev/v1alpha1
kind: User
metadata:
  name: partner
spec:
  clusterRef:
    name: edge
  produce:
    - topic: greetings
  consume:
    - topic: greetings
