---
# Source: millrace/templates/serviceaccount.yaml
apiVersion: v1
kind: ServiceAccount
metadata:
  name: "demo-operator"
  namespace: "shop"
  labels:
    helm.sh/chart: millrace-0.1.0
    app.kubernetes.io/name: millrace-operator
    app.kubernetes.io/instance: "demo"
    app.kubernetes.io/version: "0.1.0"
    app.kubernetes.io/managed-by: Helm
---
# Source: millrace/templates/rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: "demo-operator:shop"
  labels:
    helm.sh/chart: millrace-0.1.0
    app.kubernetes.io/name: millrace-operator
    app.kubernetes.io/instance: "demo"
    app.kubernetes.io/version: "0.1.0"
    app.kubernetes.io/managed-by: Helm
rules:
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
---
# Source: millrace/templates/rbac.yaml
# CustomResourceDefinitions are cluster-wide.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: "demo-operator-definitions:shop"
  labels:
    helm.sh/chart: millrace-0.1.0
    app.kubernetes.io/name: millrace-operator
    app.kubernetes.io/instance: "demo"
    app.kubernetes.io/version: "0.1.0"
    app.kubernetes.io/managed-by: Helm
rules:
  - apiGroups: [apiextensions.k8s.io]
    resources: [customresourcedefinitions]
    resourceNames: [brokerclusters.millrace.dev, topics.millrace.dev, consumergroups.millrace.dev, users.millrace.dev, schemas.millrace.dev]
    verbs: [list, watch, patch]
  # Permissions to create objects cannot be restricted to names.
  - apiGroups: [apiextensions.k8s.io]
    resources: [customresourcedefinitions]
    verbs: [create]
---
# Source: millrace/templates/user-roles.yaml
# Extends Kubernetes' roles for users: view can read the resources, edit and admin can change them.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: "demo-view:shop"
  labels:
    helm.sh/chart: millrace-0.1.0
    app.kubernetes.io/name: millrace-operator
    app.kubernetes.io/instance: "demo"
    app.kubernetes.io/version: "0.1.0"
    app.kubernetes.io/managed-by: Helm
    rbac.authorization.k8s.io/aggregate-to-view: "true"
    rbac.authorization.k8s.io/aggregate-to-edit: "true"
    rbac.authorization.k8s.io/aggregate-to-admin: "true"
rules:
  - apiGroups: [millrace.dev]
    resources: [brokerclusters, topics, consumergroups, users, schemas]
    verbs: [get, list, watch]
  - apiGroups: [millrace.dev]
    resources: [brokerclusters/scale]
    verbs: [get]
---
# Source: millrace/templates/user-roles.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: "demo-edit:shop"
  labels:
    helm.sh/chart: millrace-0.1.0
    app.kubernetes.io/name: millrace-operator
    app.kubernetes.io/instance: "demo"
    app.kubernetes.io/version: "0.1.0"
    app.kubernetes.io/managed-by: Helm
    rbac.authorization.k8s.io/aggregate-to-edit: "true"
    rbac.authorization.k8s.io/aggregate-to-admin: "true"
rules:
  - apiGroups: [millrace.dev]
    resources: [brokerclusters, topics, consumergroups, users, schemas]
    verbs: [create, update, patch, delete, deletecollection]
  - apiGroups: [millrace.dev]
    resources: [brokerclusters/scale]
    verbs: [update, patch]
---
# Source: millrace/templates/rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: "demo-operator:shop"
  labels:
    helm.sh/chart: millrace-0.1.0
    app.kubernetes.io/name: millrace-operator
    app.kubernetes.io/instance: "demo"
    app.kubernetes.io/version: "0.1.0"
    app.kubernetes.io/managed-by: Helm
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: "demo-operator:shop"
subjects:
  - kind: ServiceAccount
    name: "demo-operator"
    namespace: "shop"
---
# Source: millrace/templates/rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: "demo-operator-definitions:shop"
  labels:
    helm.sh/chart: millrace-0.1.0
    app.kubernetes.io/name: millrace-operator
    app.kubernetes.io/instance: "demo"
    app.kubernetes.io/version: "0.1.0"
    app.kubernetes.io/managed-by: Helm
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: "demo-operator-definitions:shop"
subjects:
  - kind: ServiceAccount
    name: "demo-operator"
    namespace: "shop"
---
# Source: millrace/templates/rbac.yaml
# The Lease of the leader election.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: demo-operator-lease
  namespace: "shop"
  labels:
    helm.sh/chart: millrace-0.1.0
    app.kubernetes.io/name: millrace-operator
    app.kubernetes.io/instance: "demo"
    app.kubernetes.io/version: "0.1.0"
    app.kubernetes.io/managed-by: Helm
rules:
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    resourceNames: [demo-operator]
    verbs: [get, patch]
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [create]
---
# Source: millrace/templates/rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: demo-operator-lease
  namespace: "shop"
  labels:
    helm.sh/chart: millrace-0.1.0
    app.kubernetes.io/name: millrace-operator
    app.kubernetes.io/instance: "demo"
    app.kubernetes.io/version: "0.1.0"
    app.kubernetes.io/managed-by: Helm
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: demo-operator-lease
subjects:
  - kind: ServiceAccount
    name: "demo-operator"
    namespace: "shop"
---
# Source: millrace/templates/deployment.yaml
apiVersion: apps/v1
kind: Deployment
metadata:
  name: demo-operator
  namespace: "shop"
  labels:
    helm.sh/chart: millrace-0.1.0
    app.kubernetes.io/name: millrace-operator
    app.kubernetes.io/instance: "demo"
    app.kubernetes.io/version: "0.1.0"
    app.kubernetes.io/managed-by: Helm
