apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: topics.millrace.dev
spec:
  group: millrace.dev
  names:
    categories:
    - millrace
    kind: Topic
    plural: topics
    shortNames:
    - tp
    singular: topic
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .spec.clusterRef.name
      name: Cluster
      type: string
    - jsonPath: .status.partitions
      name: Partitions
      type: integer
    - jsonPath: .status.replicationFactor
      name: Replicas
      type: integer
    - jsonPath: .status.conditions[?(@.type=="Ready")].status
      name: Ready
      type: string
    - jsonPath: .status.conditions[?(@.type=="Ready")].reason
      name: Reason
      type: string
    - jsonPath: .status.bytesInPerSecond
      name: Bytes/s in
      priority: 1
      type: integer
    - jsonPath: .status.sizeBytes
      name: Size
      priority: 1
      type: integer
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: A topic of a BrokerCluster. The operator creates or adopts the topic, and keeps its partitions and configs as specified. The records outlive this resource unless deletionPolicy is Delete.
        properties:
          spec:
            description: The desired topic.
            properties:
              allowReordering:
                description: 'Whether a topic with keys grows to spec.partitions, although the records of a key can then be read out of order, or miss their partner in a join (default: false). It covers neither autoscaling, nor a compacted topic, nor Kafka Streams.'
                type: boolean
              autoscaling:
                description: 'Limits for adding partitions automatically (default: disabled). Partitions are never removed.'
                properties:
                  allowReordering:
                    description: 'Whether autoscaling also grows a topic with keys, although the records of a key can then be read out of order (default: false). It never grows a topic that is compacted, or that a group may join or keep state for.'
                    type: boolean
                  bytesInPerPartition:
                    description: Bytes per second that producers may write to each partition before partitions are added. More than half of the partitions must get more than half of it, because partitions do not divide a frequent key.
                    format: int64
                    minimum: 1
                    type: integer
                  lagPerPartition:
                    description: Records of lag for each partition before partitions are added. The lag is that of the group that is furthest behind in the topic, among groups with members and a ConsumerGroup resource. Share groups do not count, because they need no more partitions to grow. The group must have a member for each partition, lag in most partitions, advance in them, and still fall behind. One step multiplies the partitions by 1.5 to 2, and the next one follows only if the group has become faster.
                    format: int64
                    minimum: 1
                    type: integer
                  maxPartitions:
                    description: 'Maximum number of partitions. Without bytesInPerPartition and lagPerPartition, the topic grows when a ConsumerGroup with autoscaling.targetSeconds is running out of partitions: its members would be more than 80 % busy even with one partition each. Without spec.partitions, a new topic starts with this many partitions, up to 16, unless it has restoreFrom or a retention.bytes.'
                    format: int32
                    maximum: 100000
                    minimum: 1
                    type: integer
                  stabilizationSeconds:
                    description: 'Seconds for which a limit must be exceeded before partitions are added (default: 300). With only maxPartitions, the topic waits 75 seconds longer.'
                    format: int32
                    maximum: 86400
                    minimum: 10
                    type: integer
                required:
                - maxPartitions
                type: object
              clusterRef:
                default:
                  name: main
                description: BrokerCluster that the topic belongs to. Cannot change.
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
                - message: clusterRef cannot change; create a new Topic instead
                  rule: self == oldSelf
              config:
                additionalProperties:
                  nullable: true
                  x-kubernetes-preserve-unknown-fields: true
                description: Topic configs by Kafka's names, such as retention.ms or cleanup.policy. The operator sets a config back when another client changes it. Configs that are not listed return to the broker's default, except in adopted topics (see status.origin), and except for those that protect the jobs of a queue. Configs with the value null, and those in unmanagedConfig, are left alone. Use kubectl apply --server-side for null, because kubectl apply removes it otherwise.
                maxProperties: 256
                type: object
              confirmDeletion:
                description: Confirms a change of retention or compaction that deletes records at once, such as "retention.ms=86400000 until 2027-01-12". Without it, the topic keeps these configs, and the condition Ready has the value to set.
                maxLength: 1024
                type: string
              deletionPolicy:
                description: 'Policy for the topic when this resource is deleted: Retain keeps it, Delete deletes it with all records (default: Retain). The topic is also kept if another Topic with the same topicName exists or is created within 3 seconds, and if the resource is deleted with its definition or its cluster.'
                enum:
                - Delete
                - Retain
                type: string
              keepKeyOrder:
                description: With this field, the topic counts as one with keys even while it is empty, or its newest records have none.
                properties:
                  producerRefreshSeconds:
                    description: Ignored.
                    format: int32
                    maximum: 86400
                    minimum: 1
                    type: integer
                  timeoutSeconds:
                    description: Ignored.
                    format: int32
                    maximum: 86400
                    minimum: 1
                    type: integer
                type: object
              partitions:
                description: 'Number of partitions (default: the broker''s num.partitions, but see autoscaling.maxPartitions). Cannot be reduced below status.partitions. With autoscaling, it is the minimum. If the topic has more partitions, it is left alone and reported as not Ready. A topic with keys grows only with allowReordering.'
                format: int32
                maximum: 100000
                minimum: 1
                type: integer
              replicationFactor:
                description: 'Number of replicas of each partition (default: the broker''s default.replication.factor). Cannot exceed the number of brokers. If it changes, replicas are added to existing partitions or removed; the topic is not Ready until new replicas are copied. Replicas of adopted topics (see status.origin) are added, but never removed. Without it, a topic that the operator created rises to the cluster''s default, and loses no replica.'
                format: int32
                maximum: 32767
                minimum: 1
                type: integer
              restoreFrom:
                description: 'Restores the topic from the cluster''s backup instead of creating it empty; `restoreFrom: {}` brings a deleted topic back. It acts only while the topic is missing, and only for a Topic in the cluster''s namespace. The restored topic counts as adopted (see status.origin), so it keeps its old configs.'
                properties:
                  time:
                    description: 'Restores the last restore point up to this time, such as 2027-01-05T09:00:00Z (default: the newest records with whole transactions).'
                    format: date-time
                    maxLength: 64
                    type: string
                  topicName:
                    description: 'Name of the topic in the backup (default: the name of this topic).'
                    maxLength: 249
                    minLength: 1
                    pattern: ^[a-zA-Z0-9._-]+$
                    type: string
                type: object
              topicName:
                description: 'Name of the topic in Kafka: letters, digits, ''.'', ''_'' and ''-'' (default: the name of this resource). Cannot change.'
                maxLength: 249
                minLength: 1
                pattern: ^[a-zA-Z0-9._-]+$
                type: string
                x-kubernetes-validations:
                - message: this is an internal topic
                  rule: '!(self in [''.'', ''..'', ''__consumer_offsets'', ''__transaction_state'', ''__cluster_metadata'', ''__share_group_state''])'
              unmanagedConfig:
                description: Names of configs that the operator leaves alone, so that other clients can change them.
                items:
                  maxLength: 249
                  minLength: 1
                  type: string
                maxItems: 256
                type: array
                x-kubernetes-list-type: set
            type: object
            x-kubernetes-validations:
            - fieldPath: .autoscaling
              message: autoscaling.maxPartitions must not be less than partitions
              rule: '!has(self.autoscaling) || !has(self.partitions) || self.autoscaling.maxPartitions >= self.partitions'
          status:
            default:
              observedGeneration: -1
            description: The observed topic.
            properties:
              bytesInPerSecond:
                description: Approximate bytes per second written by producers. Exact values are in the metrics.
                format: int64
                type: integer
              bytesOutPerSecond:
                description: Approximate bytes per second read by consumers.
                format: int64
                type: integer
              conditions:
                description: 'Conditions. Ready: the topic matches the spec, and each partition has a leader and min.insync.replicas. GrowthPlanned: exists before autoscaling adds partitions, and says how many and when. AutoscalingBlocked: exists while more partitions would not help or not be safe, and says why. GrowthRefused: exists while an adopted topic has too few partitions and may not grow, and says why. FaultTolerant: False if the topic has several replicas, but not more than min.insync.replicas: writes then stop while a broker is down, and the operator does not restart the brokers. HangingTransaction: exists while a transaction blocks consumers with isolation.level=read_committed, and names it, its partition and its start. Restored: whether the topic came from spec.restoreFrom. Mirroring: True while the topic is a read-only mirror, and False after its promotion. Paused: the annotation millrace.dev/pause: "true" stops the operator for this resource; if it is deleted meanwhile, the topic is kept.'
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
              growthBaselines:
                description: Read rates that groups have to exceed by a quarter before autoscaling adds partitions for them again.
                items:
                  description: What a group read before the topic grew for it, or when more members had failed to help.
                  properties:
                    generation:
                      description: The metadata.generation of the Topic. A change of the spec allows one more step.
                      format: int64
                      type: integer
                    group:
                      description: Id of the group.
                      type: string
                    members:
                      description: Number of its members.
                      format: int32
                      type: integer
                    partitions:
                      description: Number of partitions before the growth; absent if more members had failed to help.
                      format: int32
                      type: integer
                    recordsPerSecond:
                      description: Records per second that they read of the topic.
                      format: double
                      type: number
                  required:
                  - generation
                  - group
                  - members
                  - recordsPerSecond
                  type: object
                maxItems: 16
                type: array
              observedGeneration:
                description: The metadata.generation that the operator last processed.
                format: int64
                type: integer
              origin:
                description: Created if the operator created the topic, Adopted if it existed before, was restored or has become a mirror. A resource that takes over the topic of a deleted resource has the same origin.
                enum:
                - Created
                - Adopted
                type: string
              originNamespace:
                description: Namespace of the deleted Topic that created the topic. If that is another namespace, Users in the namespace of this resource need a prefix in the cluster's spec.security.users.
                type: string
              partitions:
                description: Number of partitions.
                format: int32
                type: integer
              replicationFactor:
                description: Number of replicas of the partition with the fewest.
                format: int32
                type: integer
              sizeBytes:
                description: Approximate size in bytes on the disks of the partitions' leaders.
                format: int64
                type: integer
              topicId:
                description: Id of the topic in Kafka. It changes when the topic is deleted and created again.
                type: string
              topicName:
                description: Name of the topic in Kafka.
                type: string
              underReplicatedPartitions:
                description: Number of partitions with replicas that are not in sync.
                format: int32
                type: integer
            type: object
        required:
        - spec
        type: object
        x-kubernetes-validations:
        - message: the name of the topic cannot change; create a new Topic instead
          rule: '(has(self.spec.topicName) ? self.spec.topicName : self.metadata.name) == (has(oldSelf.spec.topicName) ? oldSelf.spec.topicName : oldSelf.metadata.name)'
        - fieldPath: .spec.partitions
          message: partitions can be added, not removed; use at least status.partitions, or create a new topic
          rule: '!has(oldSelf.spec.partitions) || !has(self.spec.partitions) || self.spec.partitions >= oldSelf.spec.partitions || has(self.spec.autoscaling) || has(oldSelf.status) && has(oldSelf.status.partitions) && self.spec.partitions >= oldSelf.status.partitions'
        - message: the name is longer than 249 characters, which is Kafka's limit; set spec.topicName
          rule: has(self.spec.topicName) || size(self.metadata.name) <= 249
    served: true
    storage: true
    subresources:
      status: {}
