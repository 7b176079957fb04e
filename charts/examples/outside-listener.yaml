# A broker for clients outside Kubernetes. This command prints their bootstrap servers:
#   kubectl get brokercluster edge -o jsonpath='{.status.listeners[0].bootstrap}'
apiVersion: millrace.dev/v1alpha1
kind: BrokerCluster
metadata:
  name: edge
spec:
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
      # There is no encryption and no authentication: restrict the access with a firewall.
      insecure: true
