apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: brokerclusters.millrace.dev
spec:
  group: millrace.dev
  names:
    categories:
    - millrace
    kind: BrokerCluster
    plural: brokerclusters
    shortNames:
    - bc
    singular: brokercluster
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .status.replicas
      name: Brokers
      type: integer
    - jsonPath: .status.readyReplicas
      name: Up
      type: integer
    - jsonPath: .status.quorum
      name: Quorum
      type: string
    - jsonPath: .status.underReplicatedPartitions
      name: Under-replicated
      type: integer
    - jsonPath: .status.bootstrap
      name: Bootstrap
      type: string
    - jsonPath: .status.conditions[?(@.type=="Ready")].status
      name: Ready
      type: string
    - jsonPath: .status.conditions[?(@.type=="Ready")].reason
      name: Reason
      type: string
    - jsonPath: .status.image
      name: Image
      priority: 1
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: A cluster of Millrace brokers, which are compatible with Kafka. Clients connect to the Service NAME-bootstrap on port 9092.
        properties:
          spec:
            description: The desired cluster.
            properties:
              allowedNamespaces:
                description: Other namespaces whose Topics and ConsumerGroups may belong to this cluster; `*` for all. The operator must watch these namespaces.
                items:
                  maxLength: 63
                  minLength: 1
                  type: string
                maxItems: 256
                type: array
                x-kubernetes-list-type: set
              config:
                additionalProperties:
                  x-kubernetes-preserve-unknown-fields: true
                description: Broker configs by Kafka's names, such as log.retention.hours. Configs that Kafka can change at run time are changed without a restart; the operator sets them back when another client changes them for all brokers, and configs that are not listed, except for schema.registry.mode, return to their default. All other changes restart the brokers. If a value prevents a broker from starting, the status contains the error; correct it in the spec. Only the operator sets node.id, broker.id, cluster.id, process.roles, the listeners, the log directories, http.listen, broker.rack, the controllers and the rates of throttled replication (see rebalance), and the configs that http and objectStorage have fields for; with security, also the configs of TLS, logins and the authorizer.
                maxProperties: 256
                type: object
              confirmDeletion:
                description: Confirms a change of the default retention or compaction that deletes records at once, such as "log.retention.ms=86400000 until 2027-01-12". Without it, the brokers keep these configs, and the condition Ready has the value to set.
                maxLength: 1024
                type: string
              http:
                description: 'The HTTP API for records and queues, on the bootstrap Service; `http: {}` is enough (default: none). See status.httpUrl. The NetworkPolicy admits only networkPolicy.clients to it, also if it needs a login. A change restarts the brokers.'
                properties:
                  login:
                    description: 'Selects the Kafka listener whose encryption, logins, permissions and limits the API has. None: plain HTTP without a login, as on port 9092 (the default without spec.security). Password: HTTPS with a password or token, as on port 9093 (the default with spec.security). Certificate: HTTPS with the certificate of a User, as on port 9193.'
                    enum:
                    - None
                    - Password
                    - Certificate
                    type: string
                  port:
                    description: 'Port in the brokers'' pods and of the bootstrap Service (default: 8081).'
                    format: int32
                    maximum: 65535
                    minimum: 1024
                    type: integer
                    x-kubernetes-validations:
                    - message: ports 9091, 9092, 9093, 9191, 9193 and 9644 are already in use
                      rule: '!(self in [9091, 9092, 9093, 9191, 9193, 9644])'
                type: object
              image:
                description: 'Image of the brokers (default: the image of the operator''s release, so that an upgrade of the operator upgrades the brokers).'
                maxLength: 512
                minLength: 1
                type: string
              inherited:
                description: Keeps the bootstrap Service, the listeners and the principals (User:CN=NAME) of a cluster of Strimzi that no longer exists. It replaces a complete migration, and also works in a new or restored cluster. Cannot be added or removed otherwise.
                properties:
                  authorization:
                    description: Whether ACLs apply. Without it, every client may do everything, and Users cannot have permissions.
                    properties:
                      allowEveryoneIfNoAclFound:
                        description: 'Kafka''s config allow.everyone.if.no.acl.found (default: false).'
                        type: boolean
                      superUsers:
                        description: Users that need no ACLs, such as admin or CN=admin.
                        items:
                          maxLength: 512
                          minLength: 1
                          pattern: ^[^;\n\r]+$
                          type: string
                        maxItems: 64
                        type: array
                    type: object
                  listeners:
                    description: The listeners of that Service. Remove those that no client uses any more.
                    items:
                      description: A listener of type internal in Strimzi's Kafka.
                      properties:
                        login:
                          description: 'Password for scram-sha-512, or Certificate for tls, whose principal is User:CN=NAME (default: no login).'
                          enum:
                          - Password
                          - Certificate
                          type: string
                        name:
                          description: Name of the listener.
                          maxLength: 11
                          minLength: 1
                          pattern: ^[a-z0-9]+$
                          type: string
                        networkPolicyPeers:
                          description: 'Peers that may connect, as in NetworkPolicy.spec.ingress.from (default: all).'
                          items:
                            type: object
                            x-kubernetes-preserve-unknown-fields: true
                          maxItems: 64
                          type: array
                        port:
                          description: Port of the bootstrap Service. The port of the brokers' pods is 10000 higher.
                          format: int32
                          maximum: 55535
                          minimum: 9092
                          type: integer
                        tls:
                          description: Whether connections use TLS.
                          type: boolean
                      required:
                      - name
                      - port
                      - tls
                      type: object
                    maxItems: 16
                    type: array
                    x-kubernetes-list-map-keys:
                    - name
                    x-kubernetes-list-type: map
                  strimzi:
                    description: Name that Strimzi's Kafka resource had. Clients connect to the Service NAME-kafka-bootstrap, and find the CA in the Secret NAME-cluster-ca-cert. Cannot change.
                    maxLength: 47
                    minLength: 1
                    pattern: ^[a-z]([-a-z0-9]*[a-z0-9])?$
                    type: string
                required:
                - strimzi
                type: object
              listeners:
                description: 'Listeners for clients outside Kubernetes. Clients inside connect to NAME-bootstrap.NAMESPACE.svc. With security, a listener requires TLS and a login; without, it needs insecure: true.'
                items:
                  description: A listener for clients outside Kubernetes.
                  properties:
                    advertisedHost:
                      description: 'Host name or address for clients. `{broker}` is replaced by the broker''s id. Required for NodePort (default for LoadBalancer: the address of the load balancer; for ClusterIP: the Service''s DNS name). For TLSRoute it is required, and `{broker}` is replaced by bootstrap for the bootstrap address.'
                      maxLength: 253
                      minLength: 1
                      type: string
                    advertisedPort:
                      description: 'Port for clients of broker 0; each further broker has the next port (default: the node port, or the port of the Service). For TLSRoute, the port of the Gateway for all brokers (default: 443).'
                      format: int32
                      maximum: 65535
                      minimum: 1
                      type: integer
                    annotations:
                      additionalProperties:
                        type: string
                      description: Annotations of all Services, for example to choose the type of a load balancer.
                      maxProperties: 64
                      type: object
                    bootstrap:
                      description: 'Adds the Service NAME-LISTENER-bootstrap, which leads to any ready broker, so that clients need only one address: see status.listeners.bootstrapService. `bootstrap: {}` is enough (default: no such Service, except for TLSRoute).'
                      properties:
                        annotations:
                          additionalProperties:
                            type: string
                          description: Further annotations of this Service. They take precedence over those of the listener.
                          maxProperties: 64
                          type: object
                          x-kubernetes-validations:
                          - message: the names of annotations must have the form example.com/name
                            rule: self.all(name, name.matches('^([a-zA-Z0-9]([-.a-zA-Z0-9]*[a-zA-Z0-9])?/)?[a-zA-Z0-9]([-._a-zA-Z0-9]{0,61}[a-zA-Z0-9])?$'))
                        nodePort:
                          description: 'Port on the nodes. If the listener has a nodePort, this one is required and must be lower (default: assigned by Kubernetes).'
                          format: int32
                          maximum: 65535
                          minimum: 1
                          type: integer
                      type: object
                    brokers:
                      description: Settings for the Services of single brokers. Entries for brokers that do not exist yet apply when the cluster grows.
                      items:
                        description: The Service of one broker.
                        properties:
                          annotations:
                            additionalProperties:
                              type: string
                            description: Further annotations of the broker's Service. They take precedence over all others.
                            maxProperties: 64
                            type: object
                            x-kubernetes-validations:
                            - message: the names of annotations must have the form example.com/name
                              rule: self.all(name, name.matches('^([a-zA-Z0-9]([-.a-zA-Z0-9]*[a-zA-Z0-9])?/)?[a-zA-Z0-9]([-._a-zA-Z0-9]{0,61}[a-zA-Z0-9])?$'))
                          broker:
                            description: Id of the broker.
                            format: int32
                            maximum: 9999
                            minimum: 0
                            type: integer
                        required:
                        - broker
                        type: object
                      maxItems: 256
                      type: array
                      x-kubernetes-list-map-keys:
                      - broker
                      x-kubernetes-list-type: map
                    certificateSecret:
                      description: 'Name of a Secret with tls.crt and tls.key for this listener (default: the certificate that clients in Kubernetes see). It must be valid for the hosts of all brokers and of the bootstrap address. Changes of the Secret need no restart. Its ca.crt is added to the CAs in the Secrets of Users.'
                      maxLength: 253
                      minLength: 1
                      pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*$
                      type: string
                    gateway:
                      description: For type TLSRoute, the Gateway. It needs a listener with the protocol TLS and the mode Passthrough.
                      properties:
                        name:
                          description: Name of the Gateway.
                          maxLength: 253
                          minLength: 1
                          type: string
                        namespace:
                          description: 'Namespace of the Gateway (default: that of the BrokerCluster).'
                          maxLength: 63
                          minLength: 1
                          type: string
                        sectionName:
                          description: 'Name of one of the Gateway''s listeners (default: all that allow the routes).'
                          maxLength: 253
                          minLength: 1
                          type: string
                      required:
                      - name
                      type: object
                    insecure:
                      description: Whether connections are neither encrypted nor authenticated; must be true without spec.security. Anyone who can reach the listener can then read, write and delete all topics, unless security.anonymous is None. Restrict the access, for example with a firewall or an internal load balancer.
                      type: boolean
                    loadBalancerSourceRanges:
                      description: 'Address ranges of the clients that the load balancers admit, such as 192.0.2.0/24 (default: all). They do not restrict pods, nor the node ports behind the load balancers, and some cloud providers ignore them.'
                      items:
                        maxLength: 49
                        type: string
                      maxItems: 64
                      minItems: 1
                      type: array
                      x-kubernetes-validations:
                      - message: each range must be an address with a prefix length, such as 192.0.2.0/24
                        rule: self.all(range, isCIDR(range))
                    login:
                      description: 'How clients log in: Password, which includes tokens (security.protocol=SASL_SSL; the default), or Certificate (security.protocol=SSL).'
                      enum:
                      - Password
                      - Certificate
                      type: string
                    name:
                      description: 'Name of the listener: lower-case letters, digits and single hyphens.'
                      maxLength: 15
                      minLength: 1
                      pattern: ^[a-z][a-z0-9]*(-[a-z0-9]+)*$
                      type: string
                      x-kubernetes-validations:
                      - message: this name is reserved
                        rule: '!(self in [''internal'', ''controller'', ''replication'', ''plaintext'', ''brokers'', ''bootstrap'', ''kafka'', ''metrics''])'
                    nodePort:
                      description: 'Port on the nodes for broker 0; each further broker has the next port (default: assigned by Kubernetes).'
                      format: int32
                      maximum: 65535
                      minimum: 1
                      type: integer
                    perBrokerAnnotationsTemplate:
                      additionalProperties:
                        type: string
                      description: Further annotations of each broker's Service. `{broker}` in a value is replaced by the broker's id.
                      maxProperties: 64
                      type: object
                      x-kubernetes-validations:
                      - message: the names of annotations must have the form example.com/name
                        rule: self.all(name, name.matches('^([a-zA-Z0-9]([-.a-zA-Z0-9]*[a-zA-Z0-9])?/)?[a-zA-Z0-9]([-._a-zA-Z0-9]{0,61}[a-zA-Z0-9])?$'))
                    port:
                      description: Port of the listener in the brokers' pods.
                      format: int32
                      maximum: 65535
                      minimum: 1024
                      type: integer
                      x-kubernetes-validations:
                      - message: ports 9091, 9092, 9093 and 9644 are already in use
                        rule: '!(self in [9091, 9092, 9093, 9644])'
                    type:
                      description: 'Type of the Services: NodePort, LoadBalancer, ClusterIP or TLSRoute. Each broker has its own Service, NAME-LISTENER-ID, because Kafka clients connect to each broker. ClusterIP is for a proxy that forwards connections to these Services. TLSRoute adds a route of the Gateway API to each such Service.'
                      enum:
                      - NodePort
                      - LoadBalancer
                      - ClusterIP
                      - TLSRoute
                      type: string
                  required:
                  - name
                  - port
                  - type
                  type: object
                  x-kubernetes-validations:
                  - message: type NodePort requires advertisedHost, a name or address of the nodes that clients can reach
                    rule: self.type != 'NodePort' || has(self.advertisedHost)
                  - fieldPath: .insecure
                    message: login, certificateSecret and type TLSRoute need TLS; remove insecure
                    rule: '!has(self.insecure) || !self.insecure || (!has(self.login) && !has(self.certificateSecret) && self.type != ''TLSRoute'')'
                  - fieldPath: .gateway
                    message: type TLSRoute and gateway require each other
                    rule: has(self.gateway) == (self.type == 'TLSRoute')
                  - fieldPath: .advertisedHost
                    message: type TLSRoute requires an advertisedHost with {broker}, because the Gateway finds the broker by that name
                    rule: self.type != 'TLSRoute' || (has(self.advertisedHost) && self.advertisedHost.contains('{broker}'))
                  - fieldPath: .nodePort
                    message: nodePort requires type NodePort
                    rule: '!has(self.nodePort) || self.type == ''NodePort'''
                  - fieldPath: .advertisedPort
                    message: advertisedPort requires type LoadBalancer or ClusterIP, or type NodePort with nodePort
                    rule: '!has(self.advertisedPort) || self.type != ''NodePort'' || has(self.nodePort)'
                  - fieldPath: .advertisedPort
                    message: with type ClusterIP, advertisedPort requires advertisedHost
                    rule: '!has(self.advertisedPort) || self.type != ''ClusterIP'' || has(self.advertisedHost)'
                  - fieldPath: .loadBalancerSourceRanges
                    message: loadBalancerSourceRanges requires type LoadBalancer
                    rule: '!has(self.loadBalancerSourceRanges) || self.type == ''LoadBalancer'''
                  - fieldPath: .bootstrap.nodePort
                    message: nodePort requires type NodePort
                    rule: '!has(self.bootstrap) || !has(self.bootstrap.nodePort) || self.type == ''NodePort'''
                  - fieldPath: .bootstrap.nodePort
                    message: 'set bootstrap.nodePort to a port below nodePort: the ports from nodePort upwards are for the brokers'
                    rule: '!has(self.bootstrap) || !has(self.nodePort) || (has(self.bootstrap.nodePort) && self.bootstrap.nodePort < self.nodePort)'
                maxItems: 8
                type: array
                x-kubernetes-list-map-keys:
                - name
                x-kubernetes-list-type: map
                x-kubernetes-validations:
                - message: the ports of listeners must be different
                  rule: self.all(one, self.exists_one(other, other.port == one.port))
              metrics:
                description: Settings for the brokers' metrics.
                properties:
                  scrapeAnnotations:
                    description: 'Whether pods have the annotations prometheus.io/scrape, port and path (default: false). The metrics are always on port 9644 at /metrics; for the Prometheus operator, use the chart''s PodMonitor.'
                    type: boolean
                type: object
              migration:
                description: Joins a running cluster of Strimzi and takes it over, instead of creating an empty cluster. It needs security, and pools with ids that Kafka does not use. See the condition Migrated. Cannot be added or removed, but inherited can replace it when it is complete.
                properties:
                  authorization:
                    description: Whether ACLs apply, as in the Kafka. Without it, every client may do everything, and Users cannot have permissions.
                    properties:
                      allowEveryoneIfNoAclFound:
                        description: 'Kafka''s config allow.everyone.if.no.acl.found (default: false).'
                        type: boolean
                      superUsers:
                        description: Users that need no ACLs, such as admin or CN=admin.
                        items:
                          maxLength: 512
                          minLength: 1
                          pattern: ^[^;\n\r]+$
                          type: string
                        maxItems: 64
                        type: array
                    type: object
                  listeners:
                    description: Kafka's listeners, which the brokers also serve. Until the migration is complete, they must equal those of the Kafka. Afterwards, remove those that no client uses any more.
                    items:
                      description: A listener of type internal in Strimzi's Kafka.
                      properties:
                        login:
                          description: 'Password for scram-sha-512, or Certificate for tls, whose principal is User:CN=NAME (default: no login).'
                          enum:
                          - Password
                          - Certificate
                          type: string
                        name:
                          description: Name of the listener.
                          maxLength: 11
                          minLength: 1
                          pattern: ^[a-z0-9]+$
                          type: string
                        networkPolicyPeers:
                          description: 'Peers that may connect, as in NetworkPolicy.spec.ingress.from (default: all).'
                          items:
                            type: object
                            x-kubernetes-preserve-unknown-fields: true
                          maxItems: 64
                          type: array
                        port:
                          description: Port of the bootstrap Service. The port of the brokers' pods is 10000 higher.
                          format: int32
                          maximum: 55535
                          minimum: 9092
                          type: integer
                        tls:
                          description: Whether connections use TLS.
                          type: boolean
                      required:
                      - name
                      - port
                      - tls
                      type: object
                    maxItems: 16
                    type: array
                    x-kubernetes-list-map-keys:
                    - name
                    x-kubernetes-list-type: map
                  step:
                    description: How far the operator goes. Check (the default) changes nothing. Move starts the brokers and moves all partitions to them, within rebalance.bytesPerSecond. Pause stops that. Back returns the partitions to Kafka and stops the brokers. Finish also takes over the bootstrap Service and the metadata quorum, which cannot be undone.
                    enum:
                    - Check
                    - Move
                    - Pause
                    - Back
                    - Finish
                    type: string
                  strimzi:
                    description: Name of Strimzi's Kafka resource in the same namespace. Cannot change.
                    maxLength: 47
                    minLength: 1
                    pattern: ^[a-z]([-a-z0-9]*[a-z0-9])?$
                    type: string
                required:
                - strimzi
                type: object
                x-kubernetes-validations:
                - fieldPath: .strimzi
                  message: the Kafka cannot change
                  rule: self.strimzi == oldSelf.strimzi
              networkPolicy:
                description: NetworkPolicy of the brokers.
                properties:
                  clients:
                    description: 'Peers that may connect to port 9092, to the metrics, to the HTTP API and to listeners of type ClusterIP, as in NetworkPolicy.spec.ingress.from (default: all pods of the cluster''s namespace and of allowedNamespaces). The brokers and the operator can always connect. The ports of other listeners are open to all, and ports 9093 and 9193 to all pods. The metrics are also open to the namespaces in the chart''s value metrics.scrapeNamespaces.'
                    items:
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                    maxItems: 64
                    type: array
                  enabled:
                    description: 'Whether to create a NetworkPolicy that allows only connections to the brokers'' ports (default: true). Only the brokers of the cluster can then connect to port 9091, where they copy records and change metadata; without security, that needs no certificate. Some networks ignore NetworkPolicies: there, every pod can connect.'
                    type: boolean
                type: object
              objectStorage:
                description: 'An object store for a continuous backup of records, offsets, topics, users and ACLs, and for restores (default: none). See the conditions BackedUp and Restored. A change restarts the brokers. The backup remains when the BrokerCluster is deleted.'
                properties:
                  backup:
                    description: 'Whether the cluster writes a backup (default: true). With false, it only restores, as for a rehearsal.'
                    type: boolean
                  caSecret:
                    description: Name of a Secret whose key ca.crt has the CA of the endpoint. The brokers then trust it instead of the public CAs.
                    maxLength: 253
                    minLength: 1
                    pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*$
                    type: string
                  credentialsSecret:
                    description: Name of a Secret whose keys become environment variables of the brokers, such as AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY. The brokers read it when they start, so restart them after you change it.
                    maxLength: 253
                    minLength: 1
                    pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*$
                    type: string
                  endpoint:
                    description: 'URL of the store''s service, such as https://s3.example.com (default: that of the cloud).'
                    maxLength: 1024
                    minLength: 1
                    pattern: ^https?://[^\s@?]+$
                    type: string
                  intervalSeconds:
                    description: 'Seconds between two restore points (default: 300). A disaster loses up to this time, plus that of the upload.'
                    maximum: 86400
                    minimum: 5
                    type: integer
                  region:
                    description: Region of an S3 bucket.
                    maxLength: 64
                    minLength: 1
                    pattern: ^[a-zA-Z0-9_-]+$
                    type: string
                  restore:
                    description: 'The backup from which a cluster without data is restored. A cluster with data ignores it, so `restore: {from: latest}` can stay in the manifest from the first day. See the condition Restored.'
                    properties:
                      credentialsSecret:
                        description: 'Name of a Secret with the keys for that backup, such as AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY (default: the cluster''s own credentials). The brokers do not start without it, so remove this field before you delete the Secret.'
                        maxLength: 253
                        minLength: 1
                        pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*$
                        type: string
                      endpoint:
                        description: 'URL of the service that has that backup (default: objectStorage.endpoint).'
                        maxLength: 1024
                        minLength: 1
                        pattern: ^https?://[^\s@?]+$
                        type: string
                      from:
                        description: Id of the cluster that wrote the backup, or latest for the most recent cluster at the location. With latest, the cluster starts empty only if the location has no backup.
                        maxLength: 128
                        minLength: 1
                        pattern: ^[a-zA-Z0-9_-]+$
                        type: string
                      region:
                        description: 'Region of that backup''s S3 bucket (default: objectStorage.region).'
                        maxLength: 64
                        minLength: 1
                        pattern: ^[a-zA-Z0-9_-]+$
                        type: string
                      time:
                        description: 'Restores the last restore point up to this time, such as 2027-01-05T09:00:00Z (default: the newest point).'
                        format: date-time
                        maxLength: 64
                        type: string
                      url:
                        description: 'Location of that backup (default: objectStorage.url). The restore only reads there.'
                        maxLength: 1024
                        minLength: 1
                        pattern: ^((s3|gs|az)://[^/\s@?]|file:///)[^\s@?]*$
                        type: string
                    required:
                    - from
                    type: object
                  restoreWindowDays:
                    description: 'Days for which restore points are kept, with the records and topics that were deleted after them (default: 7).'
                    maximum: 3650
                    minimum: 1
                    type: integer
                  serviceAccountAnnotations:
                    additionalProperties:
                      type: string
                    description: Annotations of the brokers' ServiceAccount, NAME-broker, for a workload identity instead of keys, such as eks.amazonaws.com/role-arn.
                    maxProperties: 64
                    type: object
                    x-kubernetes-validations:
                    - message: the names of annotations must have the form example.com/name
                      rule: self.all(name, name.matches('^([a-zA-Z0-9]([-.a-zA-Z0-9]*[a-zA-Z0-9])?/)?[a-zA-Z0-9]([-._a-zA-Z0-9]{0,61}[a-zA-Z0-9])?$'))
                  url:
                    description: 'Location of the backups: s3://BUCKET/PATH, gs://BUCKET/PATH, az://CONTAINER/PATH, or file:///PATH on a volume that all brokers mount (see podTemplate). Give each BrokerCluster its own path. The backup contains all records and the hashes of passwords, so keep the bucket private.'
                    maxLength: 1024
                    minLength: 1
                    pattern: ^((s3|gs|az)://[^/\s@?]|file:///)[^\s@?]*$
                    type: string
                required:
                - url
                type: object
                x-kubernetes-validations:
                - fieldPath: .backup
                  message: 'with backup: false and without restore, the store is not used; remove objectStorage'
                  rule: '!has(self.backup) || self.backup || has(self.restore)'
                - fieldPath: .caSecret
                  message: caSecret requires an endpoint that starts with https://
                  rule: '!has(self.caSecret) || (has(self.endpoint) && self.endpoint.startsWith(''https://'')) || (has(self.restore) && has(self.restore.endpoint) && self.restore.endpoint.startsWith(''https://''))'
              podTemplate:
                description: Changes to the pods of brokers.
                properties:
                  affinity:
                    description: 'Affinity, as in Pod.spec.affinity (default: brokers of a cluster prefer different nodes).'
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                  annotations:
                    additionalProperties:
                      type: string
                    description: Additional annotations.
                    maxProperties: 64
                    type: object
                  env:
                    description: Environment variables, such as MILLRACE_LOG_LEVEL. Set broker configs in spec.config.
                    items:
                      description: An environment variable.
                      properties:
                        name:
                          description: Name of the variable.
                          maxLength: 256
                          minLength: 1
                          type: string
                          x-kubernetes-validations:
                          - message: set broker configs in spec.config
                            rule: '!self.startsWith(''KAFKA_'') && !(self in [''CLUSTER_ID''])'
                          - message: the operator sets POD_INDEX itself
                            rule: self != 'POD_INDEX'
                        value:
                          description: Value of the variable.
                          maxLength: 32768
                          type: string
                        valueFrom:
                          description: Source of the value, which is read when the broker starts. A changed Secret restarts no broker.
                          properties:
                            configMapKeyRef:
                              description: A key of a ConfigMap in the cluster's namespace.
                              properties:
                                key:
                                  description: The key.
                                  maxLength: 253
                                  minLength: 1
                                  pattern: ^[-._a-zA-Z0-9]+$
                                  type: string
                                name:
                                  description: Name of the Secret or ConfigMap.
                                  maxLength: 253
                                  minLength: 1
                                  pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*$
                                  type: string
                                optional:
                                  description: 'Whether the container starts although the key is missing (default: false).'
                                  type: boolean
                              required:
                              - key
                              - name
                              type: object
                            fieldRef:
                              description: A field of the pod.
                              properties:
                                fieldPath:
                                  description: Path of the field, such as metadata.name, spec.nodeName or status.podIP.
                                  pattern: ^(metadata\.(name|namespace|uid|(labels|annotations)\['[^']+'\])|spec\.(nodeName|serviceAccountName)|status\.(host|pod)IPs?)$
                                  type: string
                              required:
                              - fieldPath
                              type: object
                            secretKeyRef:
                              description: A key of a Secret in the cluster's namespace.
                              properties:
                                key:
                                  description: The key.
                                  maxLength: 253
                                  minLength: 1
                                  pattern: ^[-._a-zA-Z0-9]+$
                                  type: string
                                name:
                                  description: Name of the Secret or ConfigMap.
                                  maxLength: 253
                                  minLength: 1
                                  pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*$
                                  type: string
                                optional:
                                  description: 'Whether the container starts although the key is missing (default: false).'
                                  type: boolean
                              required:
                              - key
                              - name
                              type: object
                          type: object
                          x-kubernetes-validations:
                          - message: exactly one of secretKeyRef, configMapKeyRef and fieldRef is required
                            rule: '[has(self.secretKeyRef), has(self.configMapKeyRef), has(self.fieldRef)].exists_one(given, given)'
                      required:
                      - name
                      type: object
                      x-kubernetes-validations:
                      - fieldPath: .valueFrom
                        message: set value or valueFrom, not both
                        rule: '!has(self.value) || !has(self.valueFrom)'
                    maxItems: 64
                    type: array
                    x-kubernetes-list-map-keys:
                    - name
                    x-kubernetes-list-type: map
                  imagePullPolicy:
                    description: 'Image pull policy: Always, IfNotPresent or Never.'
                    pattern: ^(Always|IfNotPresent|Never)$
                    type: string
                  imagePullSecrets:
                    description: Secrets to pull the image with, as in Pod.spec.imagePullSecrets.
                    items:
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                    maxItems: 64
                    type: array
                  initContainers:
                    description: Containers that run one after the other before the broker starts, never as root or with privileges.
                    items:
                      description: A container, as in Pod.spec.containers.
                      properties:
                        args:
                          description: 'Arguments (default: the image''s command).'
                          items:
                            type: string
                          maxItems: 256
                          type: array
                        command:
                          description: 'Program and its first arguments (default: the image''s entrypoint).'
                          items:
                            type: string
                          maxItems: 256
                          type: array
                        env:
                          description: Environment variables.
                          items:
                            description: An environment variable of an additional container.
                            properties:
                              name:
                                description: Name of the variable.
                                maxLength: 256
                                minLength: 1
                                pattern: ^[ -<>-~]+$
                                type: string
                              value:
                                description: Value of the variable.
                                maxLength: 32768
                                type: string
                              valueFrom:
                                description: Source of the value, which is read when the container starts.
                                properties:
                                  configMapKeyRef:
                                    description: A key of a ConfigMap in the cluster's namespace.
                                    properties:
                                      key:
                                        description: The key.
                                        maxLength: 253
                                        minLength: 1
                                        pattern: ^[-._a-zA-Z0-9]+$
                                        type: string
                                      name:
                                        description: Name of the Secret or ConfigMap.
                                        maxLength: 253
                                        minLength: 1
                                        pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*$
                                        type: string
                                      optional:
                                        description: 'Whether the container starts although the key is missing (default: false).'
                                        type: boolean
                                    required:
                                    - key
                                    - name
                                    type: object
                                  fieldRef:
                                    description: A field of the pod.
                                    properties:
                                      fieldPath:
                                        description: Path of the field, such as metadata.name, spec.nodeName or status.podIP.
                                        pattern: ^(metadata\.(name|namespace|uid|(labels|annotations)\['[^']+'\])|spec\.(nodeName|serviceAccountName)|status\.(host|pod)IPs?)$
                                        type: string
                                    required:
                                    - fieldPath
                                    type: object
                                  secretKeyRef:
                                    description: A key of a Secret in the cluster's namespace.
                                    properties:
                                      key:
                                        description: The key.
                                        maxLength: 253
                                        minLength: 1
                                        pattern: ^[-._a-zA-Z0-9]+$
                                        type: string
                                      name:
                                        description: Name of the Secret or ConfigMap.
                                        maxLength: 253
                                        minLength: 1
                                        pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*$
                                        type: string
                                      optional:
                                        description: 'Whether the container starts although the key is missing (default: false).'
                                        type: boolean
                                    required:
                                    - key
                                    - name
                                    type: object
                                type: object
                                x-kubernetes-validations:
                                - message: exactly one of secretKeyRef, configMapKeyRef and fieldRef is required
                                  rule: '[has(self.secretKeyRef), has(self.configMapKeyRef), has(self.fieldRef)].exists_one(given, given)'
                            required:
                            - name
                            type: object
                            x-kubernetes-validations:
                            - fieldPath: .valueFrom
                              message: set value or valueFrom, not both
                              rule: '!has(self.value) || !has(self.valueFrom)'
                          maxItems: 64
                          type: array
                          x-kubernetes-list-map-keys:
                          - name
                          x-kubernetes-list-type: map
                        envFrom:
                          description: Secrets and ConfigMaps whose keys all become environment variables.
                          items:
                            description: A Secret or ConfigMap whose keys become environment variables.
                            properties:
                              configMapRef:
                                description: A ConfigMap in the cluster's namespace.
                                properties:
                                  name:
                                    description: Name of the Secret or ConfigMap.
                                    maxLength: 253
                                    minLength: 1
                                    pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*$
                                    type: string
                                  optional:
                                    description: 'Whether the container starts although the object is missing (default: false).'
                                    type: boolean
                                required:
                                - name
                                type: object
                              prefix:
                                description: Prefix for the names of the variables.
                                pattern: ^[ -<>-~]+$
                                type: string
                              secretRef:
                                description: A Secret in the cluster's namespace.
                                properties:
                                  name:
                                    description: Name of the Secret or ConfigMap.
                                    maxLength: 253
                                    minLength: 1
                                    pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*$
                                    type: string
                                  optional:
                                    description: 'Whether the container starts although the object is missing (default: false).'
                                    type: boolean
                                required:
                                - name
                                type: object
                            type: object
                            x-kubernetes-validations:
                            - message: exactly one of secretRef and configMapRef is required
                              rule: has(self.secretRef) != has(self.configMapRef)
                          maxItems: 16
                          type: array
                        image:
                          description: Image of the container.
                          maxLength: 512
                          minLength: 1
                          type: string
                        imagePullPolicy:
                          description: 'Image pull policy: Always, IfNotPresent or Never.'
                          pattern: ^(Always|IfNotPresent|Never)$
                          type: string
                        livenessProbe:
                          description: Check whose failure restarts the container.
                          properties:
                            exec:
                              description: Runs a command in the container.
                              properties:
                                command:
                                  description: Program and arguments. The exit code 0 is a success.
                                  items:
                                    type: string
                                  maxItems: 256
                                  minItems: 1
                                  type: array
                              required:
                              - command
                              type: object
                            failureThreshold:
                              description: 'Number of failed checks in a row after which the probe fails (default: 3).'
                              format: int32
                              maximum: 86400
                              minimum: 1
                              type: integer
                            httpGet:
                              description: Sends an HTTP request to the pod.
                              properties:
                                path:
                                  description: 'Path of the request (default: /).'
                                  type: string
                                port:
                                  description: Number or name of the port.
                                  maxLength: 15
                                  maximum: 65535
                                  minimum: 1
                                  pattern: ^[a-z][a-z0-9]*(-[a-z0-9]+)*$
                                  x-kubernetes-int-or-string: true
                                scheme:
                                  description: 'Scheme: HTTP or HTTPS (default: HTTP).'
                                  pattern: ^HTTPS?$
                                  type: string
                              required:
                              - port
                              type: object
                            initialDelaySeconds:
                              description: 'Seconds before the first check (default: 0).'
                              format: int32
                              maximum: 86400
                              minimum: 0
                              type: integer
                            periodSeconds:
                              description: 'Seconds between checks (default: 10).'
                              format: int32
                              maximum: 86400
                              minimum: 1
                              type: integer
                            tcpSocket:
                              description: Connects to the pod.
                              properties:
                                port:
                                  description: Number or name of the port.
                                  maxLength: 15
                                  maximum: 65535
                                  minimum: 1
                                  pattern: ^[a-z][a-z0-9]*(-[a-z0-9]+)*$
                                  x-kubernetes-int-or-string: true
                              required:
                              - port
                              type: object
                            timeoutSeconds:
                              description: 'Seconds that a check may take (default: 1).'
                              format: int32
                              maximum: 86400
                              minimum: 1
                              type: integer
                          type: object
                          x-kubernetes-validations:
                          - message: exactly one of exec, httpGet and tcpSocket is required
                            rule: '[has(self.exec), has(self.httpGet), has(self.tcpSocket)].exists_one(given, given)'
                        name:
                          description: Name of the container; not `broker`.
                          maxLength: 63
                          minLength: 1
                          pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                          type: string
                          x-kubernetes-validations:
                          - message: the operator's own container has the name broker
                            rule: self != 'broker'
                        ports:
                          description: Ports on which the container listens. The NetworkPolicy admits the same clients as to port 9092.
                          items:
                            description: A port of an additional container.
                            properties:
                              containerPort:
                                description: Number of the port in the pod.
                                format: int32
                                maximum: 65535
                                minimum: 1
                                type: integer
                                x-kubernetes-validations:
                                - message: ports 9091, 9092, 9093 and 9644 are already in use
                                  rule: '!(self in [9091, 9092, 9093, 9644])'
                              name:
                                description: Name of the port; not kafka, brokers or metrics.
                                maxLength: 15
                                minLength: 1
                                pattern: ^[a-z][a-z0-9]*(-[a-z0-9]+)*$
                                type: string
                                x-kubernetes-validations:
                                - message: the broker's own ports have the names kafka, brokers and metrics
                                  rule: '!(self in [''kafka'', ''brokers'', ''metrics''])'
                              protocol:
                                description: 'Protocol: TCP, UDP or SCTP (default: TCP).'
                                pattern: ^(TCP|UDP|SCTP)$
                                type: string
                            required:
                            - containerPort
                            type: object
                          maxItems: 16
                          type: array
                          x-kubernetes-list-map-keys:
                          - containerPort
                          x-kubernetes-list-type: map
                        readinessProbe:
                          description: Check whose failure makes the whole pod, and so the broker, not ready.
                          properties:
                            exec:
                              description: Runs a command in the container.
                              properties:
                                command:
                                  description: Program and arguments. The exit code 0 is a success.
                                  items:
                                    type: string
                                  maxItems: 256
                                  minItems: 1
                                  type: array
                              required:
                              - command
                              type: object
                            failureThreshold:
                              description: 'Number of failed checks in a row after which the probe fails (default: 3).'
                              format: int32
                              maximum: 86400
                              minimum: 1
                              type: integer
                            httpGet:
                              description: Sends an HTTP request to the pod.
                              properties:
                                path:
                                  description: 'Path of the request (default: /).'
                                  type: string
                                port:
                                  description: Number or name of the port.
                                  maxLength: 15
                                  maximum: 65535
                                  minimum: 1
                                  pattern: ^[a-z][a-z0-9]*(-[a-z0-9]+)*$
                                  x-kubernetes-int-or-string: true
                                scheme:
                                  description: 'Scheme: HTTP or HTTPS (default: HTTP).'
                                  pattern: ^HTTPS?$
                                  type: string
                              required:
                              - port
                              type: object
                            initialDelaySeconds:
                              description: 'Seconds before the first check (default: 0).'
                              format: int32
                              maximum: 86400
                              minimum: 0
                              type: integer
                            periodSeconds:
                              description: 'Seconds between checks (default: 10).'
                              format: int32
                              maximum: 86400
                              minimum: 1
                              type: integer
                            tcpSocket:
                              description: Connects to the pod.
                              properties:
                                port:
                                  description: Number or name of the port.
                                  maxLength: 15
                                  maximum: 65535
                                  minimum: 1
                                  pattern: ^[a-z][a-z0-9]*(-[a-z0-9]+)*$
                                  x-kubernetes-int-or-string: true
                              required:
                              - port
                              type: object
                            timeoutSeconds:
                              description: 'Seconds that a check may take (default: 1).'
                              format: int32
                              maximum: 86400
                              minimum: 1
                              type: integer
                          type: object
                          x-kubernetes-validations:
                          - message: exactly one of exec, httpGet and tcpSocket is required
                            rule: '[has(self.exec), has(self.httpGet), has(self.tcpSocket)].exists_one(given, given)'
                        resources:
                          description: Resource requests and limits.
                          properties:
                            limits:
                              additionalProperties:
                                minimum: 0
                                pattern: ^([0-9]+(\.[0-9]*)?|\.[0-9]+)([KMGTPE]i|[numkMGTPE]|[eE][-+]?[0-9]+)?$
                                x-kubernetes-int-or-string: true
                              description: Maximum resources.
                              maxProperties: 32
                              type: object
                            requests:
                              additionalProperties:
                                minimum: 0
                                pattern: ^([0-9]+(\.[0-9]*)?|\.[0-9]+)([KMGTPE]i|[numkMGTPE]|[eE][-+]?[0-9]+)?$
                                x-kubernetes-int-or-string: true
                              description: 'Requested resources (default: the limits).'
                              maxProperties: 32
                              type: object
                          type: object
                        restartPolicy:
                          description: With Always, an init container keeps running until the broker has stopped. Only for initContainers.
                          pattern: ^Always$
                          type: string
                        securityContext:
                          description: User and file system of the container. The operator forbids root and privilege escalation, and drops all capabilities.
                          properties:
                            readOnlyRootFilesystem:
                              description: 'Whether the container can write only to volumes (default: true).'
                              type: boolean
                            runAsGroup:
                              description: 'Group id (default: that of the pod).'
                              format: int32
                              maximum: 2147483647
                              minimum: 0
                              type: integer
                            runAsUser:
                              description: 'User id; not 0 (default: that of the pod).'
                              format: int32
                              maximum: 2147483647
                              minimum: 1
                              type: integer
                          type: object
                        startupProbe:
                          description: Check that must succeed once before the other probes begin.
                          properties:
                            exec:
                              description: Runs a command in the container.
                              properties:
                                command:
                                  description: Program and arguments. The exit code 0 is a success.
                                  items:
                                    type: string
                                  maxItems: 256
                                  minItems: 1
                                  type: array
                              required:
                              - command
                              type: object
                            failureThreshold:
                              description: 'Number of failed checks in a row after which the probe fails (default: 3).'
                              format: int32
                              maximum: 86400
                              minimum: 1
                              type: integer
                            httpGet:
                              description: Sends an HTTP request to the pod.
                              properties:
                                path:
                                  description: 'Path of the request (default: /).'
                                  type: string
                                port:
                                  description: Number or name of the port.
                                  maxLength: 15
                                  maximum: 65535
                                  minimum: 1
                                  pattern: ^[a-z][a-z0-9]*(-[a-z0-9]+)*$
                                  x-kubernetes-int-or-string: true
                                scheme:
                                  description: 'Scheme: HTTP or HTTPS (default: HTTP).'
                                  pattern: ^HTTPS?$
                                  type: string
                              required:
                              - port
                              type: object
                            initialDelaySeconds:
                              description: 'Seconds before the first check (default: 0).'
                              format: int32
                              maximum: 86400
                              minimum: 0
                              type: integer
                            periodSeconds:
                              description: 'Seconds between checks (default: 10).'
                              format: int32
                              maximum: 86400
                              minimum: 1
                              type: integer
                            tcpSocket:
                              description: Connects to the pod.
                              properties:
                                port:
                                  description: Number or name of the port.
                                  maxLength: 15
                                  maximum: 65535
                                  minimum: 1
                                  pattern: ^[a-z][a-z0-9]*(-[a-z0-9]+)*$
                                  x-kubernetes-int-or-string: true
                              required:
                              - port
                              type: object
                            timeoutSeconds:
                              description: 'Seconds that a check may take (default: 1).'
                              format: int32
                              maximum: 86400
                              minimum: 1
                              type: integer
                          type: object
                          x-kubernetes-validations:
                          - message: exactly one of exec, httpGet and tcpSocket is required
                            rule: '[has(self.exec), has(self.httpGet), has(self.tcpSocket)].exists_one(given, given)'
                        volumeMounts:
                          description: Mounts of podTemplate.volumes, or of the broker's volumes `data` and `config`.
                          items:
                            description: A mount, as in Pod.spec.containers.volumeMounts.
                            properties:
                              mountPath:
                                description: Absolute path in the container, without `.`, `..` and a slash at the end.
                                maxLength: 256
                                pattern: ^(/\.?[^/.][^/]*)+$
                                type: string
                              name:
                                description: Name of the volume.
                                maxLength: 63
                                minLength: 1
                                type: string
                              readOnly:
                                description: 'Whether the mount is read-only (default: false).'
                                type: boolean
                              subPath:
                                description: 'Path in the volume (default: the whole volume).'
                                maxLength: 256
                                pattern: ^\.?[^/.][^/]*(/\.?[^/.][^/]*)*$
                                type: string
                            required:
                            - mountPath
                            - name
                            type: object
                          maxItems: 16
                          type: array
                          x-kubernetes-list-map-keys:
                          - mountPath
                          x-kubernetes-list-type: map
                        workingDir:
                          description: 'Working directory (default: that of the image).'
                          type: string
                      required:
                      - image
                      - name
                      type: object
                    maxItems: 8
                    type: array
                    x-kubernetes-list-map-keys:
                    - name
                    x-kubernetes-list-type: map
                    x-kubernetes-validations:
                    - message: 'the probes of an init container require restartPolicy: Always'
                      rule: self.all(one, has(one.restartPolicy) || !(has(one.startupProbe) || has(one.livenessProbe) || has(one.readinessProbe)))
                  labels:
                    additionalProperties:
                      type: string
                    description: Additional labels.
                    maxProperties: 64
                    type: object
                  nodeSelector:
                    additionalProperties:
                      type: string
                    description: Labels that nodes must have.
                    maxProperties: 64
                    type: object
                  priorityClassName:
                    description: Name of the PriorityClass.
                    maxLength: 253
                    type: string
                  securityContext:
                    description: 'Security context of the broker pods, as in Pod.spec.securityContext (default: user, group and fsGroup 1000). If it is empty, Kubernetes assigns the ids, for example on OpenShift. Brokers never run as root, and use the seccomp profile RuntimeDefault unless another one is set.'
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                  sidecars:
                    description: 'Containers that run beside the broker, never as root or with privileges. While one of them is not ready, the broker''s pod is not ready. They are stopped at the same time as the broker; for one that has to run longer, use initContainers with restartPolicy: Always.'
                    items:
                      description: A container, as in Pod.spec.containers.
                      properties:
                        args:
                          description: 'Arguments (default: the image''s command).'
                          items:
                            type: string
                          maxItems: 256
                          type: array
                        command:
                          description: 'Program and its first arguments (default: the image''s entrypoint).'
                          items:
                            type: string
                          maxItems: 256
                          type: array
                        env:
                          description: Environment variables.
                          items:
                            description: An environment variable of an additional container.
                            properties:
                              name:
                                description: Name of the variable.
                                maxLength: 256
                                minLength: 1
                                pattern: ^[ -<>-~]+$
                                type: string
                              value:
                                description: Value of the variable.
                                maxLength: 32768
                                type: string
                              valueFrom:
                                description: Source of the value, which is read when the container starts.
                                properties:
                                  configMapKeyRef:
                                    description: A key of a ConfigMap in the cluster's namespace.
                                    properties:
                                      key:
                                        description: The key.
                                        maxLength: 253
                                        minLength: 1
                                        pattern: ^[-._a-zA-Z0-9]+$
                                        type: string
                                      name:
                                        description: Name of the Secret or ConfigMap.
                                        maxLength: 253
                                        minLength: 1
                                        pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*$
                                        type: string
                                      optional:
                                        description: 'Whether the container starts although the key is missing (default: false).'
                                        type: boolean
                                    required:
                                    - key
                                    - name
                                    type: object
                                  fieldRef:
                                    description: A field of the pod.
                                    properties:
                                      fieldPath:
                                        description: Path of the field, such as metadata.name, spec.nodeName or status.podIP.
                                        pattern: ^(metadata\.(name|namespace|uid|(labels|annotations)\['[^']+'\])|spec\.(nodeName|serviceAccountName)|status\.(host|pod)IPs?)$
                                        type: string
                                    required:
                                    - fieldPath
                                    type: object
                                  secretKeyRef:
                                    description: A key of a Secret in the cluster's namespace.
                                    properties:
                                      key:
                                        description: The key.
                                        maxLength: 253
                                        minLength: 1
                                        pattern: ^[-._a-zA-Z0-9]+$
                                        type: string
                                      name:
                                        description: Name of the Secret or ConfigMap.
                                        maxLength: 253
                                        minLength: 1
                                        pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*$
                                        type: string
                                      optional:
                                        description: 'Whether the container starts although the key is missing (default: false).'
                                        type: boolean
                                    required:
                                    - key
                                    - name
                                    type: object
                                type: object
                                x-kubernetes-validations:
                                - message: exactly one of secretKeyRef, configMapKeyRef and fieldRef is required
                                  rule: '[has(self.secretKeyRef), has(self.configMapKeyRef), has(self.fieldRef)].exists_one(given, given)'
                            required:
                            - name
                            type: object
                            x-kubernetes-validations:
                            - fieldPath: .valueFrom
                              message: set value or valueFrom, not both
                              rule: '!has(self.value) || !has(self.valueFrom)'
                          maxItems: 64
                          type: array
                          x-kubernetes-list-map-keys:
                          - name
                          x-kubernetes-list-type: map
                        envFrom:
                          description: Secrets and ConfigMaps whose keys all become environment variables.
                          items:
                            description: A Secret or ConfigMap whose keys become environment variables.
                            properties:
                              configMapRef:
                                description: A ConfigMap in the cluster's namespace.
                                properties:
                                  name:
                                    description: Name of the Secret or ConfigMap.
                                    maxLength: 253
                                    minLength: 1
                                    pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*$
                                    type: string
                                  optional:
                                    description: 'Whether the container starts although the object is missing (default: false).'
                                    type: boolean
                                required:
                                - name
                                type: object
                              prefix:
                                description: Prefix for the names of the variables.
                                pattern: ^[ -<>-~]+$
                                type: string
                              secretRef:
                                description: A Secret in the cluster's namespace.
                                properties:
                                  name:
                                    description: Name of the Secret or ConfigMap.
                                    maxLength: 253
                                    minLength: 1
                                    pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*$
                                    type: string
                                  optional:
                                    description: 'Whether the container starts although the object is missing (default: false).'
                                    type: boolean
                                required:
                                - name
                                type: object
                            type: object
                            x-kubernetes-validations:
                            - message: exactly one of secretRef and configMapRef is required
                              rule: has(self.secretRef) != has(self.configMapRef)
                          maxItems: 16
                          type: array
                        image:
                          description: Image of the container.
                          maxLength: 512
                          minLength: 1
                          type: string
                        imagePullPolicy:
                          description: 'Image pull policy: Always, IfNotPresent or Never.'
                          pattern: ^(Always|IfNotPresent|Never)$
                          type: string
                        livenessProbe:
                          description: Check whose failure restarts the container.
                          properties:
                            exec:
                              description: Runs a command in the container.
                              properties:
                                command:
                                  description: Program and arguments. The exit code 0 is a success.
                                  items:
                                    type: string
                                  maxItems: 256
                                  minItems: 1
                                  type: array
                              required:
                              - command
                              type: object
                            failureThreshold:
                              description: 'Number of failed checks in a row after which the probe fails (default: 3).'
                              format: int32
                              maximum: 86400
                              minimum: 1
                              type: integer
                            httpGet:
                              description: Sends an HTTP request to the pod.
                              properties:
                                path:
                                  description: 'Path of the request (default: /).'
                                  type: string
                                port:
                                  description: Number or name of the port.
                                  maxLength: 15
                                  maximum: 65535
                                  minimum: 1
                                  pattern: ^[a-z][a-z0-9]*(-[a-z0-9]+)*$
                                  x-kubernetes-int-or-string: true
                                scheme:
                                  description: 'Scheme: HTTP or HTTPS (default: HTTP).'
                                  pattern: ^HTTPS?$
                                  type: string
                              required:
                              - port
                              type: object
                            initialDelaySeconds:
                              description: 'Seconds before the first check (default: 0).'
                              format: int32
                              maximum: 86400
                              minimum: 0
                              type: integer
                            periodSeconds:
                              description: 'Seconds between checks (default: 10).'
                              format: int32
                              maximum: 86400
                              minimum: 1
                              type: integer
                            tcpSocket:
                              description: Connects to the pod.
                              properties:
                                port:
                                  description: Number or name of the port.
                                  maxLength: 15
                                  maximum: 65535
                                  minimum: 1
                                  pattern: ^[a-z][a-z0-9]*(-[a-z0-9]+)*$
                                  x-kubernetes-int-or-string: true
                              required:
                              - port
                              type: object
                            timeoutSeconds:
                              description: 'Seconds that a check may take (default: 1).'
                              format: int32
                              maximum: 86400
                              minimum: 1
                              type: integer
                          type: object
                          x-kubernetes-validations:
                          - message: exactly one of exec, httpGet and tcpSocket is required
                            rule: '[has(self.exec), has(self.httpGet), has(self.tcpSocket)].exists_one(given, given)'
                        name:
                          description: Name of the container; not `broker`.
                          maxLength: 63
                          minLength: 1
                          pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                          type: string
                          x-kubernetes-validations:
                          - message: the operator's own container has the name broker
                            rule: self != 'broker'
                        ports:
                          description: Ports on which the container listens. The NetworkPolicy admits the same clients as to port 9092.
                          items:
                            description: A port of an additional container.
                            properties:
                              containerPort:
                                description: Number of the port in the pod.
                                format: int32
                                maximum: 65535
                                minimum: 1
                                type: integer
                                x-kubernetes-validations:
                                - message: ports 9091, 9092, 9093 and 9644 are already in use
                                  rule: '!(self in [9091, 9092, 9093, 9644])'
                              name:
                                description: Name of the port; not kafka, brokers or metrics.
                                maxLength: 15
                                minLength: 1
                                pattern: ^[a-z][a-z0-9]*(-[a-z0-9]+)*$
                                type: string
                                x-kubernetes-validations:
                                - message: the broker's own ports have the names kafka, brokers and metrics
                                  rule: '!(self in [''kafka'', ''brokers'', ''metrics''])'
                              protocol:
                                description: 'Protocol: TCP, UDP or SCTP (default: TCP).'
                                pattern: ^(TCP|UDP|SCTP)$
                                type: string
                            required:
                            - containerPort
                            type: object
                          maxItems: 16
                          type: array
                          x-kubernetes-list-map-keys:
                          - containerPort
                          x-kubernetes-list-type: map
                        readinessProbe:
                          description: Check whose failure makes the whole pod, and so the broker, not ready.
                          properties:
                            exec:
                              description: Runs a command in the container.
                              properties:
                                command:
                                  description: Program and arguments. The exit code 0 is a success.
                                  items:
                                    type: string
                                  maxItems: 256
                                  minItems: 1
                                  type: array
                              required:
                              - command
                              type: object
                            failureThreshold:
                              description: 'Number of failed checks in a row after which the probe fails (default: 3).'
                              format: int32
                              maximum: 86400
                              minimum: 1
                              type: integer
                            httpGet:
                              description: Sends an HTTP request to the pod.
                              properties:
                                path:
                                  description: 'Path of the request (default: /).'
                                  type: string
                                port:
                                  description: Number or name of the port.
                                  maxLength: 15
                                  maximum: 65535
                                  minimum: 1
                                  pattern: ^[a-z][a-z0-9]*(-[a-z0-9]+)*$
                                  x-kubernetes-int-or-string: true
                                scheme:
                                  description: 'Scheme: HTTP or HTTPS (default: HTTP).'
                                  pattern: ^HTTPS?$
                                  type: string
                              required:
                              - port
                              type: object
                            initialDelaySeconds:
                              description: 'Seconds before the first check (default: 0).'
                              format: int32
                              maximum: 86400
                              minimum: 0
                              type: integer
                            periodSeconds:
                              description: 'Seconds between checks (default: 10).'
                              format: int32
                              maximum: 86400
                              minimum: 1
                              type: integer
                            tcpSocket:
                              description: Connects to the pod.
                              properties:
                                port:
                                  description: Number or name of the port.
                                  maxLength: 15
                                  maximum: 65535
                                  minimum: 1
                                  pattern: ^[a-z][a-z0-9]*(-[a-z0-9]+)*$
                                  x-kubernetes-int-or-string: true
                              required:
                              - port
                              type: object
                            timeoutSeconds:
                              description: 'Seconds that a check may take (default: 1).'
                              format: int32
                              maximum: 86400
                              minimum: 1
                              type: integer
                          type: object
                          x-kubernetes-validations:
                          - message: exactly one of exec, httpGet and tcpSocket is required
                            rule: '[has(self.exec), has(self.httpGet), has(self.tcpSocket)].exists_one(given, given)'
                        resources:
                          description: Resource requests and limits.
                          properties:
                            limits:
                              additionalProperties:
                                minimum: 0
                                pattern: ^([0-9]+(\.[0-9]*)?|\.[0-9]+)([KMGTPE]i|[numkMGTPE]|[eE][-+]?[0-9]+)?$
                                x-kubernetes-int-or-string: true
                              description: Maximum resources.
                              maxProperties: 32
                              type: object
                            requests:
                              additionalProperties:
                                minimum: 0
                                pattern: ^([0-9]+(\.[0-9]*)?|\.[0-9]+)([KMGTPE]i|[numkMGTPE]|[eE][-+]?[0-9]+)?$
                                x-kubernetes-int-or-string: true
                              description: 'Requested resources (default: the limits).'
                              maxProperties: 32
                              type: object
                          type: object
                        restartPolicy:
                          description: With Always, an init container keeps running until the broker has stopped. Only for initContainers.
                          pattern: ^Always$
                          type: string
                        securityContext:
                          description: User and file system of the container. The operator forbids root and privilege escalation, and drops all capabilities.
                          properties:
                            readOnlyRootFilesystem:
                              description: 'Whether the container can write only to volumes (default: true).'
                              type: boolean
                            runAsGroup:
                              description: 'Group id (default: that of the pod).'
                              format: int32
                              maximum: 2147483647
                              minimum: 0
                              type: integer
                            runAsUser:
                              description: 'User id; not 0 (default: that of the pod).'
                              format: int32
                              maximum: 2147483647
                              minimum: 1
                              type: integer
                          type: object
                        startupProbe:
                          description: Check that must succeed once before the other probes begin.
                          properties:
                            exec:
                              description: Runs a command in the container.
                              properties:
                                command:
                                  description: Program and arguments. The exit code 0 is a success.
                                  items:
                                    type: string
                                  maxItems: 256
                                  minItems: 1
                                  type: array
                              required:
                              - command
                              type: object
                            failureThreshold:
                              description: 'Number of failed checks in a row after which the probe fails (default: 3).'
                              format: int32
                              maximum: 86400
                              minimum: 1
                              type: integer
                            httpGet:
                              description: Sends an HTTP request to the pod.
                              properties:
                                path:
                                  description: 'Path of the request (default: /).'
                                  type: string
                                port:
                                  description: Number or name of the port.
                                  maxLength: 15
                                  maximum: 65535
                                  minimum: 1
                                  pattern: ^[a-z][a-z0-9]*(-[a-z0-9]+)*$
                                  x-kubernetes-int-or-string: true
                                scheme:
                                  description: 'Scheme: HTTP or HTTPS (default: HTTP).'
                                  pattern: ^HTTPS?$
                                  type: string
                              required:
                              - port
                              type: object
                            initialDelaySeconds:
                              description: 'Seconds before the first check (default: 0).'
                              format: int32
                              maximum: 86400
                              minimum: 0
                              type: integer
                            periodSeconds:
                              description: 'Seconds between checks (default: 10).'
                              format: int32
                              maximum: 86400
                              minimum: 1
                              type: integer
                            tcpSocket:
                              description: Connects to the pod.
                              properties:
                                port:
                                  description: Number or name of the port.
                                  maxLength: 15
                                  maximum: 65535
                                  minimum: 1
                                  pattern: ^[a-z][a-z0-9]*(-[a-z0-9]+)*$
                                  x-kubernetes-int-or-string: true
                              required:
                              - port
                              type: object
                            timeoutSeconds:
                              description: 'Seconds that a check may take (default: 1).'
                              format: int32
                              maximum: 86400
                              minimum: 1
                              type: integer
                          type: object
                          x-kubernetes-validations:
                          - message: exactly one of exec, httpGet and tcpSocket is required
                            rule: '[has(self.exec), has(self.httpGet), has(self.tcpSocket)].exists_one(given, given)'
                        volumeMounts:
                          description: Mounts of podTemplate.volumes, or of the broker's volumes `data` and `config`.
                          items:
                            description: A mount, as in Pod.spec.containers.volumeMounts.
                            properties:
                              mountPath:
                                description: Absolute path in the container, without `.`, `..` and a slash at the end.
                                maxLength: 256
                                pattern: ^(/\.?[^/.][^/]*)+$
                                type: string
                              name:
                                description: Name of the volume.
                                maxLength: 63
                                minLength: 1
                                type: string
                              readOnly:
                                description: 'Whether the mount is read-only (default: false).'
                                type: boolean
                              subPath:
                                description: 'Path in the volume (default: the whole volume).'
                                maxLength: 256
                                pattern: ^\.?[^/.][^/]*(/\.?[^/.][^/]*)*$
                                type: string
                            required:
                            - mountPath
                            - name
                            type: object
                          maxItems: 16
                          type: array
                          x-kubernetes-list-map-keys:
                          - mountPath
                          x-kubernetes-list-type: map
                        workingDir:
                          description: 'Working directory (default: that of the image).'
                          type: string
                      required:
                      - image
                      - name
                      type: object
                    maxItems: 8
                    type: array
                    x-kubernetes-list-map-keys:
                    - name
                    x-kubernetes-list-type: map
                    x-kubernetes-validations:
                    - message: restartPolicy is only for initContainers
                      rule: self.all(one, !has(one.restartPolicy))
                  terminationGracePeriodSeconds:
                    description: 'Seconds that a broker may take to stop (default: 60).'
                    format: int64
                    maximum: 3600
                    minimum: 1
                    type: integer
                  tolerations:
                    description: Tolerations, as in Pod.spec.tolerations.
                    items:
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                    maxItems: 64
                    type: array
                  topologySpreadConstraints:
                    description: Topology spread constraints, as in Pod.spec.topologySpreadConstraints.
                    items:
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                    maxItems: 64
                    type: array
                  volumeMounts:
                    description: Mounts of podTemplate.volumes in the broker's container, outside /var/lib/millrace and /etc/millrace.
                    items:
                      description: A mount, as in Pod.spec.containers.volumeMounts.
                      properties:
                        mountPath:
                          description: Absolute path in the container, without `.`, `..` and a slash at the end.
                          maxLength: 256
                          pattern: ^(/\.?[^/.][^/]*)+$
                          type: string
                        name:
                          description: Name of the volume.
                          maxLength: 63
                          minLength: 1
                          type: string
                        readOnly:
                          description: 'Whether the mount is read-only (default: false).'
                          type: boolean
                        subPath:
                          description: 'Path in the volume (default: the whole volume).'
                          maxLength: 256
                          pattern: ^\.?[^/.][^/]*(/\.?[^/.][^/]*)*$
                          type: string
                      required:
                      - mountPath
                      - name
                      type: object
                    maxItems: 16
                    type: array
                    x-kubernetes-list-map-keys:
                    - mountPath
                    x-kubernetes-list-type: map
                    x-kubernetes-validations:
                    - message: mountPath must not overlap the operator's own mounts, /var/lib/millrace and /etc/millrace
                      rule: self.all(mount, !mount.mountPath.matches('^/(var|var/lib|etc|(var/lib|etc)/millrace(/.*)?)$'))
                  volumes:
                    description: Additional volumes. With these and with valueFrom, a user who may edit a BrokerCluster can read all Secrets, ConfigMaps and volume claims of its namespace. Volumes of the node (hostPath) are not allowed.
                    items:
                      description: A volume, as in Pod.spec.volumes.
                      properties:
                        configMap:
                          description: A ConfigMap in the cluster's namespace.
                          properties:
                            defaultMode:
                              description: 'Permissions of the files (default: 0644).'
                              format: int32
                              maximum: 511
                              minimum: 0
                              type: integer
                            items:
                              description: 'Keys and their files (default: all keys, by their names).'
                              items:
                                description: The file for a key of a Secret or ConfigMap.
                                properties:
                                  key:
                                    description: The key.
                                    maxLength: 253
                                    minLength: 1
                                    type: string
                                  path:
                                    description: Path of the file in the volume.
                                    maxLength: 256
                                    pattern: ^\.?[^/.][^/]*(/\.?[^/.][^/]*)*$
                                    type: string
                                required:
                                - key
                                - path
                                type: object
                              maxItems: 64
                              type: array
                            name:
                              description: Name of the ConfigMap.
                              maxLength: 253
                              minLength: 1
                              pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*$
                              type: string
                            optional:
                              description: 'Whether the pod starts although the ConfigMap is missing (default: false).'
                              type: boolean
                          required:
                          - name
                          type: object
                        emptyDir:
                          description: A directory that is deleted with the pod.
                          properties:
                            medium:
                              description: 'With Memory, the files are in memory (default: on the node''s disk).'
                              pattern: ^(Memory)?$
                              type: string
                            sizeLimit:
                              description: Maximum size, such as 100Mi.
                              maxLength: 32
                              pattern: ^([0-9]+(\.[0-9]*)?|\.[0-9]+)([KMGTPE]i|[numkMGTPE]|[eE][-+]?[0-9]+)?$
                              type: string
                          type: object
                        name:
                          description: Name of the volume; not `data` or `config`.
                          maxLength: 63
                          minLength: 1
                          pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                          type: string
                          x-kubernetes-validations:
                          - message: the operator's own volumes have the names data and config, and a pool's further disks data1 and so on
                            rule: self != 'config' && !self.matches('^data[0-9]*$')
                        persistentVolumeClaim:
                          description: An existing volume claim. All brokers mount the same one.
                          properties:
                            claimName:
                              description: Name of the PersistentVolumeClaim in the cluster's namespace.
                              maxLength: 253
                              minLength: 1
                              pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*$
                              type: string
                            readOnly:
                              description: 'Whether all mounts are read-only (default: false).'
                              type: boolean
                          required:
                          - claimName
                          type: object
                        secret:
                          description: A Secret in the cluster's namespace.
                          properties:
                            defaultMode:
                              description: 'Permissions of the files (default: 0644).'
                              format: int32
                              maximum: 511
                              minimum: 0
                              type: integer
                            items:
                              description: 'Keys and their files (default: all keys, by their names).'
                              items:
                                description: The file for a key of a Secret or ConfigMap.
                                properties:
                                  key:
                                    description: The key.
                                    maxLength: 253
                                    minLength: 1
                                    type: string
                                  path:
                                    description: Path of the file in the volume.
                                    maxLength: 256
                                    pattern: ^\.?[^/.][^/]*(/\.?[^/.][^/]*)*$
                                    type: string
                                required:
                                - key
                                - path
                                type: object
                              maxItems: 64
                              type: array
                            optional:
                              description: 'Whether the pod starts although the Secret is missing (default: false).'
                              type: boolean
                            secretName:
                              description: Name of the Secret.
                              maxLength: 253
                              minLength: 1
                              pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*$
                              type: string
                          required:
                          - secretName
                          type: object
                      required:
                      - name
                      type: object
                      x-kubernetes-validations:
                      - message: exactly one of secret, configMap, emptyDir and persistentVolumeClaim is required; other volumes, such as hostPath, are not allowed
                        rule: '[has(self.secret), has(self.configMap), has(self.emptyDir), has(self.persistentVolumeClaim)].exists_one(given, given)'
                    maxItems: 32
                    type: array
                    x-kubernetes-list-map-keys:
                    - name
                    x-kubernetes-list-type: map
                type: object
                x-kubernetes-validations:
                - fieldPath: .sidecars
                  message: sidecars and initContainers must have different names
                  rule: '!has(self.sidecars) || !has(self.initContainers) || self.sidecars.all(one, self.initContainers.all(other, other.name != one.name))'
                - fieldPath: .volumeMounts
                  message: volumeMounts can name only podTemplate.volumes
                  rule: '!has(self.volumeMounts) || self.volumeMounts.all(mount, has(self.volumes) && self.volumes.exists(volume, volume.name == mount.name))'
                - fieldPath: .sidecars
                  message: volumeMounts can name only data, config and podTemplate.volumes
                  rule: '!has(self.sidecars) || self.sidecars.all(one, !has(one.volumeMounts) || one.volumeMounts.all(mount, mount.name in [''data'', ''config''] || (has(self.volumes) && self.volumes.exists(volume, volume.name == mount.name))))'
                - fieldPath: .initContainers
                  message: volumeMounts can name only data, config and podTemplate.volumes
                  rule: '!has(self.initContainers) || self.initContainers.all(one, !has(one.volumeMounts) || one.volumeMounts.all(mount, mount.name in [''data'', ''config''] || (has(self.volumes) && self.volumes.exists(volume, volume.name == mount.name))))'
              pools:
                description: Further nodes, each pool with its own roles, size, placement and storage. A pool that is removed from the list runs until its replicas and votes have moved to other nodes.
                items:
                  description: Nodes with their own roles, size, placement and storage.
                  properties:
                    affinity:
                      description: 'Affinity (default: that of spec.podTemplate). The pods of a pool have the label millrace.dev/pool.'
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                    disks:
                      description: 'Number of volumes of each node (default: 1). A broker distributes its partitions over them. Cannot change.'
                      format: int32
                      maximum: 16
                      minimum: 1
                      type: integer
                    firstId:
                      description: Id of the first node, such as 100; the others have the next ids. Leave room for the pools with lower ids, and for spec.replicas, whose ids start at 0. A listener adds the id to its nodePort and advertisedPort. Cannot change.
                      format: int32
                      maximum: 9000
                      minimum: 1
                      type: integer
                    name:
                      description: Name of the pool. Its pods are NAME-pool-POOL-ID.
                      maxLength: 32
                      minLength: 1
                      pattern: ^[a-z][a-z0-9]*(-[a-z0-9]+)*$
                      type: string
                    nodeSelector:
                      additionalProperties:
                        type: string
                      description: 'Labels that Kubernetes nodes must have (default: those of spec.podTemplate).'
                      maxProperties: 64
                      type: object
                    replicas:
                      description: Number of nodes. Before brokers are removed, their replicas move to the other brokers of the cluster.
                      format: int32
                      maximum: 1000
                      minimum: 0
                      type: integer
                    resources:
                      description: 'Resource requests and limits of each node (default: spec.resources).'
                      properties:
                        limits:
                          additionalProperties:
                            x-kubernetes-int-or-string: true
                          description: Maximum resources. A broker that exceeds the memory limit is killed (OOMKilled).
                          maxProperties: 32
                          type: object
                        requests:
                          additionalProperties:
                            x-kubernetes-int-or-string: true
                          description: 'Requested resources (default: cpu: 100m and memory: 128Mi, or the limits).'
                          maxProperties: 32
                          type: object
                      type: object
                    roles:
                      description: 'Broker, Controller or both (default: Broker). Cannot change. If pools have the role Controller, the controllers are their first one, three or five nodes, instead of the first brokers of spec.replicas.'
                      items:
                        enum:
                        - Broker
                        - Controller
                        type: string
                      maxItems: 2
                      minItems: 1
                      type: array
                      x-kubernetes-list-type: set
                    storage:
                      description: 'Size and class of each volume (default: spec.storage).'
                      properties:
                        className:
                          description: 'Name of the StorageClass (default: Kubernetes'' default). Cannot change.'
                          maxLength: 253
                          minLength: 1
                          type: string
                        maxSize:
                          description: 'Size up to which the volumes grow by themselves, such as 100Gi (default: they do not). When one is three quarters full, all volumes of spec.replicas or of the pool grow by half. The StorageClass must allow expansion. Volumes of nodes that are only controllers do not grow by themselves.'
                          maxLength: 32
                          minLength: 1
                          type: string
                        retainOnDelete:
                          description: 'Whether to keep the volumes when the BrokerCluster is deleted or a broker is removed (default: true). A new BrokerCluster with the same name, or a new broker with the same id, uses them. The Secrets with the CAs of spec.security are kept as well.'
                          type: boolean
                        size:
                          description: Size of each broker's volume, such as 10Gi. Can be increased if the StorageClass supports it, and reduced only while an increase has not happened yet.
                          maxLength: 32
                          minLength: 1
                          type: string
                          x-kubernetes-validations:
                          - message: the size must be a quantity such as 10Gi
                            rule: isQuantity(self) && quantity(self).isGreaterThan(quantity('0'))
                        volumeAttributesClassName:
                          description: 'Name of a VolumeAttributesClass, which sets the speed of the volumes. Can change while the brokers run. Needs Kubernetes 1.34 and a storage driver that supports it (default: the operator does not change the volumes'' class).'
                          maxLength: 253
                          minLength: 1
                          type: string
                      required:
                      - size
                      type: object
                      x-kubernetes-validations:
                      - fieldPath: .className
                        message: the StorageClass cannot change; create a new BrokerCluster instead
                        rule: has(oldSelf.className) == has(self.className) && (!has(self.className) || self.className == oldSelf.className)
                      - fieldPath: .maxSize
                        message: maxSize must be a quantity such as 100Gi, and at least size
                        rule: '!has(self.maxSize) || !isQuantity(self.size) || (isQuantity(self.maxSize) && quantity(self.maxSize).compareTo(quantity(self.size)) >= 0)'
                    tolerations:
                      description: 'Tolerations (default: those of spec.podTemplate).'
                      items:
                        type: object
                        x-kubernetes-preserve-unknown-fields: true
                      maxItems: 64
                      type: array
                    topologySpreadConstraints:
                      description: 'Topology spread constraints (default: those of spec.podTemplate).'
                      items:
                        type: object
                        x-kubernetes-preserve-unknown-fields: true
                      maxItems: 64
                      type: array
                  required:
                  - firstId
                  - name
                  - replicas
                  type: object
                  x-kubernetes-validations:
                  - message: firstId, roles and disks cannot change, and storage cannot be added or removed; add a pool with another name and other ids, and remove this one
                    rule: 'self.firstId == oldSelf.firstId && (has(self.roles) ? self.roles : [''Broker'']) == (has(oldSelf.roles) ? oldSelf.roles : [''Broker'']) && (has(self.disks) ? self.disks : 1) == (has(oldSelf.disks) ? oldSelf.disks : 1) && has(self.storage) == has(oldSelf.storage)'
                maxItems: 16
                type: array
                x-kubernetes-list-map-keys:
                - name
                x-kubernetes-list-type: map
              rack:
                description: 'Racks (zones) of the brokers (default for several brokers: topology.kubernetes.io/zone, if the nodes have this label). Brokers prefer different racks; see the condition Spread. Since Kubernetes 1.35, they also get their rack as broker.rack, so that the replicas of a partition are in as many of their racks as possible, and consumers with client.rack read within their rack.'
                properties:
                  topologyKey:
                    description: Label of the nodes with their rack, usually topology.kubernetes.io/zone. Kubernetes copies only this label and topology.kubernetes.io/region to pods, since 1.35. For other labels, broker.rack is empty, and the condition RackKnown is False.
                    maxLength: 317
                    minLength: 1
                    type: string
                required:
                - topologyKey
                type: object
              rebalance:
                description: How existing partitions move to other brokers.
                properties:
                  bytesPerSecond:
                    description: 'Limit for copying new replicas: the bytes per second that each broker sends, and that it receives (default: no limit). Applies when partitions move because brokers are added, removed or balanced, and when replicas are added because a Topic''s replicationFactor changes. Must exceed what producers write to these partitions; otherwise the new replicas never catch up.'
                    format: int64
                    minimum: 1
                    type: integer
                  enabled:
                    description: 'Whether existing partitions move to new brokers, until all brokers have about the same number of replicas, bytes and preferred leaders (default: true). At most 50 partitions move at the same time. If false, new brokers have only partitions of new topics, until the annotation millrace.dev/rebalance gets a new value, such as the time. A new value that starts with stop ends a rebalance.'
                    type: boolean
                type: object
              replicas:
                default: 1
                description: 'Number of brokers outside pools (default: 1). Several brokers need storage. Brokers can be added, and removed down to three: their replicas first move to the others. Brokers that have never joined the cluster can always be removed (see status.joinedReplicas). In a cluster of three or more brokers, new topics have three replicas, and records are acknowledged when two replicas have them (default.replication.factor and min.insync.replicas), unless config has other values. Existing topics keep their number of replicas, unless a Topic without replicationFactor has created them. The first brokers are also the controllers: one, three in a cluster of three or four brokers, and five in a larger one. With a pool that has the role Controller, it can be 0.'
                format: int32
                maximum: 1000
                minimum: 0
                type: integer
              resources:
                description: Resource requests and limits of each broker.
                properties:
                  limits:
                    additionalProperties:
                      x-kubernetes-int-or-string: true
                    description: Maximum resources. A broker that exceeds the memory limit is killed (OOMKilled).
                    maxProperties: 32
                    type: object
                  requests:
                    additionalProperties:
                      x-kubernetes-int-or-string: true
                    description: 'Requested resources (default: cpu: 100m and memory: 128Mi, or the limits).'
                    maxProperties: 32
                    type: object
                type: object
              security:
                description: 'Encryption, logins and permissions; `security: {plaintext: false}` is enough (default: none). Clients then log in over TLS, on port 9093 with a password or token and on port 9193 with a certificate: see the resource User. Adding it to a running cluster restarts the brokers three or four times, and deletes the existing users and ACLs. Cannot be removed afterwards.'
                properties:
                  alternativeNames:
                    description: Further host names and IP addresses in the certificate that clients see, such as an alias of a bootstrap address. They do not apply to listeners with certificateSecret. A change needs no restart.
                    items:
                      maxLength: 253
                      minLength: 1
                      type: string
                    maxItems: 16
                    type: array
                  anonymous:
                    description: 'What clients may do without a login, on port 9092 and on listeners with insecure: true. Topics (the default): everything with topics, groups and transactions, but not change users, ACLs or brokers. None: nothing.'
                    enum:
                    - Topics
                    - None
                    type: string
                  caGracePeriodSeconds:
                    description: 'While a CA is replaced, how long clients have to load the new CA, and then their new certificates (default: 2592000, which is 30 days).'
                    maximum: 7776000
                    minimum: 0
                    type: integer
                  clusterCaSecret:
                    description: 'Name of a Secret with tls.crt and tls.key of the CA for brokers and the operator (default: a generated CA). The operator only reads it. Anyone who can get a certificate from this CA controls the cluster, so use an intermediate CA for this cluster alone. Another CA replaces the current one without a restart.'
                    maxLength: 253
                    minLength: 1
                    pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*$
                    type: string
                  issuerRef:
                    description: 'An issuer of cert-manager for the certificate that clients see (default: the cluster''s own CA). The brokers always use the cluster''s own CA with each other.'
                    properties:
                      group:
                        description: 'API group of the issuer (default: cert-manager.io).'
                        maxLength: 253
                        minLength: 1
                        type: string
                      kind:
                        description: 'Kind of the issuer, such as ClusterIssuer (default: Issuer).'
                        maxLength: 63
                        minLength: 1
                        type: string
                      name:
                        description: Name of the issuer.
                        maxLength: 253
                        minLength: 1
                        type: string
                    required:
                    - name
                    type: object
                  plaintext:
                    description: Whether port 9092 is open, which has neither encryption nor logins. Required in a new cluster, and when security is added; a running cluster without it keeps the port open. A change restarts the brokers.
                    type: boolean
                  serviceAccountTokens:
                    description: 'Whether clients can log in with the token of a ServiceAccount for the audience millrace (default: true). The brokers then get a token of their own, to read the keys of the API server.'
                    type: boolean
                  users:
                    description: Prefixes of names that Users of other namespaces may use. These namespaces must also be in allowedNamespaces.
                    items:
                      description: The names that belong to a namespace.
                      properties:
                        namespace:
                          description: Name of the namespace.
                          maxLength: 63
                          minLength: 1
                          type: string
                        prefixes:
                          description: Prefixes of the topics, groups and transactional ids that its Users may name.
                          items:
                            maxLength: 249
                            minLength: 1
                            type: string
                          maxItems: 64
                          type: array
                      required:
                      - namespace
                      - prefixes
                      type: object
                    maxItems: 256
                    type: array
                    x-kubernetes-list-map-keys:
                    - namespace
                    x-kubernetes-list-type: map
                  usersCaSecret:
                    description: Like clusterCaSecret, for the CA of users. Each certificate of this CA with only a common name logs in as that user.
                    maxLength: 253
                    minLength: 1
                    pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*$
                    type: string
                type: object
                x-kubernetes-validations:
                - fieldPath: .usersCaSecret
                  message: brokers and users need different CAs
                  rule: '!has(self.clusterCaSecret) || !has(self.usersCaSecret) || self.clusterCaSecret != self.usersCaSecret'
                - fieldPath: .plaintext
                  message: 'without plaintext: false, port 9092 would open again; keep that line, or set plaintext: true'
                  rule: has(self.plaintext) || !has(oldSelf.plaintext) || oldSelf.plaintext
                - fieldPath: .anonymous
                  message: 'without anonymous: None, clients without a login could use all topics; keep that line, or set anonymous: Topics'
                  rule: has(self.anonymous) || !has(oldSelf.anonymous) || oldSelf.anonymous == 'Topics'
              storage:
                description: Volumes of the brokers. Required unless the cluster is temporary, and cannot be added later.
                properties:
                  className:
                    description: 'Name of the StorageClass (default: Kubernetes'' default). Cannot change.'
                    maxLength: 253
                    minLength: 1
                    type: string
                  maxSize:
                    description: 'Size up to which the volumes grow by themselves, such as 100Gi (default: they do not). When one is three quarters full, all volumes of spec.replicas or of the pool grow by half. The StorageClass must allow expansion. Volumes of nodes that are only controllers do not grow by themselves.'
                    maxLength: 32
                    minLength: 1
                    type: string
                  retainOnDelete:
                    description: 'Whether to keep the volumes when the BrokerCluster is deleted or a broker is removed (default: true). A new BrokerCluster with the same name, or a new broker with the same id, uses them. The Secrets with the CAs of spec.security are kept as well.'
                    type: boolean
                  size:
                    description: Size of each broker's volume, such as 10Gi. Can be increased if the StorageClass supports it, and reduced only while an increase has not happened yet.
                    maxLength: 32
                    minLength: 1
                    type: string
                    x-kubernetes-validations:
                    - message: the size must be a quantity such as 10Gi
                      rule: isQuantity(self) && quantity(self).isGreaterThan(quantity('0'))
                  volumeAttributesClassName:
                    description: 'Name of a VolumeAttributesClass, which sets the speed of the volumes. Can change while the brokers run. Needs Kubernetes 1.34 and a storage driver that supports it (default: the operator does not change the volumes'' class).'
                    maxLength: 253
                    minLength: 1
                    type: string
                required:
                - size
                type: object
                x-kubernetes-validations:
                - fieldPath: .className
                  message: the StorageClass cannot change; create a new BrokerCluster instead
                  rule: has(oldSelf.className) == has(self.className) && (!has(self.className) || self.className == oldSelf.className)
                - fieldPath: .maxSize
                  message: maxSize must be a quantity such as 100Gi, and at least size
                  rule: '!has(self.maxSize) || !isQuantity(self.size) || (isQuantity(self.maxSize) && quantity(self.maxSize).compareTo(quantity(self.size)) >= 0)'
              temporary:
                description: 'Whether a single broker runs without volumes (default: false). All records are then lost when its pod is replaced: after an upgrade, a config change, or when its node is drained.'
                type: boolean
            type: object
            x-kubernetes-validations:
            - fieldPath: .storage
              message: storage cannot be added or removed; create a new BrokerCluster instead
              rule: has(oldSelf.storage) == has(self.storage)
            - fieldPath: .temporary
              message: set storage or temporary, not both
              rule: '!has(self.storage) || !has(self.temporary) || !self.temporary'
            - fieldPath: .security.plaintext
              message: 'security must say whether port 9092 stays open: set plaintext: false to close it, or plaintext: true to let clients without a login use all topics there'
              rule: '!has(self.security) || has(self.security.plaintext) || has(oldSelf.security)'
            - fieldPath: .migration
              message: migration cannot be added or removed, and neither can inherited, because they name the listeners between the nodes; inherited can replace a complete migration
              rule: (has(oldSelf.migration) || has(oldSelf.inherited)) == (has(self.migration) || has(self.inherited))
            - fieldPath: .inherited
              message: authorization cannot be removed, because every client could then do everything
              rule: '!has(oldSelf.inherited) || !has(oldSelf.inherited.authorization) || (has(self.inherited) && has(self.inherited.authorization)) || (has(self.migration) && has(self.migration.authorization))'
            - fieldPath: .inherited
              message: set migration or inherited, not both
              rule: '!has(self.migration) || !has(self.inherited)'
            - fieldPath: .inherited
              message: the name in strimzi cannot change
              rule: (!has(self.inherited) || !has(oldSelf.inherited) || self.inherited.strimzi == oldSelf.inherited.strimzi) && (!has(self.inherited) || !has(oldSelf.migration) || self.inherited.strimzi == oldSelf.migration.strimzi) && (!has(self.migration) || !has(oldSelf.inherited) || self.migration.strimzi == oldSelf.inherited.strimzi)
            - fieldPath: .replicas
              message: replicas should be greater than or equal to 1, unless a pool has nodes with the role Controller
              rule: '!has(self.replicas) || self.replicas > 0 || (has(self.pools) && self.pools.exists(one, one.replicas > 0 && has(one.roles) && ''Controller'' in one.roles))'
            - fieldPath: .pools
              message: 'three or more brokers need three controllers: three nodes in pools with the role Controller, or without such a pool replicas of at least 3'
              rule: '!has(self.pools) || (has(self.replicas) ? self.replicas : 1) + self.pools.map(one, !has(one.roles) || ''Broker'' in one.roles ? one.replicas : 0).sum() < 3 || (self.pools.exists(one, one.replicas > 0 && has(one.roles) && ''Controller'' in one.roles) ? self.pools.map(one, has(one.roles) && ''Controller'' in one.roles ? one.replicas : 0).sum() : (has(self.replicas) ? self.replicas : 1)) >= 3'
            - fieldPath: .storage
              message: pools need spec.storage, which is the default for their volumes
              rule: '!has(self.pools) || has(self.storage)'
            - fieldPath: .pools
              message: the node ids of two pools, or of a pool and spec.replicas, overlap
              rule: '!has(self.pools) || self.pools.all(one, one.firstId >= (has(self.replicas) ? self.replicas : 1) && self.pools.all(other, other.name == one.name || other.firstId < one.firstId || (other.firstId > one.firstId && other.firstId >= one.firstId + one.replicas)))'
            - fieldPath: .storage
              message: 'several brokers need storage: without it, a broker that restarts has lost its records'
              rule: '!has(self.replicas) || self.replicas <= 1 || has(self.storage)'
            - fieldPath: .listeners
              message: several brokers need port 9091 themselves; give the listener another port
              rule: '!has(self.replicas) || self.replicas == 1 || !has(self.listeners) || self.listeners.all(one, one.port != 9091)'
            - fieldPath: .podTemplate.sidecars
              message: a container cannot have the port of a listener
              rule: '!has(self.listeners) || !has(self.podTemplate) || !has(self.podTemplate.sidecars) || self.podTemplate.sidecars.all(one, !has(one.ports) || one.ports.all(own, self.listeners.all(listener, listener.port != own.containerPort)))'
            - fieldPath: .podTemplate.initContainers
              message: a container cannot have the port of a listener
              rule: '!has(self.listeners) || !has(self.podTemplate) || !has(self.podTemplate.initContainers) || self.podTemplate.initContainers.all(one, !has(one.ports) || one.ports.all(own, self.listeners.all(listener, listener.port != own.containerPort)))'
            - fieldPath: .listeners
              message: 'the node ports of two listeners overlap: each one needs a port for each broker, from nodePort upwards'
              rule: '!has(self.listeners) || self.listeners.all(one, !has(one.nodePort) || self.listeners.all(other, other.name == one.name || !has(other.nodePort) || one.nodePort < other.nodePort || one.nodePort >= other.nodePort + (has(self.replicas) ? self.replicas : 1)))'
            - fieldPath: .listeners
              message: bootstrap.nodePort is also a node port of another listener
              rule: '!has(self.listeners) || self.listeners.all(one, !has(one.bootstrap) || !has(one.bootstrap.nodePort) || self.listeners.all(other, other.name == one.name || ((!has(other.nodePort) || one.bootstrap.nodePort < other.nodePort || one.bootstrap.nodePort >= other.nodePort + (has(self.replicas) ? self.replicas : 1)) && (!has(other.bootstrap) || !has(other.bootstrap.nodePort) || other.bootstrap.nodePort != one.bootstrap.nodePort))))'
            - fieldPath: .listeners
              message: 'without spec.security, connections are neither encrypted nor authenticated, so anyone who can reach a listener can read, write and delete all topics; add security: {plaintext: false}, or set insecure: true to accept that'
              rule: 'has(self.security) || !has(self.listeners) || self.listeners.all(one, has(one.insecure) ? one.insecure : !has(oldSelf.security) && has(oldSelf.listeners) && oldSelf.listeners.exists(old, old.name == one.name && old.port == one.port && !has(old.insecure)))'
            - fieldPath: .listeners
              message: 'an existing listener would require TLS and a login; set insecure: true to keep it as it is, or insecure: false'
              rule: '!has(self.security) || has(oldSelf.security) || !has(self.listeners) || !has(oldSelf.listeners) || self.listeners.all(one, has(one.insecure) || !oldSelf.listeners.exists(old, old.name == one.name && !has(old.insecure)))'
            - fieldPath: .http.login
              message: a login needs spec.security
              rule: '!has(self.http) || !has(self.http.login) || self.http.login == ''None'' || has(self.security)'
            - fieldPath: .http.login
              message: 'login None needs port 9092, which security.plaintext: false closes'
              rule: '!has(self.http) || !has(self.http.login) || self.http.login != ''None'' || !has(self.security) || !has(self.security.plaintext) || self.security.plaintext'
            - fieldPath: .http
              message: 'the HTTP API would require TLS and a login; set login: None to keep it as it is, or login: Password'
              rule: '!has(self.http) || has(self.http.login) || !has(self.security) || has(oldSelf.security) || !has(oldSelf.http)'
          status:
            default:
              observedGeneration: -1
            description: The observed cluster.
            properties:
              backupUrl:
                description: URL of this cluster's backup, below spec.objectStorage.url. The command millrace backup list shows its restore points.
                type: string
              bootstrap:
                description: 'Bootstrap server for clients in Kubernetes (bootstrap.servers): port 9092, or 9093 if that is closed.'
                type: string
              brokers:
                description: Brokers and controllers by id.
                items:
                  description: A broker.
                  properties:
                    directoryId:
                      description: Id of the data directory. If it changes, the broker has lost its data.
                      type: string
                    id:
                      description: Node id.
                      format: int32
                      type: integer
                    message:
                      description: Reason why the broker is not ready.
                      type: string
                    node:
                      description: Name of the Kubernetes node.
                      type: string
                    pod:
                      description: Name of the pod.
                      type: string
                    ready:
                      description: Whether the pod is ready.
                      type: boolean
                    registered:
                      description: Whether the broker is registered in the Kafka cluster; false for a node that is only a controller.
                      type: boolean
                  required:
                  - id
                  - pod
                  - ready
                  - registered
                  type: object
                type: array
                x-kubernetes-list-map-keys:
                - id
                x-kubernetes-list-type: map
              clusterId:
                description: Id of the Kafka cluster. It changes only after all volume claims were deleted, or without storage.
                type: string
              conditions:
                description: 'Conditions. Ready: all brokers run with the current spec. Progressing: a change is in progress. Replicated: all topics have several replicas, so that they remain available while a broker restarts. Rebalancing: partitions move, because brokers were added or removed, or on request. StorageResized: the volumes have the size and the attributes of the spec. RackKnown: all brokers have a rack. Spread: no node or zone has a majority of the controllers. StorageWritable: False while disks are full or have failed. ConfigApplied: False while a config that needs no restart is not set. Evictable: False while evictions are refused, because a broker is out of sync or has just started, sidecars fail, or a volume claim was deleted. Upgrading: a new release of the operator restarts the brokers, or will do so when another cluster is ready. PersistentStorage: False if records are lost with a pod, because there are no volumes or a volume claim was deleted. InsecureListeners: anyone who can reach these listeners needs no login. Secured: spec.security is in effect. NamespacesIsolated: False while allowedNamespaces can use all topics without a login. CertificatesReady: False if a Secret with a certificate cannot be used. ReplacingCA: a CA is being replaced. RoutesAccepted: the Gateways have accepted all TLSRoutes. BackedUp: the newest complete restore point is at most three intervals old. Restored: the cluster was restored from a backup; only with objectStorage.restore. Migrated: False until the cluster of spec.migration is taken over; the message says what happens next. Paused: the annotation millrace.dev/pause: "true" stops the operator for this resource.'
                items:
                  description: An aspect of the state of a resource.
                  properties:
                    lastTransitionTime:
                      description: Time when the status last changed.
                      format: date-time
                      type: string
                    message:
                      description: Message with the reason, and what to do about it if that is known.
                      maxLength: 32768
                      type: string
                    observedGeneration:
                      description: The metadata.generation for which the condition was set. If it is older than that of the resource, the condition is out of date.
                      format: int64
                      type: integer
                    reason:
                      description: Reason for the status, as a word for programs.
                      maxLength: 1024
                      minLength: 1
                      type: string
                    status:
                      description: 'Status: True, False or Unknown.'
                      enum:
                      - 'True'
                      - 'False'
                      - Unknown
                      type: string
                    type:
                      description: Type of the condition, such as Ready.
                      maxLength: 316
                      minLength: 1
                      type: string
                  required:
                  - lastTransitionTime
                  - message
                  - reason
                  - status
                  - type
                  type: object
                type: array
                x-kubernetes-list-map-keys:
                - type
                x-kubernetes-list-type: map
              httpUrl:
                description: URL of the HTTP API for clients in Kubernetes; absent without spec.http.
                type: string
              image:
                description: Image of the brokers.
                type: string
              joinedReplicas:
                description: Number of brokers up to the last one that has ever joined the cluster, including those of pools. The cluster can be reduced to it.
                format: int32
                type: integer
              listeners:
                description: Listeners for clients outside Kubernetes.
                items:
                  description: A listener for clients outside Kubernetes.
                  properties:
                    bootstrap:
                      description: Bootstrap servers of the listener; absent until all addresses are known.
                      type: string
                    bootstrapService:
                      description: Address of the listener's bootstrap Service; absent without one, and until the address is known.
                      type: string
                    name:
                      description: Name of the listener.
                      type: string
                    securityProtocol:
                      description: The security.protocol of clients, SASL_SSL or SSL; absent for plaintext.
                      type: string
                  required:
                  - name
                  type: object
                type: array
                x-kubernetes-list-map-keys:
                - name
                x-kubernetes-list-type: map
              migration:
                description: Progress of spec.migration.
                properties:
                  findings:
                    description: What blocks the migration, each with its remedy.
                    items:
                      type: string
                    type: array
                  partitionsLeft:
                    description: Number of partitions that have not moved yet.
                    format: int32
                    type: integer
                  phase:
                    description: How far the migration has come; see the condition Migrated. From Finishing on, there is no way back.
                    enum:
                    - Checking
                    - Moving
                    - Leaving
                    - Returned
                    - Finishing
                    - Completed
                    type: string
                required:
                - phase
                type: object
              observedGeneration:
                description: The metadata.generation that the operator last processed.
                format: int64
                type: integer
              pools:
                description: The volumes of pools that have their own storage.
                items:
                  description: The observed volumes of a pool.
                  properties:
                    name:
                      description: Name of the pool.
                      maxLength: 32
                      type: string
                    volumeSize:
                      description: Size of the smallest volume. The pool's storage.size can be reduced to it.
                      maxLength: 32
                      type: string
                  required:
                  - name
                  - volumeSize
                  type: object
                maxItems: 16
                type: array
                x-kubernetes-list-map-keys:
                - name
                x-kubernetes-list-type: map
              quorum:
                description: 'Controllers that are running, and all controllers, such as 3/3, or ?/3 if no controller is active. They are the voters of the metadata quorum: without a majority of them, topics, configs and leaders cannot change.'
                type: string
              readyReplicas:
                description: Number of brokers that are ready.
                format: int32
                type: integer
              replicas:
                description: Desired number of brokers, including those of pools.
                format: int32
                type: integer
              security:
                description: Addresses with TLS, and certificates; absent without spec.security.
                properties:
                  bootstrap:
                    description: Bootstrap server for clients in Kubernetes with a password or token (security.protocol=SASL_SSL).
                    type: string
                  caConfigMap:
                    description: Name of the ConfigMap whose ca.crt has the CAs that clients must trust.
                    type: string
                  certificateBootstrap:
                    description: Bootstrap server for clients in Kubernetes with a certificate (security.protocol=SSL).
                    type: string
                  certificates:
                    description: CAs and certificates.
                    items:
                      description: A CA or certificate.
                      properties:
                        name:
                          description: One of cluster-ca, users-ca, brokers (the certificate that expires first), issued (by cert-manager) and listener-NAME.
                          type: string
                        notAfter:
                          description: End of its validity.
                          type: string
                      required:
                      - name
                      - notAfter
                      type: object
                    type: array
                    x-kubernetes-list-map-keys:
                    - name
                    x-kubernetes-list-type: map
                  phase:
                    description: How far securing has come; see the condition Secured. Until it is past AcceptingTls, spec.security can be removed again.
                    enum:
                    - Preparing
                    - AcceptingTls
                    - ConnectingTls
                    - RemovingUsers
                    - RequiringTls
                    - Secured
                    type: string
                required:
                - phase
                type: object
              selector:
                description: Label selector of the brokers' pods, for the scale subresource.
                type: string
              underReplicatedPartitions:
                description: Number of partitions with replicas that are not in sync.
                format: int32
                type: integer
              unusedClaims:
                description: Volume claims that remain of removed nodes and pools. They take storage until you delete them.
                items:
                  type: string
                type: array
              volumeSize:
                description: Size of the smallest volume. spec.storage.size can be reduced to it.
                maxLength: 32
                type: string
            type: object
        required:
        - spec
        type: object
        x-kubernetes-validations:
        - message: the name must have at most 40 characters, so that it fits into the names of pods and Services
          rule: size(self.metadata.name) <= 40
        - message: the name must consist of lower-case letters, digits and hyphens and start with a letter, as names of Services do
          rule: self.metadata.name.matches('^[a-z]([-a-z0-9]*[a-z0-9])?$')
        - fieldPath: .spec.storage.size
          message: volumes can grow, not shrink
          rule: '!has(self.spec.storage) || !has(oldSelf.spec.storage) || !isQuantity(self.spec.storage.size) || !isQuantity(oldSelf.spec.storage.size) || quantity(self.spec.storage.size).compareTo(quantity(oldSelf.spec.storage.size)) >= 0 || (has(oldSelf.status) && has(oldSelf.status.volumeSize) && quantity(self.spec.storage.size).compareTo(quantity(oldSelf.status.volumeSize)) >= 0)'
        - fieldPath: .spec.pools
          message: volumes can grow, not shrink
          rule: '!has(self.spec.pools) || !has(oldSelf.spec.pools) || self.spec.pools.all(one, !has(one.storage) || !isQuantity(one.storage.size) || oldSelf.spec.pools.all(old, old.name != one.name || !has(old.storage) || !isQuantity(old.storage.size) || quantity(one.storage.size).compareTo(quantity(old.storage.size)) >= 0) || (has(oldSelf.status) && has(oldSelf.status.pools) && oldSelf.status.pools.exists(old, old.name == one.name && quantity(one.storage.size).compareTo(quantity(old.volumeSize)) >= 0)))'
        - fieldPath: .spec.replicas
          message: brokers can be removed only down to three, which the replicas of topics need
          rule: '(has(self.spec.replicas) ? self.spec.replicas : 1) + (has(self.spec.pools) ? self.spec.pools.map(one, !has(one.roles) || ''Broker'' in one.roles ? one.replicas : 0).sum() : 0) >= [3, (has(oldSelf.spec.replicas) ? oldSelf.spec.replicas : 1) + (has(oldSelf.spec.pools) ? oldSelf.spec.pools.map(one, !has(one.roles) || ''Broker'' in one.roles ? one.replicas : 0).sum() : 0), has(oldSelf.status) && has(oldSelf.status.joinedReplicas) ? oldSelf.status.joinedReplicas : 3].min()'
        - fieldPath: .spec.storage
          message: 'a new cluster must say where its records are: add storage: {size: 10Gi} to the spec, or temporary: true to lose all records at each restart and upgrade'
          rule: has(self.spec.storage) || (has(self.spec.temporary) && self.spec.temporary) || (has(self.status) && has(self.status.conditions))
        - fieldPath: .spec.security.plaintext
          message: 'security must say whether port 9092 stays open: set plaintext: false to close it, or plaintext: true to let clients without a login use all topics there'
          rule: '!has(self.spec.security) || has(self.spec.security.plaintext) || (has(self.status) && has(self.status.conditions))'
        - fieldPath: .spec.listeners
          message: 'without spec.security, connections are neither encrypted nor authenticated, so anyone who can reach a listener can read, write and delete all topics; add security: {plaintext: false}, or set insecure: true to accept that'
          rule: has(self.spec.security) || !has(self.spec.listeners) || self.spec.listeners.all(one, has(one.insecure) && one.insecure) || (has(self.status) && (has(self.status.conditions) || has(self.status.listeners)))
        - fieldPath: .spec.security
          message: security cannot be removed, because that would open all topics; for clients without a login, use plaintext and anonymous
          rule: has(self.spec.security) || !has(oldSelf.spec.security) || !has(oldSelf.status) || !has(oldSelf.status.security) || oldSelf.status.security.phase in ['Preparing', 'AcceptingTls']
        - fieldPath: .spec.migration.step
          message: the migration was confirmed with Finish, so there is no way back
          rule: '!has(self.spec.migration) || !has(oldSelf.status) || !has(oldSelf.status.migration) || !(oldSelf.status.migration.phase in [''Finishing'', ''Completed'']) || !has(self.spec.migration.step) || self.spec.migration.step != ''Back'''
        - fieldPath: .spec.inherited
          message: inherited can replace migration only when that is complete, and must keep its authorization
          rule: '!has(self.spec.inherited) || !has(oldSelf.spec.migration) || (has(oldSelf.status) && has(oldSelf.status.migration) && oldSelf.status.migration.phase == ''Completed'' && has(self.spec.inherited.authorization) == has(oldSelf.spec.migration.authorization))'
    served: true
    storage: true
    subresources:
      scale:
        labelSelectorPath: .status.selector
        specReplicasPath: .spec.replicas
        statusReplicasPath: .status.replicas
      status: {}
