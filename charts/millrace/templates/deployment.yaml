apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ include "millrace.name" . }}-operator
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "millrace.labels" . | nindent 4 }}
spec:
  replicas: {{ .Values.operator.replicas }}
  selector:
    matchLabels:
      {{- include "millrace.selectorLabels" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "millrace.labels" . | nindent 8 }}
        {{- with .Values.operator.podLabels }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      {{- with .Values.operator.podAnnotations }}
      annotations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      serviceAccountName: {{ include "millrace.serviceAccount" . | quote }}
      enableServiceLinks: false
      # Time to finish reconciles and release the Lease.
      terminationGracePeriodSeconds: 30
      {{- include "millrace.pod" . | trim | nindent 6 }}
      containers:
        - name: operator
          image: {{ include "millrace.image" . }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          command: [millrace-operator, run]
          args:
            - --image={{ include "millrace.image" . }}
            - --install-crds={{ include "millrace.forAllNamespaces" (list . .Values.operator.installCrds) }}
            - --lease-name={{ include "millrace.name" . }}-operator
            - --log-level={{ .Values.operator.logLevel }}
            {{- with .Values.operator.watchNamespaces }}
            - --watch-namespaces={{ join "," . }}
            {{- end }}
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: POD_NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
            {{- /* helm upgrade --reuse-values does not add new values. */}}
            {{- if hasKey .Values.operator "restartPauseSeconds" }}
            - name: RESTART_PAUSE_SECONDS
              value: {{ .Values.operator.restartPauseSeconds | quote }}
            {{- end }}
            - name: SCRAPE_NAMESPACES
              value: {{ include "millrace.scrapeNamespaces" . | quote }}
            # Otherwise glibc keeps the highest memory use of each thread separately.
            - name: MALLOC_ARENA_MAX
              value: "1"
          ports:
            - name: metrics
              containerPort: 8080
          startupProbe:
            httpGet:
              path: /livez
              port: metrics
            periodSeconds: 1
            failureThreshold: 90
          livenessProbe:
            httpGet:
              path: /livez
              port: metrics
            periodSeconds: 10
            failureThreshold: 6
          readinessProbe:
            httpGet:
              path: /readyz
              port: metrics
            periodSeconds: 2
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          resources:
            {{- toYaml .Values.operator.resources | nindent 12 }}
      {{- with .Values.operator.priorityClassName }}
      priorityClassName: {{ . | quote }}
      {{- end }}
      {{- if .Values.operator.affinity }}
      affinity:
        {{- toYaml .Values.operator.affinity | nindent 8 }}
      {{- else if gt (int .Values.operator.replicas) 1 }}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels:
                    {{- include "millrace.selectorLabels" . | nindent 20 }}
      {{- end }}
