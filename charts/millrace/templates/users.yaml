{{- range $name, $spec := .Values.users }}
{{- include "millrace.assertWatched" $ }}
{{- if and $.Values.cluster.enabled (not (include "millrace.security" $)) }}
{{- fail "users need a cluster with logins; set cluster.security.enabled=true" }}
{{- end }}
---
apiVersion: millrace.dev/v1alpha1
kind: User
metadata:
  name: {{ $name | quote }}
  namespace: {{ $.Release.Namespace | quote }}
  labels:
    {{- include "millrace.labels" $ | nindent 4 }}
spec:
  clusterRef:
    name: {{ $.Values.cluster.name | quote }}
  {{- with $spec }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
{{- end }}
