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
    - port: 8080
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
    - port: 8125
      protocol: UDP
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
        - name: LEVEL
          valueFrom:
            secretKeyRef:
              key: level
              name: settings
              optional: true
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
        - mountPath: /mnt/key
          name: keys
          readOnly: true
          subPath: b
      - env:
        - name: KAFKA_SERVER
          value: localhost:9092
        - name: POD
          valueFrom:
            fieldRef:
              fieldPath: metadata.name
        - name: MODE
          valueFrom:
            configMapKeyRef:
              key: mode
              name: scripts
        envFrom:
        - prefix: KEY_
          secretRef:
            name: keys
        - configMapRef:
            name: scripts
            optional: true
        image: exporter
        imagePullPolicy: Always
        livenessProbe:
          exec:
            command:
            - check
          initialDelaySeconds: 1
          periodSeconds: 2
        name: exporter
        ports:
        - containerPort: 8080
          name: http
        - containerPort: 8125
          protocol: UDP
        readinessProbe:
          failureThreshold: 4
          httpGet:
            path: /ready
            port: http
            scheme: HTTP
          timeoutSeconds: 3
        resources:
          limits:
            memory: 32Mi
          requests:
            cpu: 10m
        securityContext:
          allowPrivilegeEscalation: false
          capabilities:
            drop:
            - ALL
          readOnlyRootFilesystem: false
          runAsGroup: 8
          runAsUser: 7
        terminationMessagePolicy: FallbackToLogsOnError
        volumeMounts:
        - mountPath: /data
          name: data
          readOnly: true
      enableServiceLinks: false
      initContainers:
      - args:
        - ready
        command:
        - touch
        image: tools
        name: prepare
        securityContext:
          allowPrivilegeEscalation: false
          capabilities:
            drop:
            - ALL
          readOnlyRootFilesystem: true
        terminationMessagePolicy: FallbackToLogsOnError
        workingDir: /tmp
      - image: proxy
        name: proxy
        restartPolicy: Always
        securityContext:
          allowPrivilegeEscalation: false
          capabilities:
            drop:
            - ALL
          readOnlyRootFilesystem: true
        startupProbe:
          tcpSocket:
            port: 8443
        terminationMessagePolicy: FallbackToLogsOnError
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
      - emptyDir:
          medium: Memory
          sizeLimit: 1Mi
        name: scratch
      - name: keys
        secret:
          defaultMode: 288
          items:
          - key: a
            path: b
          optional: true
          secretName: keys
      - configMap:
          defaultMode: 365
          items:
          - key: a
            path: b
          name: scripts
          optional: false
        name: scripts
      - name: backup
        persistentVolumeClaim:
          claimName: backup
          readOnly: true
  updateStrategy:
    type: OnDelete
