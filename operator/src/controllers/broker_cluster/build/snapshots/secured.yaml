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
    listeners=INTERNAL://:9092,BROKERS://:9091,INTERNAL_OPERATOR://:9191,INTERNAL_PASSWORDS://:9093,INTERNAL_CERTIFICATES://:9193,OUTSIDE://:9094,CLOUD://:9095
    advertised.listeners=INTERNAL://main-broker-0.main-brokers.shop.svc:9092,BROKERS://main-broker-0.main-brokers.shop.svc:9091,INTERNAL_OPERATOR://main-broker-0.main-brokers.shop.svc:9191,INTERNAL_PASSWORDS://main-broker-0.main-brokers.shop.svc:9093,INTERNAL_CERTIFICATES://main-broker-0.main-brokers.shop.svc:9193,OUTSIDE://node.example:30092,CLOUD://[2001:db8::1]:9095
    listener.security.protocol.map=INTERNAL:PLAINTEXT,BROKERS:SSL,INTERNAL_OPERATOR:SSL,INTERNAL_PASSWORDS:SASL_SSL,INTERNAL_CERTIFICATES:SSL,OUTSIDE:SSL,CLOUD:SASL_SSL
    inter.broker.listener.name=BROKERS
    log.dirs=/var/lib/millrace/data
    http.listen=:9644
    process.roles=broker,controller
    controller.listener.names=BROKERS
    controller.quorum.bootstrap.servers=main-broker-0.main-brokers.shop.svc:9091,main-broker-1.main-brokers.shop.svc:9091
    controller.quorum.auto.join.enable=false
    offsets.topic.replication.factor=2
    authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
    super.users=User:CN=operator,O=millrace
    node.principal=User:CN=broker-{id},O=millrace
    sasl.enabled.mechanisms=SCRAM-SHA-512,SCRAM-SHA-256,PLAIN,OAUTHBEARER
    sasl.oauthbearer.kubernetes.enable=true
    sasl.oauthbearer.expected.audience=millrace
    ssl.keystore.location=/var/run/secrets/millrace.dev/tls/broker-0.pem
    listener.name.brokers.ssl.client.auth=required
    listener.name.brokers.ssl.truststore.location=/var/run/secrets/millrace.dev/tls/cluster-ca.crt
    listener.name.internal_operator.ssl.client.auth=required
    listener.name.internal_operator.ssl.truststore.location=/var/run/secrets/millrace.dev/tls/cluster-ca.crt
    listener.name.internal_passwords.ssl.keystore.location=/var/run/secrets/millrace.dev/tls/issued.pem
    listener.name.internal_certificates.ssl.keystore.location=/var/run/secrets/millrace.dev/tls/issued.pem
    listener.name.internal_certificates.ssl.client.auth=required
    listener.name.internal_certificates.ssl.truststore.location=/var/run/secrets/millrace.dev/tls/users-ca.crt
    listener.name.internal_certificates.ssl.principal.mapping.rules=RULE:^CN=([^,=]+)$/$1/
    listener.name.outside.ssl.keystore.location=/var/run/secrets/millrace.dev/tls/listener-outside.pem
    listener.name.outside.ssl.client.auth=required
    listener.name.outside.ssl.truststore.location=/var/run/secrets/millrace.dev/tls/users-ca.crt
    listener.name.outside.ssl.principal.mapping.rules=RULE:^CN=([^,=]+)$/$1/
    listener.name.cloud.ssl.keystore.location=/var/run/secrets/millrace.dev/tls/issued.pem
    transaction.state.log.replication.factor=2
    transaction.state.log.min.isr=1
    share.coordinator.state.topic.replication.factor=2
    share.coordinator.state.topic.min.isr=1
  broker-1.properties: |
    # Written by millrace-operator from the BrokerCluster's spec.
    node.id=1
    listeners=INTERNAL://:9092,BROKERS://:9091,INTERNAL_OPERATOR://:9191,INTERNAL_PASSWORDS://:9093,INTERNAL_CERTIFICATES://:9193
    advertised.listeners=INTERNAL://main-broker-1.main-brokers.shop.svc:9092,BROKERS://main-broker-1.main-brokers.shop.svc:9091,INTERNAL_OPERATOR://main-broker-1.main-brokers.shop.svc:9191,INTERNAL_PASSWORDS://main-broker-1.main-brokers.shop.svc:9093,INTERNAL_CERTIFICATES://main-broker-1.main-brokers.shop.svc:9193
    listener.security.protocol.map=INTERNAL:PLAINTEXT,BROKERS:SSL,INTERNAL_OPERATOR:SSL,INTERNAL_PASSWORDS:SASL_SSL,INTERNAL_CERTIFICATES:SSL
    inter.broker.listener.name=BROKERS
    log.dirs=/var/lib/millrace/data
    http.listen=:9644
    process.roles=broker,controller
    controller.listener.names=BROKERS
    controller.quorum.bootstrap.servers=main-broker-0.main-brokers.shop.svc:9091,main-broker-1.main-brokers.shop.svc:9091
    controller.quorum.auto.join.enable=false
    offsets.topic.replication.factor=2
    authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
    super.users=User:CN=operator,O=millrace
    node.principal=User:CN=broker-{id},O=millrace
    sasl.enabled.mechanisms=SCRAM-SHA-512,SCRAM-SHA-256,PLAIN,OAUTHBEARER
    sasl.oauthbearer.kubernetes.enable=true
    sasl.oauthbearer.expected.audience=millrace
    ssl.keystore.location=/var/run/secrets/millrace.dev/tls/broker-1.pem
    listener.name.brokers.ssl.client.auth=required
    listener.name.brokers.ssl.truststore.location=/var/run/secrets/millrace.dev/tls/cluster-ca.crt
    listener.name.internal_operator.ssl.client.auth=required
    listener.name.internal_operator.ssl.truststore.location=/var/run/secrets/millrace.dev/tls/cluster-ca.crt
    listener.name.internal_passwords.ssl.keystore.location=/var/run/secrets/millrace.dev/tls/issued.pem
    listener.name.internal_certificates.ssl.keystore.location=/var/run/secrets/millrace.dev/tls/issued.pem
    listener.name.internal_certificates.ssl.client.auth=required
    listener.name.internal_certificates.ssl.truststore.location=/var/run/secrets/millrace.dev/tls/users-ca.crt
    listener.name.internal_certificates.ssl.principal.mapping.rules=RULE:^CN=([^,=]+)$/$1/
    transaction.state.log.replication.factor=2
    transaction.state.log.min.isr=1
    share.coordinator.state.topic.replication.factor=2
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
  - name: tls-passwords
    port: 9093
    protocol: TCP
    targetPort: 9093
  - name: tls-certificates
    port: 9193
    protocol: TCP
    targetPort: 9193
  - name: tls-operator
    port: 9191
    protocol: TCP
    targetPort: 9191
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
  - name: tls-passwords
    port: 9093
    protocol: TCP
    targetPort: 9093
  - name: tls-certificates
    port: 9193
    protocol: TCP
    targetPort: 9193
  - name: tls-operator
    port: 9191
    protocol: TCP
    targetPort: 9191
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
    port: 9094
    protocol: TCP
    targetPort: 9094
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
    millrace.dev/listener: outside
  name: main-outside-1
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
    port: 9094
    protocol: TCP
    targetPort: 9094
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
  ports:
  - name: kafka
    port: 9095
    protocol: TCP
    targetPort: 9095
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
  ports:
  - name: kafka
    port: 9095
    protocol: TCP
    targetPort: 9095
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
    - namespaceSelector: {}
    ports:
    - port: 9093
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
    - namespaceSelector: {}
    ports:
    - port: 9193
      protocol: TCP
  - from:
    - namespaceSelector:
        matchLabels:
          kubernetes.io/metadata.name: millrace
      podSelector:
        matchLabels:
          app.kubernetes.io/name: millrace-operator
    ports:
    - port: 9191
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
  - ports:
    - port: 9094
      protocol: TCP
  - ports:
    - port: 9095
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
    millrace.dev/addresses-1: '0000000000000000'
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
  replicas: 2
  selector:
    matchLabels:
      app.kubernetes.io/component: broker
      app.kubernetes.io/instance: main
      app.kubernetes.io/name: millrace
  serviceName: main-brokers
  template:
    metadata:
      annotations:
        millrace.dev/config-hash: 50a4dad6c97860de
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
        - containerPort: 9093
          protocol: TCP
        - containerPort: 9193
          protocol: TCP
        - containerPort: 9191
          protocol: TCP
        - containerPort: 9091
          name: brokers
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
        - mountPath: /var/run/secrets/millrace.dev/tls
          name: millrace-tls
          readOnly: true
        - mountPath: /var/run/secrets/kubernetes.io/serviceaccount
          name: millrace-token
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
      - name: millrace-tls
        secret:
          secretName: main-broker-tls
      - name: millrace-token
        projected:
          sources:
          - serviceAccountToken:
              path: token
          - configMap:
              items:
              - key: ca.crt
                path: ca.crt
              name: kube-root-ca.crt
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
