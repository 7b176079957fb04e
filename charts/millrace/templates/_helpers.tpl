{{- define "millrace.name" -}}
{{- .Release.Name | trunc 50 | trimSuffix "-" -}}
{{- end -}}

{{/* The name of permissions outside the release's namespace, which is part of the name: (list ROOT SUFFIX). */}}
{{- define "millrace.wideName" -}}
{{- $root := index . 0 -}}
{{- printf "%s-%s:%s" (include "millrace.name" $root) (index . 1) $root.Release.Namespace -}}
{{- end -}}

{{/* The image of the operator and the brokers. */}}
{{- define "millrace.image" -}}
{{- $image := .Values.image -}}
{{- $tag := $image.tag | default (ternary "" .Chart.AppVersion (not (empty $image.digest))) -}}
{{- $image.repository -}}
{{- with $tag }}:{{ . }}{{ end -}}
{{- with $image.digest }}@{{ . }}{{ end -}}
{{- end -}}

{{- define "millrace.serviceAccount" -}}
{{- if .Values.serviceAccount.create -}}
{{- .Values.serviceAccount.name | default (printf "%s-operator" (include "millrace.name" .)) -}}
{{- else -}}
{{- required "serviceAccount.name is needed when serviceAccount.create is false" .Values.serviceAccount.name -}}
{{- end -}}
{{- end -}}

{{- define "millrace.selectorLabels" -}}
app.kubernetes.io/name: millrace-operator
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end -}}

{{- define "millrace.labels" -}}
helm.sh/chart: {{ printf "%s-%s" .Chart.Name (.Chart.Version | replace "+" "_") }}
{{ include "millrace.selectorLabels" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
{{- end -}}

{{/* Fields of all pods of the chart. */}}
{{- define "millrace.pod" -}}
{{- with .Values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ . | quote }}
  {{- end }}
{{- end }}
{{- with .Values.operator.podSecurityContext }}
securityContext:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- with .Values.operator.nodeSelector }}
nodeSelector:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- with .Values.operator.tolerations }}
tolerations:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- end -}}

{{/* The namespace of the example in the notes: the user's current one if it is empty. */}}
{{- define "millrace.exampleNamespace" -}}
{{- $watched := .Values.operator.watchNamespaces -}}
{{- if has .Release.Namespace ($watched | default list) -}}
{{- .Release.Namespace -}}
{{- else if $watched -}}
{{- first $watched -}}
{{- end -}}
{{- end -}}

{{/*
Whether to create a cluster-wide object: (list ROOT VALUE). If the value is null, only a release that watches all namespaces does.
*/}}
{{- define "millrace.forAllNamespaces" -}}
{{- $root := index . 0 -}}
{{- $value := index . 1 -}}
{{- ternary (empty $root.Values.operator.watchNamespaces) $value (kindIs "invalid" $value) -}}
{{- end -}}

{{/* The cluster's spec.security as JSON, from cluster.security or cluster.spec; empty without security. */}}
{{- define "millrace.security" -}}
{{- $values := .Values.cluster.security | default dict -}}
{{- $inSpec := (.Values.cluster.spec | default dict).security -}}
{{- if $values.enabled -}}
{{- mergeOverwrite (deepCopy ($inSpec | default dict)) (omit $values "enabled") | toJson -}}
{{- else if omit $values "enabled" -}}
{{- fail "cluster.security has settings, but is not enabled; set cluster.security.enabled=true" -}}
{{- else if kindIs "map" $inSpec -}}
{{- toJson $inSpec -}}
{{- end -}}
{{- end -}}

{{/* The value metrics.scrapeNamespaces with commas. helm upgrade --reuse-values does not add new values. */}}
{{- define "millrace.scrapeNamespaces" -}}
{{- dig "scrapeNamespaces" (list "monitoring") (.Values.metrics | default dict) | join "," -}}
{{- end -}}

{{/* Not empty if the cluster's clients must log in. */}}
{{- define "millrace.needsLogin" -}}
{{- $security := include "millrace.security" . | default "{}" | fromJson -}}
{{- if or (eq (toString $security.plaintext) "false") (eq (toString $security.anonymous) "None") }}true{{ end -}}
{{- end -}}

{{- define "millrace.bootstrap" -}}
{{- $port := ternary 9092 9093 (empty (include "millrace.needsLogin" .)) -}}
{{- printf "%s-bootstrap.%s.svc:%d" .Values.cluster.name .Release.Namespace $port -}}
{{- end -}}

{{/* Fails if the operator does not watch the namespace of the release's cluster, topics and groups. */}}
{{- define "millrace.assertWatched" -}}
{{- $watched := .Values.operator.watchNamespaces -}}
{{- if and $watched (not (has .Release.Namespace $watched)) -}}
{{- fail (printf "operator.watchNamespaces does not contain %s, the namespace of this release's cluster, topics, groups and users; add %s to operator.watchNamespaces, or install them with another release" .Release.Namespace .Release.Namespace) -}}
{{- end -}}
{{- end -}}

{{/* Not empty if the release has metrics.VALUE, which is podMonitor, dashboards or rules: (list ROOT VALUE). */}}
{{- define "millrace.monitors" -}}
{{- $metrics := (index . 0).Values.metrics | default dict -}}
{{- if or $metrics.prometheusRelease (index $metrics (index . 1) | default dict).enabled }}true{{ end -}}
{{- end -}}

