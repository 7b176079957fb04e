{{- if include "millrace.monitors" (list . "dashboards") }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "millrace.name" . }}-dashboards
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "millrace.labels" . | nindent 4 }}
    {{- with .Values.metrics.dashboards.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
  {{- with .Values.metrics.dashboards.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
data:
  millrace.json: |-
    {{- .Files.Get "dashboards/millrace.json" | nindent 4 }}
{{- end }}
