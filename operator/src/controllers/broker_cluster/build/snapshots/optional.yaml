---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  labels:
    app.kubernetes.io/component: broker
    app.kubernetes.io/instance: main
    app.kubernetes.io/managed-by: millrace-operator
    app.kubernetes.io/name: millrace
  name: main-issued-tls
  namespace: shop
  ownerReferences:
  - apiVersion: millrace.dev/v1alpha1
    controller: true
    kind: BrokerCluster
    name: main
    uid: 8d4f2a3c
spec:
  dnsNames:
  - '*.main-brokers.shop.svc'
  - main-bootstrap
  - main-bootstrap.shop
  - main-bootstrap.shop.svc
  - main-bootstrap.shop.svc.cluster.local
  ipAddresses:
  - 192.0.2.1
  issuerRef:
    kind: ClusterIssuer
    name: company
  privateKey:
    algorithm: ECDSA
    rotationPolicy: Always
    size: 256
  secretName: main-issued-tls
  subject:
    organizations:
    - millrace
  usages:
  - digital signature
  - server auth
---
apiVersion: gateway.networking.k8s.io/v1
kind: TLSRoute
metadata:
  labels:
    app.kubernetes.io/component: broker
    app.kubernetes.io/instance: main
    app.kubernetes.io/managed-by: millrace-operator
    app.kubernetes.io/name: millrace
  name: main-cloud-0
  namespace: shop
  ownerReferences:
  - apiVersion: millrace.dev/v1alpha1
    controller: true
    kind: BrokerCluster
    name: main
    uid: 8d4f2a3c
spec:
  hostnames:
  - b0.example.com
  parentRefs:
  - name: edge
    namespace: ingress
  rules:
  - backendRefs:
    - name: main-cloud-0
      port: 9095
---
apiVersion: gateway.networking.k8s.io/v1
kind: TLSRoute
metadata:
  labels:
    app.kubernetes.io/component: broker
    app.kubernetes.io/instance: main
    app.kubernetes.io/managed-by: millrace-operator
    app.kubernetes.io/name: millrace
  name: main-cloud-1
  namespace: shop
  ownerReferences:
  - apiVersion: millrace.dev/v1alpha1
    controller: true
    kind: BrokerCluster
    name: main
    uid: 8d4f2a3c
spec:
  hostnames:
  - b1.example.com
  parentRefs:
  - name: edge
    namespace: ingress
  rules:
  - backendRefs:
    - name: main-cloud-1
      port: 9095
---
apiVersion: gateway.networking.k8s.io/v1
kind: TLSRoute
metadata:
  labels:
    app.kubernetes.io/component: broker
    app.kubernetes.io/instance: main
    app.kubernetes.io/managed-by: millrace-operator
    app.kubernetes.io/name: millrace
  name: main-cloud-bootstrap
  namespace: shop
  ownerReferences:
  - apiVersion: millrace.dev/v1alpha1
    controller: true
    kind: BrokerCluster
    name: main
    uid: 8d4f2a3c
spec:
  hostnames:
  - bbootstrap.example.com
  parentRefs:
  - name: edge
    namespace: ingress
  rules:
  - backendRefs:
    - name: main-cloud-bootstrap
      port: 9095
