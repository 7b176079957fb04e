# Opens port 15008 of the cluster main, through which Istio's ambient mode tunnels all connections within the mesh.
# It adds to the operator's NetworkPolicy.
#
# Warning: the tunnel leads to every port of a broker, including 9091. Without spec.security, each pod that you admit here
# can change the cluster's metadata, unless an AuthorizationPolicy of Istio prevents it.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: main-istio-ambient
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: millrace
      app.kubernetes.io/instance: main
  policyTypes: [Ingress]
  ingress:
    - ports:
        - port: 15008
          protocol: TCP
      from:
        # The other brokers and controllers.
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: millrace
              app.kubernetes.io/instance: main
        # The operator, in the namespace of its release.
        - namespaceSelector:
            matchLabels:
              kubernetes.io/metadata.name: millrace
          podSelector:
            matchLabels:
              app.kubernetes.io/name: millrace-operator
        # Your clients. Add Prometheus if it is in the mesh.
        - podSelector:
            matchLabels:
              app: billing