{{/* The labels by which Prometheus selects the objects of metrics.VALUE, if there are any: (list ROOT VALUE). */}}
{{- define "millrace.prometheusLabels" -}}
{{- $metrics := (index . 0).Values.metrics | default dict -}}
{{- $labels := deepCopy ((index $metrics (index . 1) | default dict).labels | default dict) -}}
{{- with $metrics.prometheusRelease }}{{ $_ := set $labels "release" . }}{{ end -}}
{{- with $labels }}{{ toYaml . }}{{ end -}}
{{- end -}}

{{/*
Fails if metrics.VALUE is enabled and the cluster lacks this kind of the Prometheus operator: (list ROOT VALUE KIND). Without a
cluster, as in helm template, Helm lists no kinds, not even Deployment. A parent chart can bring the definitions itself.
*/}}
{{- define "millrace.assertMonitoringKind" -}}
{{- $root := index . 0 -}}
{{- $value := index . 1 -}}
{{- $kind := index . 2 -}}
{{- $known := $root.Capabilities.APIVersions -}}
{{- $enabled := include "millrace.monitors" (list $root $value) -}}
{{- $cause := ($root.Values.metrics).prometheusRelease | empty | ternary (print $value ".enabled") "prometheusRelease" -}}
{{- if and $enabled $root.Chart.IsRoot ($known.Has "apps/v1/Deployment") (not ($known.Has (print "monitoring.coreos.com/v1/" $kind))) -}}
{{- fail (printf "metrics.%s needs the Prometheus operator, but this cluster has no kind %s; install kube-prometheus-stack first, or leave this value out and scrape the pods as in charts/demo/prometheus.yaml" $cause $kind) -}}
{{- end -}}
{{- end -}}

{{/* The operator's permissions in the namespaces that it watches. */}}
{{- define "millrace.rules" -}}
- apiGroups: [millrace.dev]
  resources: [brokerclusters]
  verbs: [get, list, watch]
# To change finalizers.
- apiGroups: [millrace.dev]
  resources: [topics, consumergroups, users, schemas]
  verbs: [list, watch, patch]
- apiGroups: [millrace.dev]
  resources: [brokerclusters/status, topics/status, consumergroups/status, users/status, schemas/status]
  verbs: [patch]
# To set blockOwnerDeletion in owner references, for example on OpenShift.
- apiGroups: [millrace.dev]
  resources: [brokerclusters/finalizers]
  verbs: [update]
# The objects of a cluster. Where owner references are checked, as on OpenShift, adopting an object needs delete.
- apiGroups: [""]
  resources: [configmaps, serviceaccounts, services]
  verbs: [get, list, watch, create, patch, delete]
- apiGroups: [apps]
  resources: [statefulsets]
  verbs: [get, list, watch, create, patch, delete]
- apiGroups: [policy]
  resources: [poddisruptionbudgets]
  verbs: [get, list, watch, create, patch, delete]
- apiGroups: [networking.k8s.io]
  resources: [networkpolicies]
  verbs: [get, list, watch, create, patch, delete]
# The certificates of clusters and the credentials of Users. The operator reads Secrets only by name.
- apiGroups: [""]
  resources: [secrets]
  verbs: [get, create, patch, delete]
# For clusters with an issuer of cert-manager.
- apiGroups: [cert-manager.io]
  resources: [certificates]
  verbs: [get, list, create, patch, delete]
# For listeners behind a Gateway.
- apiGroups: [gateway.networking.k8s.io]
  resources: [tlsroutes]
  verbs: [get, list, create, patch, delete]
# To check a cluster of Strimzi before it is taken over.
- apiGroups: [kafka.strimzi.io]
  resources: [kafkas]
  verbs: [get]
# To restart brokers.
- apiGroups: [""]
  resources: [pods]
  verbs: [list, watch, delete]
- apiGroups: [""]
  resources: [pods/eviction]
  verbs: [create]
# To resize volumes, and to delete those of removed brokers and claims that were never bound.
- apiGroups: [""]
  resources: [persistentvolumeclaims]
  verbs: [list, watch, patch, delete]
# To recognize namespaces that are being deleted.
- apiGroups: [""]
  resources: [namespaces]
  verbs: [get]
# To read why Kubernetes cannot create a pod.
- apiGroups: [events.k8s.io]
  resources: [events]
  verbs: [list, create, patch]
# To claim a namespace that several releases watch.
- apiGroups: [coordination.k8s.io]
  resources: [leases]
  resourceNames: [millrace-namespace-owner]
  verbs: [get, patch]
- apiGroups: [coordination.k8s.io]
  resources: [leases]
  verbs: [create]
{{- if (.Values.operator.autoscaling).enabled }}
- apiGroups: [apps]
  resources: [deployments/scale, statefulsets/scale]
  verbs: [get, patch]
- apiGroups: [argoproj.io]
  resources: [rollouts/scale]
  verbs: [get, patch]
# To notice when a scaled workload changes. The operator requests only the metadata.
- apiGroups: [apps]
  resources: [deployments]
  verbs: [list, watch]
- apiGroups: [argoproj.io]
  resources: [rollouts]
  verbs: [list, watch]
# To raise the deletion cost of workers that hold a job.
- apiGroups: [""]
  resources: [pods]
  verbs: [patch]
{{- end }}
{{- end -}}
