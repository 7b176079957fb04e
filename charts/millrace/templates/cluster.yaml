{{- if .Values.cluster.enabled }}
{{- include "millrace.assertWatched" . }}
apiVersion: millrace.dev/v1alpha1
kind: BrokerCluster
metadata:
  name: {{ .Values.cluster.name | quote }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "millrace.labels" . | nindent 4 }}
  {{- /* An older resource definition drops these fields without an error. With the annotations, the operator notices it. */}}
  {{- $store := (.Values.cluster.spec | default dict).objectStorage }}
  {{- if or (include "millrace.security" .) $store }}
  annotations:
    {{- if include "millrace.security" . }}
    millrace.dev/requires-security: "true"
    {{- end }}
    {{- if (.Values.cluster.spec | default dict).inherited }}
    millrace.dev/requires-inherited: "true"
    {{- end }}
    {{- if $store }}
    millrace.dev/requires-object-storage: "true"
    {{- end }}
  {{- end }}
spec:
  {{- $spec := deepCopy (.Values.cluster.spec | default dict) }}
  {{- with include "millrace.security" . }}
  {{- $_ := set $spec "security" (fromJson .) }}
  {{- end }}
  {{- toYaml $spec | nindent 2 }}
{{- end }}
{{- $hasDefaultName := and .Values.cluster.enabled (eq (toString .Values.cluster.name) "main") }}
{{- if and .Release.IsUpgrade (or $hasDefaultName (not (kindIs "bool" .Values.cluster.enabled))) }}
{{- /* An upgrade with --set or --values forgets all earlier values, and Helm would delete the cluster without a word. */}}
{{- $watched := .Values.operator.watchNamespaces }}
{{- if and (.Capabilities.APIVersions.Has "millrace.dev/v1alpha1/BrokerCluster") (or (not $watched) (has .Release.Namespace $watched)) }}
{{- range (lookup "millrace.dev/v1alpha1" "BrokerCluster" .Release.Namespace "").items }}
{{- $isOfRelease := eq (dig "annotations" "meta.helm.sh/release-name" "" .metadata) $.Release.Name }}
{{- /* A parent chart can have clusters of its own in the same release. */}}
{{- if and $isOfRelease (not (and $hasDefaultName (eq .metadata.name "main"))) (regexMatch (printf "^%s-[0-9]" $.Chart.Name) (dig "labels" "helm.sh/chart" "" .metadata)) }}
{{- fail (printf "this upgrade would delete the BrokerCluster %s, because its values are missing; add --reset-then-reuse-values to keep it, or --set cluster.enabled=false to delete it" .metadata.name) }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
