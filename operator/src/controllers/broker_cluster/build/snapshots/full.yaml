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
    listeners=INTERNAL://:9092,OUTSIDE://:9094,CLOUD://:9095
    advertised.listeners=INTERNAL://main-broker-0.main-brokers.shop.svc:9092,OUTSIDE://node.example:30092,CLOUD://[2001:db8::1]:9095
    listener.security.protocol.map=INTERNAL:PLAINTEXT,OUTSIDE:PLAINTEXT,CLOUD:PLAINTEXT
    inter.broker.listener.name=INTERNAL
    log.dirs=/var/lib/millrace/data
    http.listen=:9644
    offsets.topic.replication.factor=1
    log4j.path=C:\\temp
    num.partitions=4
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
apiVersion: v1
kind: Service
metadata:
  labels:
    app.kubernetes.io/component: broker
    app.kubernetes.io/instance: main
    app.kubernetes.io/managed-by: millrace-operator
    app.kubernetes.io/name: millrace
    millrace.dev/listener: outside
  name: main-outside-0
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
    port: 9094
    protocol: TCP
    targetPort: 9094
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
  annotations:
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
  ports:
  - name: kafka
    port: 9095
    protocol: TCP
    targetPort: 9095
  selector:
    app.kubernetes.io/component: broker
    app.kubernetes.io/instance: main
    app.kubernetes.io/name: millrace
    statefulset.kubernetes.io/pod-name: main-broker-0
  type: LoadBalancer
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
        matchLabels:
          team: shop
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
  - ports:
    - port: 9094
      protocol: TCP
  - ports:
    - port: 9095
      protocol: TCP
  - from:
    - namespaceSelector:
        matchLabels:
          team: shop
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
        millrace.dev/config-hash: e8021e432a2c8f45
        prometheus.io/path: /metrics
        prometheus.io/port: '9644'
        prometheus.io/scrape: 'true'
      labels:
        app.kubernetes.io/component: broker
        app.kubernetes.io/instance: main
        app.kubernetes.io/managed-by: millrace-operator
        app.kubernetes.io/name: millrace
        team: shop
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
        - name: KAFKA_BROKER_RACK
          valueFrom:
            fieldRef:
              apiVersion: v1
              fieldPath: metadata.labels['topology.kubernetes.io/zone']
        - name: MILLRACE_LOG_LEVEL
          value: debug
        image: registry.example/millrace:2
        imagePullPolicy: Never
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
        - containerPort: 9094
          name: outside
          protocol: TCP
        - containerPort: 9095
          name: cloud
          protocol: TCP
        readinessProbe:
          failureThreshold: 3
          httpGet:
            path: /readyz
            port: 9644
          periodSeconds: 2
          timeoutSeconds: 5
        resources:
          limits:
            memory: 1Gi
          requests:
            cpu: '1'
            memory: 512Mi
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
      terminationGracePeriodSeconds: 30
      tolerations:
      - operator: Exists
      topologySpreadConstraints:
      - labelSelector:
          matchLabels:
            app.kubernetes.io/component: broker
            app.kubernetes.io/instance: main
            app.kubernetes.io/name: millrace
        maxSkew: 1
        topologyKey: topology.kubernetes.io/zone
        whenUnsatisfiable: ScheduleAnyway
      volumes:
      - configMap:
          name: main-broker
        name: config
  updateStrategy:
    type: OnDelete
  volumeClaimTemplates:
  - apiVersion: v1
    kind: PersistentVolumeClaim
    metadata:
      labels:
        app.kubernetes.io/component: broker
        app.kubernetes.io/instance: main
        app.kubernetes.io/managed-by: millrace-operator
        app.kubernetes.io/name: millrace
      name: data
    spec:
      accessModes:
      - ReadWriteOnce
      resources:
        requests:
          storage: 10Gi
      storageClassName: fast
