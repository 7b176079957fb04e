---
apiVersion: v1
kind: ServiceAccount
automountServiceAccountToken: false
metadata:
  annotations:
    eks.amazonaws.com/role-arn: backup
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
    listeners=INTERNAL://:9092,BROKERS://:9091
    advertised.listeners=INTERNAL://main-broker-0.main-brokers.shop.svc:9092,BROKERS://main-broker-0.main-brokers.shop.svc:9091
    listener.security.protocol.map=INTERNAL:PLAINTEXT,BROKERS:PLAINTEXT
    inter.broker.listener.name=BROKERS
    log.dirs=/var/lib/millrace/data
    http.listen=:9644
    process.roles=broker,controller
    controller.listener.names=BROKERS
    controller.quorum.bootstrap.servers=main-broker-0.main-brokers.shop.svc:9091,main-broker-1.main-brokers.shop.svc:9091,main-broker-2.main-brokers.shop.svc:9091
    controller.quorum.auto.join.enable=false
    offsets.topic.replication.factor=3
    http.api.listen=:8081
    http.api.listener.name=INTERNAL
    object.storage.url=s3://backups/shop
    object.storage.endpoint=https://s3.example.com
    object.storage.region=eu-west-1
    object.storage.upload.interval.ms=60000
    object.storage.restore.window.ms=315360000000
    object.storage.restore.from=latest
    object.storage.restore.url=s3://backups/old
    object.storage.restore.endpoint=https://far.example.com
    object.storage.restore.region=eu-north-1
    object.storage.restore.time=2027-01-05T09:00:00Z
    default.replication.factor=3
    transaction.state.log.replication.factor=3
    transaction.state.log.min.isr=2
    share.coordinator.state.topic.replication.factor=3
    share.coordinator.state.topic.min.isr=2
    object.storage.restore.brokers=3
  broker-1.properties: |
    # Written by millrace-operator from the BrokerCluster's spec.
    node.id=1
    listeners=INTERNAL://:9092,BROKERS://:9091
    advertised.listeners=INTERNAL://main-broker-1.main-brokers.shop.svc:9092,BROKERS://main-broker-1.main-brokers.shop.svc:9091
    listener.security.protocol.map=INTERNAL:PLAINTEXT,BROKERS:PLAINTEXT
    inter.broker.listener.name=BROKERS
    log.dirs=/var/lib/millrace/data
    http.listen=:9644
    process.roles=broker,controller
    controller.listener.names=BROKERS
    controller.quorum.bootstrap.servers=main-broker-0.main-brokers.shop.svc:9091,main-broker-1.main-brokers.shop.svc:9091,main-broker-2.main-brokers.shop.svc:9091
    controller.quorum.auto.join.enable=false
    offsets.topic.replication.factor=3
    http.api.listen=:8081
    http.api.listener.name=INTERNAL
    object.storage.url=s3://backups/shop
    object.storage.endpoint=https://s3.example.com
    object.storage.region=eu-west-1
    object.storage.upload.interval.ms=60000
    object.storage.restore.window.ms=315360000000
    object.storage.restore.from=latest
    object.storage.restore.url=s3://backups/old
    object.storage.restore.endpoint=https://far.example.com
    object.storage.restore.region=eu-north-1
    object.storage.restore.time=2027-01-05T09:00:00Z
    default.replication.factor=3
    transaction.state.log.replication.factor=3
    transaction.state.log.min.isr=2
    share.coordinator.state.topic.replication.factor=3
    share.coordinator.state.topic.min.isr=2
    object.storage.restore.brokers=3
  broker-2.properties: |
    # Written by millrace-operator from the BrokerCluster's spec.
    node.id=2
    listeners=INTERNAL://:9092,BROKERS://:9091
    advertised.listeners=INTERNAL://main-broker-2.main-brokers.shop.svc:9092,BROKERS://main-broker-2.main-brokers.shop.svc:9091
    listener.security.protocol.map=INTERNAL:PLAINTEXT,BROKERS:PLAINTEXT
    inter.broker.listener.name=BROKERS
    log.dirs=/var/lib/millrace/data
    http.listen=:9644
    process.roles=broker,controller
    controller.listener.names=BROKERS
    controller.quorum.bootstrap.servers=main-broker-0.main-brokers.shop.svc:9091,main-broker-1.main-brokers.shop.svc:9091,main-broker-2.main-brokers.shop.svc:9091
    controller.quorum.auto.join.enable=false
    offsets.topic.replication.factor=3
    http.api.listen=:8081
    http.api.listener.name=INTERNAL
    object.storage.url=s3://backups/shop
    object.storage.endpoint=https://s3.example.com
    object.storage.region=eu-west-1
    object.storage.upload.interval.ms=60000
    object.storage.restore.window.ms=315360000000
    object.storage.restore.from=latest
    object.storage.restore.url=s3://backups/old
    object.storage.restore.endpoint=https://far.example.com
    object.storage.restore.region=eu-north-1
    object.storage.restore.time=2027-01-05T09:00:00Z
    default.replication.factor=3
    transaction.state.log.replication.factor=3
    transaction.state.log.min.isr=2
    share.coordinator.state.topic.replication.factor=3
    share.coordinator.state.topic.min.isr=2
    object.storage.restore.brokers=3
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
  - name: brokers
    port: 9091
    protocol: TCP
    targetPort: 9091
  publishNotReadyAddresses: true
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
  - name: http
    port: 8081
    protocol: TCP
    targetPort: 8081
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
    ports:
    - port: 8081
      protocol: TCP
  - from:
    - podSelector:
        matchLabels:
          app.kubernetes.io/component: broker
          app.kubernetes.io/instance: main
          app.kubernetes.io/name: millrace
    ports:
    - port: 9091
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
  replicas: 3
  selector:
    matchLabels:
      app.kubernetes.io/component: broker
      app.kubernetes.io/instance: main
      app.kubernetes.io/name: millrace
  serviceName: main-brokers
  template:
    metadata:
      annotations:
        millrace.dev/config-hash: b8a73ee2346794b0
        millrace.dev/identity-hash: c073ef1432e91393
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
        - name: KAFKA_BROKER_RACK
          valueFrom:
            fieldRef:
              apiVersion: v1
              fieldPath: metadata.labels['topology.kubernetes.io/zone']
        - name: SSL_CERT_FILE
          value: /var/run/secrets/millrace.dev/object-storage/ca.crt
        envFrom:
        - secretRef:
            name: keys
        - prefix: RESTORE_
          secretRef:
            name: far-keys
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
        - containerPort: 8081
          protocol: TCP
        - containerPort: 9091
          name: brokers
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
        - mountPath: /var/run/secrets/millrace.dev/object-storage
          name: millrace-store-ca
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
      - name: millrace-store-ca
        secret:
          items:
          - key: ca.crt
            path: ca.crt
          secretName: company-ca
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
          storage: 1Gi
