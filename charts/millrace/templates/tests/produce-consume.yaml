{{- if .Values.cluster.enabled }}
{{- $topic := printf "%s-helm-test" (include "millrace.name" .) }}
{{- $secured := include "millrace.security" . }}
{{- $login := ternary "" ", --command-config, /test/client.properties" (empty $secured) }}
{{- if $secured }}
apiVersion: millrace.dev/v1alpha1
kind: User
metadata:
  name: {{ $topic }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "millrace.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: test
    helm.sh/hook-weight: "0"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  clusterRef:
    name: {{ .Values.cluster.name | quote }}
  acls:
    - resource: Topic
      name: {{ $topic }}
      operations: [All]
---
{{- end }}
# Writes and reads a message in a temporary topic. Each step is a container.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "millrace.name" . }}-test
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "millrace.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: test
    helm.sh/hook-weight: "0"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
data:
  message: |
    helm test says hello
---
apiVersion: v1
kind: Pod
metadata:
  name: {{ include "millrace.name" . }}-test
  namespace: {{ .Release.Namespace | quote }}
  # For cluster.spec.networkPolicy.clients.
  labels:
    app.kubernetes.io/name: millrace-test
    app.kubernetes.io/instance: {{ .Release.Name | quote }}
  annotations:
    helm.sh/hook: test
    helm.sh/hook-weight: "1"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  restartPolicy: Never
  automountServiceAccountToken: false
  enableServiceLinks: false
  {{- include "millrace.pod" . | trim | nindent 2 }}
  initContainers:
    - name: create
      image: {{ include "millrace.image" . }}
      imagePullPolicy: {{ .Values.image.pullPolicy }}
      args: [topics, create, {{ $topic }}, --partitions, "1", --if-not-exists{{ $login }}]
      env: &env
        - name: MILLRACE_BOOTSTRAP_SERVER
          {{- if $secured }}
          valueFrom:
            secretKeyRef:
              name: {{ $topic }}-kafka
              key: bootstrap.servers
          {{- else }}
          value: {{ include "millrace.bootstrap" . | quote }}
          {{- end }}
      volumeMounts: &mounts
        - name: files
          mountPath: /test
          readOnly: true
      securityContext: &container
        allowPrivilegeEscalation: false
        readOnlyRootFilesystem: true
        capabilities:
          drop: [ALL]
    - name: produce
      image: {{ include "millrace.image" . }}
      imagePullPolicy: {{ .Values.image.pullPolicy }}
      args: [produce, {{ $topic }}, --file, /test/message{{ $login }}]
      env: *env
      volumeMounts: *mounts
      securityContext: *container
    - name: consume
      image: {{ include "millrace.image" . }}
      imagePullPolicy: {{ .Values.image.pullPolicy }}
      args: [consume, {{ $topic }}, --from-beginning, --count, "1"{{ $login }}]
      env: *env
      volumeMounts: *mounts
      securityContext: *container
  containers:
    - name: delete
      image: {{ include "millrace.image" . }}
      imagePullPolicy: {{ .Values.image.pullPolicy }}
      args: [topics, delete, {{ $topic }}, --yes, --if-exists{{ $login }}]
      env: *env
      volumeMounts: *mounts
      securityContext: *container
  volumes:
    - name: files
      projected:
        sources:
          - configMap:
              name: {{ include "millrace.name" . }}-test
          {{- if $secured }}
          - secret:
              name: {{ $topic }}-kafka
          {{- end }}
{{- end }}
