{{- if .Values.cluster.enabled }}
{{- include "millrace.assertWatched" . }}
apiVersion: millrace.dev/v1alpha1
kind: BrokerCluster
metadata:
  name: {{ .Values.cluster.name | quote }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "millrace.labels" . | nindent 4 }}
  {{- if include "millrace.security" . }}
  annotations:
    millrace.dev/requires-security: "true"
  {{- end }}
spec:
  {{- $spec := deepCopy (.Values.cluster.spec | default dict) }}
  {{- with include "millrace.security" . }}
  {{- include "millrace.assertSecurityDefined" $ }}
  {{- $_ := set $spec "security" (fromJson .) }}
  {{- end }}
  {{- toYaml $spec | nindent 2 }}
{{- end }}
