# Prometheus without the Prometheus operator. It discovers the pods through the DNS records of headless Services, so it needs
# no permissions. Jobs and labels are those of the chart's PodMonitors, which the dashboard and the alerts expect.
apiVersion: v1
kind: ConfigMap
metadata:
  name: prometheus
data:
  prometheus.yml: |
    global:
      scrape_interval: 5s
      evaluation_interval: 5s
    rule_files: [/etc/prometheus-rules/*.yaml]
    scrape_configs:
      - job_name: millrace-demo/millrace-brokers
        dns_sd_configs:
          - names: [_metrics._tcp.main-brokers]
            refresh_interval: 5s
        relabel_configs:
          # An address is POD.CLUSTER-brokers.NAMESPACE.svc.DOMAIN:PORT.
          - {source_labels: [__address__], regex: '([^.]+)\..*', target_label: pod}
          - {source_labels: [__address__], regex: '[^.]+\.([^.]+)-brokers\..*', target_label: app_kubernetes_io_instance}
          - {source_labels: [__address__], regex: '[^.]+\.[^.]+\.([^.]+)\..*', target_label: namespace}
          # For Strimzi's dashboards.
          - {source_labels: [pod], target_label: kubernetes_pod_name}
          - {source_labels: [app_kubernetes_io_instance], target_label: strimzi_io_cluster}
          # Dashboards for kafka_exporter show one instance, and expect it to be the whole cluster.
          - {source_labels: [namespace, app_kubernetes_io_instance], separator: /, target_label: instance}
        metric_relabel_configs:
          # For Strimzi's panel of open files.
          - {source_labels: [__name__], regex: process_open_fds, target_label: container, replacement: kafka}
      - job_name: millrace-demo/millrace-operator
        # The label namespace is that of the resource, if the series has one.
        honor_labels: true
        dns_sd_configs:
          - names: [_metrics._tcp.operator-metrics]
            refresh_interval: 5s
        relabel_configs:
          # The pods of a Deployment have their address in DNS instead of their name. An alert expects this prefix.
          - {source_labels: [__address__], regex: '([^.]+)\..*', target_label: pod, replacement: millrace-operator-$1}
          - {source_labels: [__address__], regex: '[^.]+\.[^.]+\.([^.]+)\..*', target_label: namespace}
---
apiVersion: v1
kind: Service
metadata:
  name: operator-metrics
spec:
  clusterIP: None
  selector:
    app.kubernetes.io/name: millrace-operator
  ports:
    - name: metrics
      port: 8080
---
apiVersion: v1
kind: Service
metadata:
  name: prometheus
spec:
  selector:
    app: prometheus
  ports:
    - name: http
      port: 9090
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: prometheus
spec:
  selector:
    matchLabels:
      app: prometheus
  template:
    metadata:
      labels:
        app: prometheus
    spec:
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65534
        fsGroup: 65534
      containers:
        - name: prometheus
          image: docker.io/prom/prometheus:v3.5.0
          imagePullPolicy: IfNotPresent
          args:
            - --config.file=/etc/prometheus/prometheus.yml
            - --storage.tsdb.path=/prometheus
            - --storage.tsdb.retention.time=1d
          readinessProbe:
            httpGet:
              path: /-/ready
              port: 9090
            periodSeconds: 2
          volumeMounts:
            - {name: config, mountPath: /etc/prometheus}
            - {name: rules, mountPath: /etc/prometheus-rules}
            - {name: data, mountPath: /prometheus}
      volumes:
        - {name: config, configMap: {name: prometheus}}
        # The chart's alerts. Only the demo's script creates this ConfigMap.
        - {name: rules, configMap: {name: prometheus-rules, optional: true}}
        - {name: data, emptyDir: {}}
