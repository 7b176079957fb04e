{{- include "millrace.assertMonitoringKind" (list . "podMonitor" "PodMonitor") }}
{{- include "millrace.assertMonitoringKind" (list . "rules" "PrometheusRule") }}
{{- if include "millrace.monitors" (list . "podMonitor") }}
{{- $settings := .Values.metrics.podMonitor }}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ include "millrace.name" . }}-operator
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "millrace.labels" . | nindent 4 }}
    {{- with include "millrace.prometheusLabels" (list . "podMonitor") }}
    {{- . | nindent 4 }}
    {{- end }}
spec:
  selector:
    matchLabels:
      {{- include "millrace.selectorLabels" . | nindent 6 }}
  podMetricsEndpoints:
    - port: metrics
      interval: {{ $settings.interval }}
      # The label namespace is that of the resource, not of the operator.
      honorLabels: true
---
# The brokers of all clusters.
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ include "millrace.name" . }}-brokers
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "millrace.labels" . | nindent 4 }}
    {{- with include "millrace.prometheusLabels" (list . "podMonitor") }}
    {{- . | nindent 4 }}
    {{- end }}
spec:
  namespaceSelector:
    {{- if .Values.operator.watchNamespaces }}
    matchNames:
      {{- toYaml .Values.operator.watchNamespaces | nindent 6 }}
    {{- else }}
    any: true
    {{- end }}
  selector:
    matchLabels:
      app.kubernetes.io/name: millrace
    matchExpressions:
      - {key: app.kubernetes.io/component, operator: In, values: [broker, controller]}
  # Adds the name of the cluster as label app_kubernetes_io_instance, and broker or controller as app_kubernetes_io_component.
  podTargetLabels: [app.kubernetes.io/instance, app.kubernetes.io/component]
  podMetricsEndpoints:
    - port: metrics
      interval: {{ $settings.interval }}
      relabelings:
        # Strimzi's dashboards select clusters and brokers with these labels.
        - sourceLabels: [__meta_kubernetes_pod_label_app_kubernetes_io_instance]
          targetLabel: strimzi_io_cluster
        - sourceLabels: [__meta_kubernetes_pod_name]
          targetLabel: kubernetes_pod_name
        # Dashboards for kafka_exporter show one instance, and expect it to be the whole cluster. The label pod names the broker.
        - sourceLabels: [__meta_kubernetes_namespace, __meta_kubernetes_pod_label_app_kubernetes_io_instance]
          separator: /
          targetLabel: instance
      metricRelabelings:
        # Strimzi's panel of open files selects this container.
        - sourceLabels: [__name__]
          regex: process_open_fds
          targetLabel: container
          replacement: kafka
{{- end }}
