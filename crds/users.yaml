apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: users.millrace.dev
spec:
  group: millrace.dev
  names:
    categories:
    - millrace
    kind: User
    plural: users
    shortNames:
    - mu
    singular: user
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .spec.clusterRef.name
      name: Cluster
      type: string
    - jsonPath: .status.principal
      name: Principal
      type: string
    - jsonPath: .status.secretName
      name: Secret
      type: string
    - jsonPath: .status.conditions[?(@.type=="Ready")].status
      name: Ready
      type: string
    - jsonPath: .status.conditions[?(@.type=="Ready")].reason
      name: Reason
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: An application that logs in to a BrokerCluster with spec.security. The operator creates its credential, ACLs and quotas, and the Secret NAME-kafka with the settings for its client. It removes all other passwords, ACLs and quotas of the user's principal, and all of them when this resource is deleted.
        properties:
          spec:
            description: The desired user.
            properties:
              acls:
                description: Further ACLs of the user.
                items:
                  description: ACLs for some resources.
                  properties:
                    deny:
                      description: 'Whether the operations are denied instead of allowed (default: false). A denial takes precedence.'
                      type: boolean
                    host:
                      description: 'IP address of the client as the brokers see it (default: all).'
                      maxLength: 45
                      minLength: 1
                      type: string
                    name:
                      description: Name of the resource, or * for all.
                      maxLength: 249
                      minLength: 1
                      type: string
                    operations:
                      description: Operations, as in kafka-acls.
                      items:
                        enum:
                        - Read
                        - Write
                        - Create
                        - Delete
                        - Alter
                        - Describe
                        - ClusterAction
                        - DescribeConfigs
                        - AlterConfigs
                        - IdempotentWrite
                        - TwoPhaseCommit
                        - All
                        type: string
                      maxItems: 12
                      minItems: 1
                      type: array
                    prefix:
                      description: Start of the names of the resources.
                      maxLength: 249
                      minLength: 1
                      type: string
                    resource:
                      description: Type of the resources.
                      enum:
                      - Topic
                      - Group
                      - TransactionalId
                      - Cluster
                      type: string
                  required:
                  - operations
                  - resource
                  type: object
                  x-kubernetes-validations:
                  - message: 'set either name or prefix, and neither for resource: Cluster'
                    rule: 'self.resource == ''Cluster'' ? (!has(self.name) && !has(self.prefix)) : (has(self.name) != has(self.prefix))'
                maxItems: 256
                type: array
              closeConnectionsOnRotation:
                description: 'Whether a new password closes the connections that have logged in with an earlier one (default: true for a generated password, and false with passwordFrom). Set it before you replace a password of passwordFrom that has leaked.'
                type: boolean
              clusterRef:
                default:
                  name: main
                description: BrokerCluster that the user logs in to. Cannot change.
                properties:
                  name:
                    description: Name of the BrokerCluster.
                    maxLength: 253
                    minLength: 1
                    type: string
                  namespace:
                    description: 'Namespace of the BrokerCluster (default: the namespace of this resource). The cluster must allow other namespaces in its spec.allowedNamespaces, and the operator must watch both.'
                    maxLength: 63
                    minLength: 1
                    type: string
                required:
                - name
                type: object
                x-kubernetes-validations:
                - message: clusterRef cannot change; create a new User instead
                  rule: self == oldSelf
              consume:
                description: Topics that the user may read, with the ACLs of kafka-acls --consumer.
                items:
                  description: Topics to read.
                  properties:
                    group:
                      description: Id of a consumer group, or * for all. Without a group, a consumer cannot subscribe or commit offsets.
                      maxLength: 249
                      minLength: 1
                      type: string
                    groupPrefix:
                      description: Start of the ids of consumer groups.
                      maxLength: 249
                      minLength: 1
                      type: string
                    topic:
                      description: Name of a topic in Kafka, or * for all.
                      maxLength: 249
                      minLength: 1
                      pattern: ^([a-zA-Z0-9._-]+|\*)$
                      type: string
                    topicPrefix:
                      description: Start of the names of topics.
                      maxLength: 249
                      minLength: 1
                      pattern: ^[a-zA-Z0-9._-]+$
                      type: string
                  type: object
                  x-kubernetes-validations:
                  - message: set either topic or topicPrefix
                    rule: has(self.topic) != has(self.topicPrefix)
                  - message: set group or groupPrefix, not both
                    rule: '!has(self.group) || !has(self.groupPrefix)'
                maxItems: 256
                type: array
              externalName:
                description: 'Common name in the certificate, for login: External (default: as in status.principal). Only in the namespace of the cluster, and not a name that another User could have. Cannot change.'
                maxLength: 1024
                minLength: 1
                type: string
              login:
                description: 'How the user logs in (default: Password). Password: SCRAM with a generated password. Certificate: a client certificate that the operator issues and renews. ServiceAccount: a token of serviceAccountName for the audience millrace. External: a certificate that someone else signs with the cluster''s CA for users.'
                enum:
                - Password
                - Certificate
                - ServiceAccount
                - External
                type: string
              passwordFrom:
                description: 'A Secret in the namespace of this resource with the password, for example from External Secrets or Sealed Secrets (default: a generated password). It must have the label millrace.dev/password-source=true. The operator only reads it, and follows its changes.'
                properties:
                  key:
                    description: 'Key of the password in the Secret (default: password).'
                    maxLength: 253
                    minLength: 1
                    type: string
                  name:
                    description: Name of the Secret.
                    maxLength: 253
                    minLength: 1
                    pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*$
                    type: string
                required:
                - name
                type: object
              produce:
                description: Topics that the user may write and create, with the ACLs of kafka-acls --producer.
                items:
                  description: Topics to write.
                  properties:
                    topic:
                      description: Name of a topic in Kafka, or * for all.
                      maxLength: 249
                      minLength: 1
                      pattern: ^([a-zA-Z0-9._-]+|\*)$
                      type: string
                    topicPrefix:
                      description: Start of the names of topics.
                      maxLength: 249
                      minLength: 1
                      pattern: ^[a-zA-Z0-9._-]+$
                      type: string
                    transactionalId:
                      description: Transactional id of the producer, or * for all.
                      maxLength: 249
                      minLength: 1
                      type: string
                    transactionalIdPrefix:
                      description: Start of transactional ids.
                      maxLength: 249
                      minLength: 1
                      type: string
                  type: object
                  x-kubernetes-validations:
                  - message: set either topic or topicPrefix
                    rule: has(self.topic) != has(self.topicPrefix)
                  - message: set transactionalId or transactionalIdPrefix, not both
                    rule: '!has(self.transactionalId) || !has(self.transactionalIdPrefix)'
                maxItems: 256
                type: array
              quotas:
                description: 'Limits on each broker for all clients of the user together (default: the cluster''s default quotas, if any). Brokers delay clients that exceed them.'
                properties:
                  consumeBytesPerSecond:
                    description: Bytes per second that the user may read, such as 10Mi (consumer_byte_rate).
                    minimum: 1
                    pattern: ^([0-9]+(\.[0-9]*)?|\.[0-9]+)([KMGTPE]i|[numkMGTPE]|[eE][-+]?[0-9]+)?$
                    x-kubernetes-int-or-string: true
                  partitionChangesPerSecond:
                    description: Partitions per second that the user may create or delete (controller_mutation_rate).
                    format: int32
                    maximum: 1000000
                    minimum: 1
                    type: integer
                  produceBytesPerSecond:
                    description: Bytes per second that the user may write, such as 10Mi (producer_byte_rate).
                    minimum: 1
                    pattern: ^([0-9]+(\.[0-9]*)?|\.[0-9]+)([KMGTPE]i|[numkMGTPE]|[eE][-+]?[0-9]+)?$
                    x-kubernetes-int-or-string: true
                  requestPercentage:
                    description: Time that a broker may spend on the user's requests, in percent of one thread (request_percentage).
                    format: int32
                    maximum: 1000000
                    minimum: 1
                    type: integer
                type: object
              secretName:
                description: 'Name of the Secret that the operator writes for clients (default: NAME-kafka). Cannot change.'
                maxLength: 253
                minLength: 1
                pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*$
                type: string
              serviceAccountName:
                description: 'ServiceAccount in the namespace of this resource, for login: ServiceAccount. Cannot change.'
                maxLength: 253
                minLength: 1
                pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*$
                type: string
            type: object
            x-kubernetes-validations:
            - message: 'login: ServiceAccount and serviceAccountName need each other'
              rule: has(self.serviceAccountName) == (has(self.login) && self.login == 'ServiceAccount')
            - message: 'externalName needs login: External'
              rule: '!has(self.externalName) || (has(self.login) && self.login == ''External'')'
            - message: serviceAccountName and externalName cannot change; create a new User instead
              rule: '(has(self.serviceAccountName) ? self.serviceAccountName : "") == (has(oldSelf.serviceAccountName) ? oldSelf.serviceAccountName : "") && (has(self.externalName) ? self.externalName : "") == (has(oldSelf.externalName) ? oldSelf.externalName : "")'
            - fieldPath: .passwordFrom
              message: 'passwordFrom needs login: Password'
              rule: '!has(self.passwordFrom) || !has(self.login) || self.login == ''Password'''
            - fieldPath: .secretName
              message: secretName cannot change; create a new User instead
              rule: '(has(self.secretName) ? self.secretName : "") == (has(oldSelf.secretName) ? oldSelf.secretName : "")'
          status:
            default:
              observedGeneration: -1
            description: The observed user.
            properties:
              certificateExpiry:
                description: Time when the certificate in the Secret expires. It is renewed after two thirds of its validity.
                format: date-time
                type: string
              conditions:
                description: 'Conditions. Ready: the ACLs and quotas match the spec, and the operator could log in with the password or certificate in the Secret. Paused: the annotation millrace.dev/pause: "true" stops the operator for this resource; it still removes ACLs that the namespace may not grant.'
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
              observedGeneration:
                description: The metadata.generation that the operator last processed.
                format: int64
                type: integer
              principal:
                description: 'The user in ACLs and logs: User:NAME in the namespace of the cluster, User:NAMESPACE/NAME in others, and User:system:serviceaccount:NAMESPACE:NAME for a ServiceAccount.'
                type: string
              secretName:
                description: Name of the Secret with the settings for clients.
                type: string
              unlabelledPasswordSource:
                description: The SECRET/KEY of passwordFrom if it works without the label millrace.dev/password-source, because it was in use before an upgrade. Otherwise it is empty.
                type: string
            type: object
        required:
        - spec
        type: object
        x-kubernetes-validations:
        - message: the name is longer than 247 characters, so that of its Secret would be too long
          rule: size(self.metadata.name) <= 247
    served: true
    storage: true
    subresources:
      status: {}
