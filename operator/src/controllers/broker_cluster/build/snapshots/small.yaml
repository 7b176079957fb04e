---
apiVersion: v1
kind: ServiceAccount
automountServiceAccountToken: false
metadata:
  labels:
    app.kubernetes.io/component: broker
    app.kubernetes.io/instance: main
    app.kubernetes.io/managed-by: millrace-operator
    app.kubernetes.io/name: millrace
  name: main-broker
  namespace: shop
  ownerReferences:
  - apiVersion: millrace.dev/v1alpha1
    controller: true
    kind: BrokerCluster
    name: main
    uid: 8d4f2a3c
---
apiVersion: v1
kind: ConfigMap
data:
  broker-0.properties: |
    # Written by millrace-operator from the BrokerCluster's spec.
    node.id=0
    listeners=INTERNAL://:9092
    advertised.listeners=INTERNAL://main-broker-0.main-brokers.shop.svc:9092
    listener.security.protocol.map=INTERNAL:PLAINTEXT
    inter.broker.listener.name=INTERNAL
    log.dirs=/var/lib/millrace/data
    http.listen=:9644
    offsets.topic.replication.factor=1
    transaction.state.log.replication.factor=1
    transaction.state.log.min.isr=1
    share.coordinator.state.topic.replication.factor=1
    share.coordinator.state.topic.min.isr=1
metadata:
  labels:
    app.kubernetes.io/component: broker
    app.kubernetes.io/instance: main
    app.kubernetes.io/managed-by: millrace-operator
    app.kubernetes.io/name: millrace
  name: main-broker
  namespace: shop
  ownerReferences:
  - apiVersion: millrace.dev/v1alpha1
    controller: true
    kind: BrokerCluster
    name: main
    uid: 8d4f2a3c
---
apiVersion: v1
kind: Service
metadata:
  labels:
    app.kubernetes.io/component: broker
    app.kubernetes.io/instance: main
    app.kubernetes.io/managed-by: millrace-operator
    app.kubernetes.io/name: millrace
  name: main-brokers
  namespace: shop
  ownerReferences:
  - apiVersion: millrace.dev/v1alpha1
    controller: true
    kind: BrokerCluster
    name: main
    uid: 8d4f2a3c
spec:
  clusterIP: None
  ports:
  - name: kafka
    port: 9092
    protocol: TCP
    targetPort: 9092
  - name: metrics
    port: 9644
    protocol: TCP
    targetPort: 9644
  selector:
    app.kubernetes.io/component: broker
    app.kubernetes.io/instance: main
    app.kubernetes.io/name: millrace
---
apiVersion: v1
kind: Service
metadata:
  labels:
    app.kubernetes.io/component: broker
    app.kubernetes.io/instance: main
    app.kubernetes.io/managed-by: millrace-operator
    app.kubernetes.io/name: millrace
  name: main-bootstrap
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
    port: 9092
    protocol: TCP
    targetPort: 9092
  selector:
    app.kubernetes.io/component: broker
    app.kubernetes.io/instance: main
    app.kubernetes.io/name: millrace
  type: ClusterIP
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  labels:
    app.kubernetes.io/component: broker
    app.kubernetes.io/instance: main
    app.kubernetes.io/managed-by: millrace-operator
    app.kubernetes.io/name: millrace
  name: main-broker
  namespace: shop
  ownerReferences:
  - apiVersion: millrace.dev/v1alpha1
    controller: true
    kind: BrokerCluster
    name: main
    uid: 8d4f2a3c
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/component: broker
      app.kubernetes.io/instance: main
      app.kubernetes.io/name: millrace
  unhealthyPodEvictionPolicy: AlwaysAllow
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  labels:
    app.kubernetes.io/component: broker
    app.kubernetes.io/instance: main
    app.kubernetes.io/managed-by: millrace-operator
    app.kubernetes.io/name: millrace
  name: main-broker
  namespace: shop
  ownerReferences:
  - apiVersion: millrace.dev/v1alpha1
    controller: true
    kind: BrokerCluster
    name: main
    uid: 8d4f2a3c
