apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: schemas.millrace.dev
spec:
  group: millrace.dev
  names:
    categories:
    - millrace
    kind: Schema
    plural: schemas
    singular: schema
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .spec.clusterRef.name
      name: Cluster
      type: string
    - jsonPath: .status.version
      name: Version
      type: integer
    - jsonPath: .status.id
      name: Id
      type: integer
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
        description: A schema in the registry of a BrokerCluster. The operator registers each change as a new version of the subject, unless it is incompatible.
        properties:
          spec:
            description: The desired schema.
            properties:
              clusterRef:
                default:
                  name: main
                description: BrokerCluster whose registry has the schema. Cannot change.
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
                - message: clusterRef cannot change; create a new Schema instead
                  rule: self == oldSelf
              compatibility:
                description: 'Rule for new versions of the subject: Backward, Forward, Full, each also with the suffix Transitive, or None (default: the level in the registry, which is Backward unless it was changed).'
                enum:
                - Backward
                - BackwardTransitive
                - Forward
                - ForwardTransitive
                - Full
                - FullTransitive
                - None
                type: string
              deletionPolicy:
                description: 'Policy for the subject when this resource is deleted: Retain keeps it, Delete hides all its versions (default: Retain). Records with a deleted schema can still be read.'
                enum:
                - Delete
                - Retain
                type: string
              references:
                description: Schemas that this one imports. The resource waits until they exist.
                items:
                  description: A schema that another imports.
                  properties:
                    name:
                      description: 'Name under which the schema is imported: the full name of an Avro type, the path of a Protobuf import, or a $ref.'
                      maxLength: 512
                      minLength: 1
                      type: string
                    subject:
                      description: Subject of the imported schema.
                      maxLength: 512
                      minLength: 1
                      pattern: ^[^:]
                      type: string
                    version:
                      description: 'Version of that subject (default: the latest, so that each new version there adds one here).'
                      format: int32
                      minimum: 1
                      type: integer
                  required:
                  - name
                  - subject
                  type: object
                maxItems: 200
                type: array
                x-kubernetes-list-map-keys:
                - name
                x-kubernetes-list-type: map
              schema:
                description: Text of the schema.
                maxLength: 1048576
                minLength: 1
                type: string
              subject:
                description: 'Subject in the registry (default: the name of this resource). Serializers use TOPIC-value and TOPIC-key. Cannot change.'
                maxLength: 512
                minLength: 1
                pattern: ^[^:]
                type: string
              type:
                description: 'Format of the schema: Avro, Protobuf or Json (default: Avro).'
                enum:
                - Avro
                - Protobuf
                - Json
                type: string
            required:
            - schema
            type: object
          status:
            default:
              observedGeneration: -1
            description: The observed schema.
            properties:
              compatibility:
                description: Level that this resource has set. The operator removes it from the subject when spec.compatibility is removed.
                enum:
                - Backward
                - BackwardTransitive
                - Forward
                - ForwardTransitive
                - Full
                - FullTransitive
                - None
                type: string
              conditions:
                description: 'Conditions. Ready: the subject has this schema; otherwise the reason is, for example, Incompatible, InvalidSchema or ReferenceNotFound. Paused: the annotation millrace.dev/pause: "true" stops the operator for this resource.'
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
              id:
                description: Id of the schema that was last accepted, as it appears in records.
                format: int32
                type: integer
              observedGeneration:
                description: The metadata.generation that the operator last processed.
                format: int64
                type: integer
              version:
                description: Version of that schema in the subject.
                format: int32
                type: integer
            type: object
        required:
        - spec
        type: object
        x-kubernetes-validations:
        - message: the subject cannot change; create a new Schema instead
          rule: '(has(self.spec.subject) ? self.spec.subject : self.metadata.name) == (has(oldSelf.spec.subject) ? oldSelf.spec.subject : oldSelf.metadata.name)'
    served: true
    storage: true
    subresources:
      status: {}
