---
apiVersion: v1
kind: Service
metadata:
  annotations:
    example.com/host: broker-0
    example.com/kind: internal
  labels:
    app.kubernetes.io/component: broker
    app.kubernetes.io/instance: main
    app.kubernetes.io/managed-by: millrace-operator
    app.kubernetes.io/name: millrace
    millrace.dev/listener: cloud
  name: main-cloud-0
  namespace: shop
  ownerReferences:
  - apiVersion: millrace.dev/v1alpha1
    controller: true
    kind: BrokerCluster
    name: main
    uid: 8d4f2a3c
spec:
  loadBalancerSourceRanges:
  - 192.0.2.0/24
  ports:
  - name: kafka
    port: 9094
    protocol: TCP
    targetPort: 9094
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/component: broker
    app.kubernetes.io/instance: main
    app.kubernetes.io/name: millrace
    statefulset.kubernetes.io/pod-name: main-broker-0
  type: LoadBalancer
---
apiVersion: v1
kind: Service
metadata:
  annotations:
    example.com/host: second
    example.com/kind: internal
  labels:
    app.kubernetes.io/component: broker
    app.kubernetes.io/instance: main
    app.kubernetes.io/managed-by: millrace-operator
    app.kubernetes.io/name: millrace
    millrace.dev/listener: cloud
  name: main-cloud-1
  namespace: shop
  ownerReferences:
  - apiVersion: millrace.dev/v1alpha1
    controller: true
    kind: BrokerCluster
    name: main
    uid: 8d4f2a3c
spec:
  loadBalancerSourceRanges:
  - 192.0.2.0/24
  ports:
  - name: kafka
    port: 9094
    protocol: TCP
    targetPort: 9094
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/component: broker
    app.kubernetes.io/instance: main
    app.kubernetes.io/name: millrace
    statefulset.kubernetes.io/pod-name: main-broker-1
  type: LoadBalancer
---
apiVersion: v1
kind: Service
metadata:
  labels:
    app.kubernetes.io/component: broker
    app.kubernetes.io/instance: main
    app.kubernetes.io/managed-by: millrace-operator
    app.kubernetes.io/name: millrace
    millrace.dev/listener: nodes
  name: main-nodes-0
  namespace: shop
  ownerReferences:
  - apiVersion: millrace.dev/v1alpha1
    controller: true
    kind: BrokerCluster
    name: main
    uid: 8d4f2a3c
spec:
  ports:
  - name: kafka
    nodePort: 30092
    port: 9095
    protocol: TCP
    targetPort: 9095
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/component: broker
    app.kubernetes.io/instance: main
    app.kubernetes.io/name: millrace
    statefulset.kubernetes.io/pod-name: main-broker-0
  type: NodePort
---
apiVersion: v1
kind: Service
metadata:
  labels:
    app.kubernetes.io/component: broker
    app.kubernetes.io/instance: main
    app.kubernetes.io/managed-by: millrace-operator
    app.kubernetes.io/name: millrace
    millrace.dev/listener: nodes
  name: main-nodes-1
  namespace: shop
  ownerReferences:
  - apiVersion: millrace.dev/v1alpha1
    controller: true
    kind: BrokerCluster
    name: main
    uid: 8d4f2a3c
spec:
  ports:
  - name: kafka
    nodePort: 30093
    port: 9095
    protocol: TCP
    targetPort: 9095
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/component: broker
    app.kubernetes.io/instance: main
    app.kubernetes.io/name: millrace
    statefulset.kubernetes.io/pod-name: main-broker-1
  type: NodePort
---
apiVersion: v1
kind: Service
metadata:
  labels:
    app.kubernetes.io/component: broker
    app.kubernetes.io/instance: main
    app.kubernetes.io/managed-by: millrace-operator
    app.kubernetes.io/name: millrace
    millrace.dev/listener: inside
  name: main-inside-0
  namespace: shop
  ownerReferences:
  - apiVersion: millrace.dev/v1alpha1
    controller: true
    kind: BrokerCluster
    name: main
    uid: 8d4f2a3c
spec:
  ports:
  - name: kafka
    port: 9096
    protocol: TCP
    targetPort: 9096
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/component: broker
    app.kubernetes.io/instance: main
    app.kubernetes.io/name: millrace
    statefulset.kubernetes.io/pod-name: main-broker-0
  type: ClusterIP
---
apiVersion: v1
kind: Service
metadata:
  labels:
    app.kubernetes.io/component: broker
    app.kubernetes.io/instance: main
    app.kubernetes.io/managed-by: millrace-operator
    app.kubernetes.io/name: millrace
    millrace.dev/listener: inside
  name: main-inside-1
  namespace: shop
  ownerReferences:
  - apiVersion: millrace.dev/v1alpha1
    controller: true
    kind: BrokerCluster
    name: main
    uid: 8d4f2a3c
spec:
  ports:
  - name: kafka
    port: 9096
    protocol: TCP
    targetPort: 9096
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/component: broker
    app.kubernetes.io/instance: main
    app.kubernetes.io/name: millrace
    statefulset.kubernetes.io/pod-name: main-broker-1
  type: ClusterIP
---
apiVersion: v1
kind: Service
metadata:
  annotations:
    example.com/host: all
    example.com/kind: internal
  labels:
    app.kubernetes.io/component: broker
    app.kubernetes.io/instance: main
    app.kubernetes.io/managed-by: millrace-operator
    app.kubernetes.io/name: millrace
    millrace.dev/listener: cloud
  name: main-cloud-bootstrap
  namespace: shop
  ownerReferences:
  - apiVersion: millrace.dev/v1alpha1
    controller: true
    kind: BrokerCluster
    name: main
    uid: 8d4f2a3c
spec:
  loadBalancerSourceRanges:
  - 192.0.2.0/24
  ports:
  - name: kafka
    port: 9094
    protocol: TCP
    targetPort: 9094
  selector:
    app.kubernetes.io/component: broker
    app.kubernetes.io/instance: main
    app.kubernetes.io/name: millrace
  type: LoadBalancer
---
apiVersion: v1
kind: Service
metadata:
  labels:
    app.kubernetes.io/component: broker
    app.kubernetes.io/instance: main
    app.kubernetes.io/managed-by: millrace-operator
    app.kubernetes.io/name: millrace
    millrace.dev/listener: nodes
  name: main-nodes-bootstrap
  namespace: shop
  ownerReferences:
  - apiVersion: millrace.dev/v1alpha1
    controller: true
    kind: BrokerCluster
    name: main
    uid: 8d4f2a3c
spec:
  ports:
  - name: kafka
    nodePort: 30091
    port: 9095
    protocol: TCP
    targetPort: 9095
  selector:
    app.kubernetes.io/component: broker
    app.kubernetes.io/instance: main
    app.kubernetes.io/name: millrace
  type: NodePort