spec:
  replicas: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: millrace-operator
      app.kubernetes.io/instance: "demo"
  template:
    metadata:
      labels:
        helm.sh/chart: millrace-0.1.0
        app.kubernetes.io/name: millrace-operator
        app.kubernetes.io/instance: "demo"
        app.kubernetes.io/version: "0.1.0"
        app.kubernetes.io/managed-by: Helm
    spec:
      serviceAccountName: "demo-operator"
      enableServiceLinks: false
      # Time to finish reconciles and release the Lease.
      terminationGracePeriodSeconds: 30
      securityContext:
        runAsGroup: 1000
        runAsNonRoot: true
        runAsUser: 1000
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: operator
          image: millrace:0.1.0
          imagePullPolicy: IfNotPresent
          command: [millrace-operator, run]
          args:
            - --image=millrace:0.1.0
            - --install-crds=true
            - --lease-name=demo-operator
            - --log-level=info
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: POD_NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
            - name: RESTART_PAUSE_SECONDS
              value: "35"
            - name: SCRAPE_NAMESPACES
              value: "monitoring"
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
            limits:
              memory: 128Mi
            requests:
              cpu: 100m
              memory: 32Mi
---
# Source: millrace/templates/clean-up.yaml
# Removes the finalizers of the deleted operator from topics, groups and users that do not belong to the release.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: demo-clean-up
  namespace: "shop"
  labels:
    helm.sh/chart: millrace-0.1.0
    app.kubernetes.io/name: millrace-operator
    app.kubernetes.io/instance: "demo"
    app.kubernetes.io/version: "0.1.0"
    app.kubernetes.io/managed-by: Helm
  annotations:
    helm.sh/hook: post-delete
    helm.sh/hook-weight: "0"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
---
# Source: millrace/templates/clean-up.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: "demo-clean-up:shop"
  labels:
    helm.sh/chart: millrace-0.1.0
    app.kubernetes.io/name: millrace-operator
    app.kubernetes.io/instance: "demo"
    app.kubernetes.io/version: "0.1.0"
    app.kubernetes.io/managed-by: Helm
  annotations:
    helm.sh/hook: post-delete
    helm.sh/hook-weight: "0"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
rules:
  - apiGroups: [millrace.dev]
    resources: [topics, consumergroups, users, schemas]
    verbs: [list, patch]
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    resourceNames: [millrace-namespace-owner]
    verbs: [list, delete]
---
# Source: millrace/templates/clean-up.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: "demo-clean-up:shop"
  labels:
    helm.sh/chart: millrace-0.1.0
    app.kubernetes.io/name: millrace-operator
    app.kubernetes.io/instance: "demo"
    app.kubernetes.io/version: "0.1.0"
    app.kubernetes.io/managed-by: Helm
  annotations:
    helm.sh/hook: post-delete
    helm.sh/hook-weight: "1"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: "demo-clean-up:shop"
subjects:
  - kind: ServiceAccount
    name: demo-clean-up
    namespace: "shop"
---
# Source: millrace/templates/clean-up.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: demo-clean-up-lease
  namespace: "shop"
  labels:
    helm.sh/chart: millrace-0.1.0
    app.kubernetes.io/name: millrace-operator
    app.kubernetes.io/instance: "demo"
    app.kubernetes.io/version: "0.1.0"
    app.kubernetes.io/managed-by: Helm
  annotations:
    helm.sh/hook: post-delete
    helm.sh/hook-weight: "0"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
rules:
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    resourceNames: [demo-operator]
    verbs: [delete]
---
# Source: millrace/templates/clean-up.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: demo-clean-up-lease
  namespace: "shop"
  labels:
    helm.sh/chart: millrace-0.1.0
    app.kubernetes.io/name: millrace-operator
    app.kubernetes.io/instance: "demo"
    app.kubernetes.io/version: "0.1.0"
    app.kubernetes.io/managed-by: Helm
  annotations:
    helm.sh/hook: post-delete
    helm.sh/hook-weight: "1"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: demo-clean-up-lease
subjects:
  - kind: ServiceAccount
    name: demo-clean-up
    namespace: "shop"
---
# Source: millrace/templates/clean-up.yaml
apiVersion: batch/v1
kind: Job
metadata:
  name: demo-clean-up
  namespace: "shop"
  labels:
    helm.sh/chart: millrace-0.1.0
    app.kubernetes.io/name: millrace-operator
    app.kubernetes.io/instance: "demo"
    app.kubernetes.io/version: "0.1.0"
    app.kubernetes.io/managed-by: Helm
  annotations:
    helm.sh/hook: post-delete
    helm.sh/hook-weight: "2"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: 0
  template:
    metadata:
      labels:
        app.kubernetes.io/name: demo-clean-up
        app.kubernetes.io/instance: "demo"
    spec:
      restartPolicy: Never
      serviceAccountName: demo-clean-up
      enableServiceLinks: false
      securityContext:
        runAsGroup: 1000
        runAsNonRoot: true
        runAsUser: 1000
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: operator
          image: millrace:0.1.0
          imagePullPolicy: IfNotPresent
          command: [millrace-operator]
          args:
            - "clean-up"
            - "--namespace=shop"
            - "--lease-name=demo-operator"
          terminationMessagePolicy: FallbackToLogsOnError
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          resources:
            limits:
              memory: 128Mi
            requests:
              cpu: 100m
              memory: 32Mi