spec:
  ingress:
  - from:
    - namespaceSelector:
        matchExpressions:
        - key: kubernetes.io/metadata.name
          operator: In
          values:
          - shop
    - podSelector:
        matchLabels:
          app.kubernetes.io/component: broker
          app.kubernetes.io/instance: main
          app.kubernetes.io/name: millrace
    - namespaceSelector:
        matchLabels:
          kubernetes.io/metadata.name: millrace
      podSelector:
        matchLabels:
          app.kubernetes.io/name: millrace-operator
    ports:
    - port: 9092
      protocol: TCP
  - from:
    - namespaceSelector:
        matchExpressions:
        - key: kubernetes.io/metadata.name
          operator: In
          values:
          - shop
    - podSelector:
        matchLabels:
          app.kubernetes.io/component: broker
          app.kubernetes.io/instance: main
          app.kubernetes.io/name: millrace
    - namespaceSelector:
        matchLabels:
          kubernetes.io/metadata.name: millrace
      podSelector:
        matchLabels:
          app.kubernetes.io/name: millrace-operator
    - namespaceSelector:
        matchExpressions:
        - key: kubernetes.io/metadata.name
          operator: In
          values:
          - monitoring
    ports:
    - port: 9644
      protocol: TCP
  podSelector:
    matchLabels:
      app.kubernetes.io/component: broker
      app.kubernetes.io/instance: main
      app.kubernetes.io/name: millrace
  policyTypes:
  - Ingress
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  labels:
    app.kubernetes.io/component: broker
    app.kubernetes.io/instance: main
    app.kubernetes.io/managed-by: millrace-operator
    app.kubernetes.io/name: millrace
  name: main-broker
  namespace: shop
  ownerReferences:
  - apiVersion: millrace.dev/v1alpha1
    controller: true
    kind: BrokerCluster
    name: main
    uid: 8d4f2a3c
spec:
  podManagementPolicy: Parallel
  replicas: 1
  selector:
    matchLabels:
      app.kubernetes.io/component: broker
      app.kubernetes.io/instance: main
      app.kubernetes.io/name: millrace
  serviceName: main-brokers
  template:
    metadata:
      annotations:
        millrace.dev/config-hash: 23797f3c6e93a242
      labels:
        app.kubernetes.io/component: broker
        app.kubernetes.io/instance: main
        app.kubernetes.io/managed-by: millrace-operator
        app.kubernetes.io/name: millrace
    spec:
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
          - podAffinityTerm:
              labelSelector:
                matchLabels:
                  app.kubernetes.io/component: broker
                  app.kubernetes.io/instance: main
                  app.kubernetes.io/name: millrace
              topologyKey: kubernetes.io/hostname
            weight: 100
      automountServiceAccountToken: false
      containers:
      - args:
        - serve
        - /etc/millrace/broker-$(POD_INDEX).properties
        - --log-format
        - json
        env:
        - name: POD_INDEX
          valueFrom:
            fieldRef:
              apiVersion: v1
              fieldPath: metadata.labels['apps.kubernetes.io/pod-index']
        image: millrace:1
        lifecycle:
          preStop:
            sleep:
              seconds: 6
        livenessProbe:
          failureThreshold: 6
          httpGet:
            path: /livez
            port: 9644
          periodSeconds: 10
          timeoutSeconds: 5
        name: broker
        ports:
        - containerPort: 9092
          name: kafka
          protocol: TCP
        - containerPort: 9644
          name: metrics
          protocol: TCP
        readinessProbe:
          failureThreshold: 3
          httpGet:
            path: /readyz
            port: 9644
          periodSeconds: 2
          timeoutSeconds: 5
        resources:
          requests:
            cpu: 100m
            memory: 128Mi
        securityContext:
          allowPrivilegeEscalation: false
          capabilities:
            drop:
            - ALL
          readOnlyRootFilesystem: true
        startupProbe:
          failureThreshold: 3600
          httpGet:
            path: /livez
            port: 9644
          periodSeconds: 1
          timeoutSeconds: 5
        terminationMessagePolicy: FallbackToLogsOnError
        volumeMounts:
        - mountPath: /var/lib/millrace
          name: data
        - mountPath: /etc/millrace
          name: config
          readOnly: true
      enableServiceLinks: false
      securityContext:
        fsGroup: 1000
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 1000
        runAsNonRoot: true
        runAsUser: 1000
        seccompProfile:
          type: RuntimeDefault
      serviceAccountName: main-broker
      terminationGracePeriodSeconds: 60
      volumes:
      - configMap:
          name: main-broker
        name: config
      - emptyDir: {}
        name: data
  updateStrategy:
    type: OnDelete
