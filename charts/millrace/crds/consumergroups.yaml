apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: consumergroups.millrace.dev
spec:
  group: millrace.dev
  names:
    categories:
    - millrace
    kind: ConsumerGroup
    plural: consumergroups
    shortNames:
    - cg
    singular: consumergroup
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .spec.clusterRef.name
      name: Cluster
      type: string
    - jsonPath: .status.state
      name: State
      type: string
    - jsonPath: .status.members
      name: Members
      type: integer
    - jsonPath: .status.lagRecords
      name: Lag
      type: integer
    - jsonPath: .status.lagSeconds
      name: Seconds
      type: integer
    - jsonPath: .status.conditions[?(@.type=="Lagging")].status
      name: Lagging
      type: string
    - jsonPath: .status.conditions[?(@.type=="Ready")].status
      name: Ready
      type: string
    - jsonPath: .status.conditions[?(@.type=="Ready")].reason
      name: Reason
      type: string
    - jsonPath: .spec.type
      name: Type
      priority: 1
      type: string
    - jsonPath: .status.assignor
      name: Assignor
      priority: 1
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    - jsonPath: .status.verdict
      name: Verdict
      type: string
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: A consumer group or share group of a BrokerCluster. The operator monitors its lag, and can set its configs, reset its offsets and scale its members.
        properties:
          spec:
            description: The expected group.
            properties:
              autoscaling:
                description: 'Limits for scaling the group''s members by lag (default: disabled).'
                properties:
                  lagPerReplica:
                    description: Records of lag for each member, as an alternative to targetSeconds. Except in a share group, a single lagging partition counts for one member, and the result is rounded up to divide the partitions evenly.
                    format: int64
                    minimum: 1
                    type: integer
                  maxReplicas:
                    description: Maximum number of replicas. There are never more than partitions, because further members would be idle. A share group has at most the brokers' group.share.max.size instead, by default 200.
                    format: int32
                    maximum: 10000
                    minimum: 1
                    type: integer
                  minReplicas:
                    description: 'Minimum number of replicas (default: 1). 0 allows scaling to zero when there is no lag. One member remains while the condition StartKnown is False.'
                    format: int32
                    maximum: 10000
                    minimum: 0
                    type: integer
                  stabilizationSeconds:
                    description: 'Seconds for which fewer members must be sufficient before some are removed (default: 300). Without this field, the members that targetSeconds has added only for a backlog leave after about two minutes.'
                    format: int32
                    maximum: 86400
                    minimum: 0
                    type: integer
                  targetRef:
                    description: Workload of the members, in the namespace of this resource. Remove spec.replicas from its manifest, and do not use it with a HorizontalPodAutoscaler. If several ConsumerGroups have the same target, the oldest one scales it.
                    properties:
                      kind:
                        description: 'Kind of the object (default: Deployment). Rollout is the kind of Argo Rollouts.'
                        enum:
                        - Deployment
                        - StatefulSet
                        - Rollout
                        type: string
                      name:
                        description: Name of the object.
                        maxLength: 253
                        minLength: 1
                        type: string
                    required:
                    - name
                    type: object
                  targetSeconds:
                    description: Seconds for which a record may wait, or a job for its worker. The operator measures the write rates and the members' speed, and chooses the number of members from them.
                    format: int32
                    maximum: 86400
                    minimum: 10
                    type: integer
                required:
                - maxReplicas
                - targetRef
                type: object
                x-kubernetes-validations:
                - fieldPath: .maxReplicas
                  message: maxReplicas must not be below minReplicas
                  rule: 'self.maxReplicas >= (has(self.minReplicas) ? self.minReplicas : 1)'
                - message: exactly one of targetSeconds and lagPerReplica is required
                  rule: has(self.targetSeconds) != has(self.lagPerReplica)
              clusterRef:
                default:
                  name: main
                description: BrokerCluster that the group belongs to. Cannot change.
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
                - message: clusterRef cannot change; create a new ConsumerGroup instead
                  rule: self == oldSelf
              config:
                additionalProperties:
                  nullable: true
                  x-kubernetes-preserve-unknown-fields: true
                description: Group configs by Kafka's names, such as share.auto.offset.reset or consumer.session.timeout.ms. The operator sets a config back when another client changes it. A config that is removed here returns to the broker's default. Other configs, and those with the value null, are left alone.
                maxProperties: 256
                type: object
              deadLetterTopic:
                description: 'Topic that receives a copy of each record that a member of a share group rejects, or that reaches share.delivery.count.limit (default: dlq.GROUP). By default, its name must start with "dlq.". The operator creates it unless a Topic describes it. An existing topic needs the config errors.deadletterqueue.group.enable: true.'
                maxLength: 249
                minLength: 1
                pattern: ^[a-zA-Z0-9._-]+$
                type: string
              deletionPolicy:
                description: 'Policy for the group when this resource is deleted: Retain keeps its offsets and configs, Delete deletes the group with both as soon as it has no members (default: Retain).'
                enum:
                - Delete
                - Retain
                type: string
              groupId:
                description: 'Id of the group in Kafka, group.id (default: the name of this resource). Cannot change.'
                maxLength: 1000
                minLength: 1
                type: string
              maxLag:
                description: Limits for the lag. If one is exceeded, the condition Lagging is True, and the operator emits an Event.
                properties:
                  records:
                    description: Maximum lag in records, for all partitions together.
                    format: int64
                    minimum: 0
                    type: integer
                  seconds:
                    description: Maximum age of the oldest unread record, in seconds.
                    format: int64
                    minimum: 0
                    type: integer
                type: object
                x-kubernetes-validations:
                - message: at least one of records and seconds is required
                  rule: has(self.records) || has(self.seconds)
              offsetReset:
                description: Reset of the committed offsets, or of the start offsets of a share group. It is applied once for each id, when the group has no members. Until then, the condition OffsetsReset contains the reason, and autoscaling adds no members. In a cluster that was restored from a backup, a new resource for an existing group does not apply its first id.
                properties:
                  id:
                    description: Id of this reset. To reset the offsets again, set a new id. The group keeps the last id, so a ConsumerGroup that is created again does not repeat the reset.
                    maxLength: 128
                    minLength: 1
                    pattern: ^[a-zA-Z0-9._:-]+$
                    type: string
                  stopMembers:
                    description: 'Whether the operator scales autoscaling.targetRef to zero for the reset, and starts it again afterwards (default: false). It stays at zero while the group has other members.'
                    type: boolean
                  to:
                    description: 'Target position: exactly one of position, timestamp, offset and shiftBy.'
                    properties:
                      offset:
                        description: Offset in each partition, limited to existing records.
                        format: int64
                        minimum: 0
                        type: integer
                      position:
                        description: Earliest for the first record, or Latest for the end of each partition.
                        enum:
                        - Earliest
                        - Latest
                        type: string
                      shiftBy:
                        description: Number of records to move forward, or backward if negative, limited to existing records.
                        format: int64
                        type: integer
                      timestamp:
                        description: 'Time such as 2026-07-01T06:00:00Z: the first record at or after it, or the end if there is none.'
                        format: date-time
                        type: string
                    type: object
                    x-kubernetes-validations:
                    - message: exactly one of position, timestamp, offset and shiftBy is required
                      rule: '[has(self.position), has(self.timestamp), has(self.offset), has(self.shiftBy)].exists_one(isSet, isSet)'
                  topics:
                    description: 'Names of the topics to reset (default: spec.topics, or without it, all topics for which the group committed offsets). An entry such as "orders:3" resets only that partition. With "orders:3@1207", the reset is applied only while the group is at offset 1207 there.'
                    items:
                      maxLength: 280
                      minLength: 1
                      type: string
                    maxItems: 256
                    minItems: 1
                    type: array
                    x-kubernetes-list-type: set
                required:
                - id
                - to
                type: object
              stalledAfterSeconds:
                description: 'Seconds for which the members of a consumer group may leave a partition with unread records without a new commit, before the condition Stalled appears (default: 120). 0 turns the condition off. Another value also sets how long records or jobs may wait before the group no longer keeps up (consumer.patience.ms).'
                format: int32
                maximum: 604800
                minimum: 0
                type: integer
              topics:
                description: 'Names of the topics that the group is expected to read (default: all topics for which it committed offsets). Only these topics count for the lag. If the members do not read all of them, the group is reported as not Ready. A consumer group reads all new records of these topics, whatever its auto.offset.reset is; see the condition StartKnown. For consumers that never commit, turn that off with the config consumer.earliest.topics: "".'
                items:
                  maxLength: 249
                  minLength: 1
                  pattern: ^[a-zA-Z0-9._-]+$
                  type: string
                maxItems: 256
                type: array
                x-kubernetes-list-type: set
              type:
                description: 'Type of the group (default: Consumer). Consumer: each partition has one member, with either group protocol. Share: a queue, whose members share partitions and acknowledge single records; needs topics. Cannot change.'
                enum:
                - Consumer
                - Share
                type: string
            type: object
            x-kubernetes-validations:
            - message: the type of the group cannot change; create a ConsumerGroup with another id instead
              rule: (has(self.type) && self.type == 'Share') == (has(oldSelf.type) && oldSelf.type == 'Share')
            - message: 'type: Share needs topics'
              rule: '!has(self.type) || self.type != ''Share'' || (has(self.topics) && size(self.topics) > 0)'
            - message: 'deadLetterTopic needs type: Share'
              rule: '!has(self.deadLetterTopic) || (has(self.type) && self.type == ''Share'')'
            - message: offsetReset.stopMembers needs autoscaling.targetRef
              rule: '!has(self.offsetReset) || !has(self.offsetReset.stopMembers) || !self.offsetReset.stopMembers || has(self.autoscaling)'
          status:
            default:
              observedGeneration: -1
            description: The observed group.
            properties:
              assignor:
                description: Assignment strategy of the members (partition.assignment.strategy), or with group.protocol=consumer the brokers' assignor (group.remote.assignor).
                type: string
              conditions:
                description: 'Conditions. Ready: the group matches the spec, or has no members yet. Lagging: the group exceeds spec.maxLag. Both are Unknown while a partition cannot be read, for example without a leader. KeepingUp: records are committed in time; its reason is the verdict. StartKnown: partitions without a commit are read from their first record. AutoscalingBlocked: exists while the replicas stay as they are, because a rebalance could skip records. ScalingLimited: exists while the group misses autoscaling.targetSeconds or is about to, and more replicas will not come or not help; it names the limit. TooFewPartitions: exists while the topics keep the group below autoscaling.maxReplicas, and cannot grow. TargetPolled: exists while the operator may not watch the scaled workload or its pods. Stalled: exists while a partition does not advance; it is named PartitionStalled if Helm or Flux manages the resource. RecordsAtRisk: exists while retention is about to delete unread records, or a commit is beyond the end of its partition. RecordsLost: exists for a day after unread records were deleted. Moved: exists while the group reads a mirror; until its first member makes it True, nothing is scaled. DeadLettersReady: the brokers can write to spec.deadLetterTopic. ConsumerRefused: exists for some minutes after a Kafka consumer has tried to join a share group. OffsetsReset: the state of spec.offsetReset. Paused: the annotation millrace.dev/pause: "true" stops the operator for this resource.'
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
              desiredReplicas:
                description: Number of replicas that the load requires, within the limits of spec.autoscaling.
                format: int32
                type: integer
              groupId:
                description: Id of the group in Kafka.
                type: string
              lagRecords:
                description: Approximate number of records between the committed offsets and the ends of the partitions; exact when it does not change. A partition without a committed offset counts from its first record. A partition in which only markers of transactions and aborted records follow has no lag. In a share group, the records that are not finished yet, including those that members work on. Exact values are in the metrics.
                format: int64
                type: integer
              lagSeconds:
                description: Approximate age of the oldest unread record, in seconds; 0 if there is none.
                format: int64
                type: integer
              lostRecords:
                description: Number of records that were deleted before the group had committed them; absent if there are none.
                format: int64
                type: integer
              managedConfig:
                description: Names of the group configs that the operator has set.
                items:
                  type: string
                type: array
              memberCapacity:
                description: Approximate records per second that one member can read, for autoscaling.targetSeconds. It is measured while members have a backlog, and expires with a new pod template.
                format: double
                type: number
              members:
                description: Number of members.
                format: int32
                type: integer
              observedGeneration:
                description: The metadata.generation that the operator last processed.
                format: int64
                type: integer
              offsetReset:
                description: Last reset of offsets.
                properties:
                  completedAt:
                    description: Time of the reset.
                    format: date-time
                    type: string
                  id:
                    description: Id of the reset.
                    type: string
                  partitions:
                    description: Number of partitions.
                    format: int32
                    type: integer
                required:
                - completedAt
                - id
                - partitions
                type: object
              offsetResetHistory:
                description: Ids of earlier resets, which are not applied again, and the reset in progress.
                properties:
                  begun:
                    description: Reset in progress. It is written before the offsets, so that a reset is not applied twice if the operator stops.
                    properties:
                      committed:
                        description: Checksum of the committed offsets before the reset. Another checksum means that members have committed offsets since.
                        type: string
                      id:
                        description: Id of the reset.
                        type: string
                      startedAt:
                        description: Time when the reset started.
                        format: date-time
                        type: string
                    required:
                    - committed
                    - id
                    - startedAt
                    type: object
                  ids:
                    description: Ids of the last 16 resets, the latest first.
                    items:
                      maxLength: 128
                      type: string
                    maxItems: 16
                    type: array
                type: object
              scaling:
                description: Further measurements for autoscaling.targetSeconds.
                properties:
                  capacityBeforeRollout:
                    description: Approximate capacity of the members that a rollout has replaced in the last day. Slower members add no partitions.
                    format: double
                    type: number
                  highestCapacity:
                    description: Approximate highest memberCapacity of the last day. It decides whether a Topic needs more partitions.
                    format: double
                    type: number
                  highestSustainedRate:
                    description: Approximate highest records per second of the last day that each member has read without a backlog. A lower memberCapacity is a slowdown, and adds no partitions.
                    format: double
                    type: number
                  lastBacklog:
                    description: Approximate rates of a backlog in the last half hour. The next increase of the members is judged by them.
                    properties:
                      memberCapacity:
                        description: Records per second that one member with a backlog read.
                        format: double
                        type: number
                      members:
                        description: Number of members with partitions.
                        format: int32
                        type: integer
                      recordsPerSecond:
                        description: Records per second that all members read.
                        format: double
                        type: number
                    required:
                    - memberCapacity
                    - members
                    - recordsPerSecond
                    type: object
                  membersPerPod:
                    description: Number of members in each pod.
                    format: int32
                    type: integer
                  noGain:
                    description: An increase of the members that has not helped. It is removed when the group reads a quarter more.
                    properties:
                      fewerMembers:
                        description: Number of members before the increase.
                        format: int32
                        type: integer
                      members:
                        description: Number of members after the increase.
                        format: int32
                        type: integer
                      recordsPerSecond:
                        description: Records per second that all members read after the increase.
                        format: double
                        type: number
                    required:
                    - fewerMembers
                    - members
                    - recordsPerSecond
                    type: object
                  podTemplateHash:
                    description: The hash of the template of the pods that were measured, from their label.
                    type: string
                type: object
              stalledPartition:
                description: Partition that the condition Stalled names.
                properties:
                  client:
                    description: Client id and address of the last member that had the partition.
                    type: string
                  offset:
                    description: Offset of the first record that the group has not committed.
                    format: int64
                    type: integer
                  partition:
                    description: Number of the partition.
                    format: int32
                    type: integer
                  topic:
                    description: Name of the topic.
                    type: string
                required:
                - offset
                - partition
                - topic
                type: object
              state:
                description: 'State of the group by Kafka''s name: Stable, Empty, PreparingRebalance or CompletingRebalance, and with group.protocol=consumer Assigning or Reconciling. Absent if the group does not exist.'
                type: string
              stoppedTarget:
                description: The workload that the operator has scaled to zero. It gets one replica when autoscaling or this resource is removed.
                properties:
                  kind:
                    description: 'Kind of the object (default: Deployment). Rollout is the kind of Argo Rollouts.'
                    enum:
                    - Deployment
                    - StatefulSet
                    - Rollout
                    type: string
                  name:
                    description: Name of the object.
                    maxLength: 253
                    minLength: 1
                    type: string
                required:
                - name
                type: object
              verdict:
                description: 'Whether the group keeps up, as millrace groups list shows it: for example caught-up, keeping-up, catching-up, falling-behind, stalled, crashing or no-members.'
                type: string
              worstPartition:
                description: Partition with the largest lag.
                properties:
                  lagRecords:
                    description: Lag in records.
                    format: int64
                    type: integer
                  partition:
                    description: Number of the partition.
                    format: int32
                    type: integer
                  topic:
                    description: Name of the topic.
                    type: string
                required:
                - lagRecords
                - partition
                - topic
                type: object
            type: object
        required:
        - spec
        type: object
        x-kubernetes-validations:
        - message: the id of the group cannot change; create a new ConsumerGroup instead
          rule: '(has(self.spec.groupId) ? self.spec.groupId : self.metadata.name) == (has(oldSelf.spec.groupId) ? oldSelf.spec.groupId : oldSelf.metadata.name)'
    served: true
    storage: true
    subresources:
      status: {}
