{{- /*
Removes the groups for which the operator has the given metric. Its label namespace is that of the ConsumerGroup, so in a
namespace without that cluster, only the names of cluster and group can be compared.
*/}}
{{- define "millrace.unlessResource" -}}
unless on (namespace, app_kubernetes_io_instance, group)
label_replace({{ . }}, "app_kubernetes_io_instance", "$1", "cluster", "(.+)")
unless on (app_kubernetes_io_instance, group)
(label_replace({{ . }}, "app_kubernetes_io_instance", "$1", "cluster", "(.+)")
unless on (namespace, app_kubernetes_io_instance) millrace_ready)
{{- end }}
{{- /* The losses in dropped topics, and of groups that have had no consumer in the last hour and have no ConsumerGroup. */}}
{{- define "millrace.lossesOfStoppedGroups" -}}
label_replace(millrace_group_last_loss_timestamp_seconds, "group", "$1", "consumergroup", "(.+)")
unless on (namespace, app_kubernetes_io_instance, consumergroup) max_over_time(kafka_consumergroup_members[1h]) > 0
unless on (namespace, app_kubernetes_io_instance, group)
max_over_time(millrace_group_verdict{verdict=~"crashing|stalled|falling-behind|catching-up"}[1h])
{{ include "millrace.unlessResource" "millrace_consumer_group_members" }}
or millrace_group_last_loss_timestamp_seconds and millrace_group_topic_dropped
{{- end }}
{{- if include "millrace.monitors" (list . "rules") }}
{{- $rules := .Values.metrics.rules }}
{{- $runbook := printf "%s/blob/main/charts/millrace/RUNBOOK.md" .Chart.Home }}
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ include "millrace.name" . | quote }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "millrace.labels" . | nindent 4 }}
    {{- with include "millrace.prometheusLabels" (list . "rules") }}
    {{- . | nindent 4 }}
    {{- end }}
spec:
  groups:
    # The alerts on resources have keep_firing_for, and no label of the operator's pod, so that they outlast its replacement.
    - name: millrace
      rules:
        - alert: MillraceBrokerDown
          {{- if include "millrace.monitors" (list . "podMonitor") }}
          expr: up{job="{{ .Release.Namespace }}/{{ include "millrace.name" . }}-brokers"} == 0 or millrace_ready == 0
          {{- else }}
          # The label job is unknown without the chart's PodMonitor.
          expr: millrace_ready == 0
          {{- end }}
          for: 3m
          labels:
            severity: critical
          annotations:
            summary: {{ "'{{ $labels.namespace }}/{{ $labels.pod }} does not serve clients'" }}
            description: {{ "'Run: kubectl -n {{ $labels.namespace }} describe pod {{ $labels.pod }}'" }}
            runbook_url: {{ $runbook }}#millracebrokerdown
        - alert: MillraceBrokerMissing
          expr: sum by (namespace, app_kubernetes_io_instance) (kafka_controller_kafkacontroller_fencedbrokercount) > 0
          for: 2m
          labels:
            severity: warning
          annotations:
            summary: {{ "'{{ $value }} registered brokers of {{ $labels.namespace }}/{{ $labels.app_kubernetes_io_instance }} are not active'" }}
            runbook_url: {{ $runbook }}#millracebrokermissing
        - alert: MillraceNoActiveController
          expr: sum by (namespace, app_kubernetes_io_instance) (kafka_controller_kafkacontroller_activecontrollercount) == 0
          for: 1m
          labels:
            severity: critical
          annotations:
            summary: {{ "'{{ $labels.namespace }}/{{ $labels.app_kubernetes_io_instance }} has no active controller'" }}
            runbook_url: {{ $runbook }}#millracenoactivecontroller
        - alert: MillraceBrokerClusterUnreachable
          expr: max without (instance, pod) (millrace_broker_cluster_reachable == 0)
          for: 2m
          keep_firing_for: 5m
          labels:
            severity: critical
          annotations:
            summary: {{ "'the brokers of {{ $labels.namespace }}/{{ $labels.name }} do not respond to the operator'" }}
            runbook_url: {{ $runbook }}#millracebrokerclusterunreachable
        - alert: MillracePartitionsOffline
          expr: sum by (namespace, app_kubernetes_io_instance) (kafka_controller_kafkacontroller_offlinepartitionscount) > 0
          for: 2m
          labels:
            severity: critical
          annotations:
            summary: {{ "'{{ $value }} partitions of {{ $labels.namespace }}/{{ $labels.app_kubernetes_io_instance }} have no leader'" }}
            runbook_url: {{ $runbook }}#millracepartitionsoffline
        - alert: MillracePartitionsUnderMinIsr
          expr: sum by (namespace, app_kubernetes_io_instance) (kafka_server_replicamanager_underminisrpartitioncount) > 0
          for: 2m
          labels:
            severity: critical
          annotations:
            summary: {{ "'{{ $value }} partitions of {{ $labels.namespace }}/{{ $labels.app_kubernetes_io_instance }} reject writes with acks=all'" }}
            runbook_url: {{ $runbook }}#millracepartitionsunderminisr
        - alert: MillracePartitionsUnderReplicated
          expr: sum by (namespace, app_kubernetes_io_instance) (kafka_server_replicamanager_underreplicatedpartitions) > 0
          for: 10m
          labels:
            severity: warning
          annotations:
            summary: {{ "'{{ $value }} partitions of {{ $labels.namespace }}/{{ $labels.app_kubernetes_io_instance }} have replicas that are not in sync'" }}
            runbook_url: {{ $runbook }}#millracepartitionsunderreplicated
        - alert: MillraceUncleanLeaderElection
          expr: sum by (namespace, app_kubernetes_io_instance) (increase(kafka_controller_controllerstats_uncleanleaderelections_total[5m])) > 0
          labels:
            severity: critical
          annotations:
            summary: {{ "'partitions of {{ $labels.namespace }}/{{ $labels.app_kubernetes_io_instance }} may have lost records: their new leader may lack some'" }}
            runbook_url: {{ $runbook }}#millraceuncleanleaderelection
        - alert: MillraceMetadataUnsupported
          expr: millrace_unsupported_metadata > 0
          labels:
            severity: critical
          annotations:
            summary: {{ "'the cluster of {{ $labels.namespace }}/{{ $labels.pod }} has {{ $labels.kind }} that Millrace does not support'" }}
            runbook_url: {{ $runbook }}#millracemetadataunsupported
        - alert: MillraceReplicasRepaired
          # The second part is for a broker that has counted before its first scrape.
          expr: increase(millrace_repairs_total[1h]) > 0 or (millrace_repairs_total > 0 unless millrace_repairs_total offset 1h) or delta(millrace_metadata_log_repairs[1h]) > 0
          labels:
            severity: warning
          annotations:
            summary: {{ "'{{ $labels.namespace }}/{{ $labels.pod }} has repaired damaged or missing records from other replicas'" }}
            runbook_url: {{ $runbook }}#millracereplicasrepaired
        - alert: MillraceReplicasDamaged
          expr: millrace_damaged_partitions > 0
          for: 5m
          labels:
            severity: critical
          annotations:
            summary: {{ "'{{ $labels.namespace }}/{{ $labels.pod }} has {{ $value }} damaged replicas that it cannot repair'" }}
            runbook_url: {{ $runbook }}#millracereplicasdamaged
        - alert: MillraceRecordsLost
          # The second part is for a broker that has counted before its first scrape.
          expr: increase(millrace_lost_records_total[1h]) > 0 or (millrace_lost_records_total > 0 unless millrace_lost_records_total offset 1h)
          labels:
            severity: critical
          annotations:
            summary: {{ "'{{ $labels.namespace }}/{{ $labels.pod }} has removed records that may have been acknowledged'" }}
            runbook_url: {{ $runbook }}#millracerecordslost
        - alert: MillraceCompactionDelayed
          expr: millrace_compaction_delayed_partitions > 0
          for: 1h
          labels:
            severity: warning
          annotations:
            summary: {{ "'{{ $labels.namespace }}/{{ $labels.pod }} keeps the tombstones of {{ $value }} partitions for an absent replica'" }}
            runbook_url: {{ $runbook }}#millracecompactiondelayed
        - alert: MillraceTransactionHanging
          # The broker knows which age is too high. The alert names its oldest transaction.
          expr: >-
            millrace_open_transaction_age_seconds
            == on (namespace, pod) group_left max by (namespace, pod) (millrace_open_transaction_age_seconds)
            and on (namespace, pod) kafka_server_replicamanager_partitionswithlatetransactionscount > 0
          for: 1m
          labels:
            severity: critical
          annotations:
            summary: {{ "'a transaction of producer {{ $labels.producer_id }} has blocked {{ $labels.topic }}-{{ $labels.partition }} of {{ $labels.namespace }}/{{ $labels.app_kubernetes_io_instance }} for {{ $value | humanizeDuration }}'" }}
            runbook_url: {{ $runbook }}#millracetransactionhanging
        - alert: MillraceDiskLow
          expr: millrace_disk_free_bytes / millrace_disk_size_bytes < 0.15
          for: 5m
          labels:
            severity: warning
          annotations:
            summary: {{ "'{{ $value | humanizePercentage }} of the disk of {{ $labels.namespace }}/{{ $labels.pod }} is free ({{ $labels.directory }})'" }}
            runbook_url: {{ $runbook }}#millracedisklow
        - alert: MillraceDiskFullWithinADay
          # Retention deletes whole segments, so that only the trend over hours is meaningful. A disk that stays near a peak
          # of the last eight days follows its usual cycle, unless that peak has left it less than 15 %, or its forecast is
          # worse than all of those days by a tenth of the disk.
          expr: >-
            millrace_disk_free_bytes / millrace_disk_size_bytes < 0.5
            and predict_linear(millrace_disk_free_bytes[6h], 24 * 3600) < 0
            unless on (namespace, pod, directory) (
            max by (namespace, pod, directory) (max_over_time((millrace_disk_size_bytes - millrace_disk_free_bytes)[8d:10m] offset 12h))
            > max by (namespace, pod, directory) (millrace_disk_size_bytes - 1.1 * millrace_disk_free_bytes)
            < 0.85 * max by (namespace, pod, directory) (millrace_disk_size_bytes)
            and min by (namespace, pod, directory) (predict_linear(millrace_disk_free_bytes[6h], 24 * 3600) + millrace_disk_size_bytes / 10)
            > min by (namespace, pod, directory) (min_over_time(predict_linear(millrace_disk_free_bytes[6h], 24 * 3600)[8d:30m] offset 12h)))
          for: 30m
          labels:
            severity: warning
          annotations:
            summary: {{ "'the disk of {{ $labels.namespace }}/{{ $labels.pod }} will be full within 24 hours ({{ $labels.directory }})'" }}
            runbook_url: {{ $runbook }}#millracediskfullwithinaday
        - alert: MillraceStorageErrors
          expr: increase(millrace_storage_errors_total[5m]) > 0
          labels:
            severity: critical
          annotations:
            summary: {{ "'{{ $labels.namespace }}/{{ $labels.pod }} cannot read or write records in {{ $labels.directory }}'" }}
            runbook_url: {{ $runbook }}#millracestorageerrors
        - alert: MillraceVolumeClaimDeleted
          expr: max without (instance, pod) (millrace_broker_cluster_volume_claim_deleted == 1)
          keep_firing_for: 5m
          labels:
            severity: critical
          annotations:
            summary: {{ "'a broker of {{ $labels.namespace }}/{{ $labels.name }} loses its volume when its pod stops, because the claim was deleted'" }}
            runbook_url: {{ $runbook }}#millracevolumeclaimdeleted
        - alert: MillraceControllersNotSpread
          # With the other reasons, Kubernetes may have no other node or zone.
          expr: max by (namespace, name) (millrace_resource_warning{condition="Spread", reason=~"MajorityOnOneNode|MajorityInOneZone"})
          for: 30m
          keep_firing_for: 5m
          labels:
            severity: warning
          annotations:
            summary: {{ "'one node or zone has a majority of the controllers of {{ $labels.namespace }}/{{ $labels.name }}'" }}
            runbook_url: {{ $runbook }}#millracecontrollersnotspread
        - alert: MillraceBackupOutdated
          # A broker that is cut off knows only older restore points.
          expr: >-
            min by (namespace, app_kubernetes_io_instance) (millrace_backup_point_age_seconds)
            > 3 * max by (namespace, app_kubernetes_io_instance) (millrace_backup_interval_seconds)
          for: 2m
          labels:
            severity: critical
          annotations:
            summary: {{ "'the newest complete restore point of {{ $labels.namespace }}/{{ $labels.app_kubernetes_io_instance }} is {{ $value | humanizeDuration }} old'" }}
            runbook_url: {{ $runbook }}#millracebackupoutdated
        - alert: MillraceBackupFenced
          expr: max by (namespace, app_kubernetes_io_instance) (millrace_backup_fenced) == 1
          for: 2m
          labels:
            severity: critical
          annotations:
            summary: {{ "'{{ $labels.namespace }}/{{ $labels.app_kubernetes_io_instance }} writes no backup, because another copy of the cluster owns it'" }}
            runbook_url: {{ $runbook }}#millracebackupfenced
        - alert: MillraceBackupNotLatest
          expr: max by (namespace, app_kubernetes_io_instance) (millrace_backup_not_latest) == 1
          for: 2m
          labels:
            severity: warning
          annotations:
            summary: {{ "'{{ $labels.namespace }}/{{ $labels.app_kubernetes_io_instance }} has a backup that a restore from latest would not select'" }}
            runbook_url: {{ $runbook }}#millracebackupnotlatest
        - alert: MillraceBackupObjectsLost
          # The second part is for a broker that has counted before its first scrape.
          expr: increase(millrace_backup_lost_objects_total[1h]) > 0 or (millrace_backup_lost_objects_total > 0 unless millrace_backup_lost_objects_total offset 1h)
          labels:
            severity: critical
          annotations:
            summary: {{ "'{{ $labels.namespace }}/{{ $labels.pod }} has found that objects of its backup are missing or damaged'" }}
            runbook_url: {{ $runbook }}#millracebackupobjectslost
        - alert: MillraceBackupDiverged
          # The second part is for a broker that has counted before its first scrape.
          expr: increase(millrace_backup_diverged_partitions_total[1h]) > 0 or (millrace_backup_diverged_partitions_total > 0 unless millrace_backup_diverged_partitions_total offset 1h)
          labels:
            severity: critical
          annotations:
            summary: {{ "'partitions of {{ $labels.namespace }}/{{ $labels.pod }} have lost records that are still in the backup'" }}
            runbook_url: {{ $runbook }}#millracebackupdiverged
        - alert: MillraceRestoreStalled
          expr: max by (namespace, app_kubernetes_io_instance) (millrace_restore_stalled) == 1
          for: 10m
          labels:
            severity: critical
          annotations:
            summary: {{ "'a restore in {{ $labels.namespace }}/{{ $labels.app_kubernetes_io_instance }} makes no progress, and its topics have no backup'" }}
            runbook_url: {{ $runbook }}#millracerestorestalled
        - alert: MillraceMirrorFailing
          expr: max by (namespace, app_kubernetes_io_instance, topic, problem) (millrace_mirror_problem) > 0
          for: 5m
          labels:
            severity: warning
          annotations:
            summary: {{ "'the mirror {{ $labels.topic }} of {{ $labels.namespace }}/{{ $labels.app_kubernetes_io_instance }} needs attention: {{ $labels.problem }}'" }}
            runbook_url: {{ $runbook }}#millracemirrorfailing
        - alert: MillraceProduceFailing
          expr: >-
            sum by (namespace, app_kubernetes_io_instance, topic) (rate(kafka_server_brokertopicmetrics_failedproducerequests_total[5m]))
            / sum by (namespace, app_kubernetes_io_instance, topic) (rate(kafka_server_brokertopicmetrics_totalproducerequests_total[5m])) > 0.01
          for: 5m
          labels:
            severity: warning
          annotations:
            summary: {{ "'{{ $value | humanizePercentage }} of the writes to {{ $labels.topic }} in {{ $labels.namespace }}/{{ $labels.app_kubernetes_io_instance }} fail'" }}
            runbook_url: {{ $runbook }}#millraceproducefailing
        - alert: MillraceSyncsSlow
          # A disk that reaches its limit lets syncs wait. A few slow ones on a quiet broker are no limit.
          expr: >-
            rate(millrace_sync_duration_seconds_sum[5m]) / rate(millrace_sync_duration_seconds_count[5m]) > 0.1
            and rate(millrace_sync_duration_seconds_sum[5m]) > 0.5
          for: 10m
          labels:
            severity: warning
          annotations:
            summary: {{ "'writes to {{ $labels.namespace }}/{{ $labels.pod }} wait {{ $value | humanizeDuration }} for each sync of {{ $labels.directory }}'" }}
            runbook_url: {{ $runbook }}#millracesyncsslow
        - alert: MillraceProduceSlow
          expr: >-
            histogram_quantile(0.99, sum by (namespace, app_kubernetes_io_instance, le)
            (rate(millrace_request_duration_seconds_bucket{api="Produce"}[5m]))) > 1
          for: 10m
          labels:
            severity: warning
          annotations:
            summary: {{ "'1 % of the writes to {{ $labels.namespace }}/{{ $labels.app_kubernetes_io_instance }} take longer than {{ $value | humanizeDuration }}'" }}
            runbook_url: {{ $runbook }}#millraceproduceslow
        - alert: MillraceConsumerGroupStalled
          expr: max by (namespace, name) (millrace_resource_warning{condition="Stalled"})
          for: 5m
          keep_firing_for: 5m
          labels:
            severity: warning
          annotations:
            summary: {{ "'a partition of ConsumerGroup {{ $labels.namespace }}/{{ $labels.name }} does not advance'" }}
            runbook_url: {{ $runbook }}#millraceconsumergroupstalled
        - alert: MillraceConsumerGroupScalingLimited
          expr: max by (namespace, name) (millrace_resource_warning{condition="ScalingLimited", reason!="Backlog"})
          for: 5m
          keep_firing_for: 5m
          labels:
            severity: warning
          annotations:
            summary: {{ "'autoscaling cannot meet the targetSeconds of ConsumerGroup {{ $labels.namespace }}/{{ $labels.name }}'" }}
            runbook_url: {{ $runbook }}#millraceconsumergroupscalinglimited
        - alert: MillraceUnreadRecordsAtRisk
          expr: max by (namespace, app_kubernetes_io_instance, consumergroup, topic) (millrace_group_partitions_at_risk) > 0
          for: 1m
          labels:
            severity: warning
          annotations:
            summary: {{ "'retention will soon delete records of {{ $labels.topic }} that group {{ $labels.consumergroup }} of {{ $labels.namespace }}/{{ $labels.app_kubernetes_io_instance }} has not read'" }}
            runbook_url: {{ $runbook }}#millraceunreadrecordsatrisk
        - alert: MillraceUnreadRecordsDeleted
          expr: >-
            time() - max by (namespace, app_kubernetes_io_instance, consumergroup, topic) (millrace_group_last_loss_timestamp_seconds) < 3600
            unless on (namespace, app_kubernetes_io_instance, consumergroup, topic) (
            {{- include "millrace.lossesOfStoppedGroups" . | nindent 12 }}
            )
          labels:
            severity: critical
          annotations:
            summary: {{ "'records of {{ $labels.topic }} were deleted before group {{ $labels.consumergroup }} of {{ $labels.namespace }}/{{ $labels.app_kubernetes_io_instance }} had read them'" }}
            runbook_url: {{ $runbook }}#millraceunreadrecordsdeleted
        - alert: MillraceStoppedGroupLosesRecords
          expr: >-
            time() - max by (namespace, app_kubernetes_io_instance, consumergroup, topic) (
            {{- include "millrace.lossesOfStoppedGroups" . | nindent 12 }}
            ) < 3600
          labels:
            severity: warning
          annotations:
            summary: {{ "'records of {{ $labels.topic }} were deleted while group {{ $labels.consumergroup }} of {{ $labels.namespace }}/{{ $labels.app_kubernetes_io_instance }} had no consumer'" }}
            runbook_url: {{ $runbook }}#millracestoppedgrouplosesrecords
        - alert: MillraceCommitBeyondEnd
          expr: max by (namespace, app_kubernetes_io_instance, consumergroup, topic) (max_over_time(millrace_group_partitions_beyond_end[15m])) > 0
          labels:
            severity: warning
          annotations:
            summary: {{ "'group {{ $labels.consumergroup }} of {{ $labels.namespace }}/{{ $labels.app_kubernetes_io_instance }} can skip new records of {{ $labels.topic }}'" }}
            runbook_url: {{ $runbook }}#millracecommitbeyondend
        - alert: MillraceJobsDeleted
          expr: time() - max by (namespace, app_kubernetes_io_instance, group, topic) (max_over_time(millrace_share_group_last_loss_timestamp_seconds[1h])) < 3600
          labels:
            severity: critical
          annotations:
            summary: {{ "'jobs of {{ $labels.topic }} were deleted before queue {{ $labels.group }} of {{ $labels.namespace }}/{{ $labels.app_kubernetes_io_instance }} had finished them'" }}
            runbook_url: {{ $runbook }}#millracejobsdeleted
        - alert: MillraceQueueLimitReached
          expr: max by (namespace, app_kubernetes_io_instance, group, topic, limit) (millrace_share_group_limit_reached) > 0
          for: 5m
          labels:
            severity: warning
          annotations:
            summary: {{ "'a queue on {{ $labels.topic }} of {{ $labels.namespace }}/{{ $labels.app_kubernetes_io_instance }} has reached its limit for {{ $labels.limit }}'" }}
            runbook_url: {{ $runbook }}#millracequeuelimitreached
        - alert: MillraceConsumerGroupLagging
          expr: max without (instance, pod) (millrace_consumer_group_lagging == 1)
          for: 5m
          keep_firing_for: 5m
          labels:
            severity: warning
          annotations:
            summary: {{ "'group {{ $labels.group }} of {{ $labels.namespace }}/{{ $labels.name }} exceeds its maxLag'" }}
            description: {{ "'Run: kubectl -n {{ $labels.namespace }} describe consumergroup {{ $labels.name }}'" }}
            runbook_url: {{ $runbook }}#millraceconsumergrouplagging
        {{- if gt (int $rules.lagSeconds) 0 }}
        # A ConsumerGroup's maxLag replaces lagSeconds. The subquery bridges the move of a coordinator.
        - alert: MillraceConsumerGroupBehind
          expr: >-
            max by (namespace, app_kubernetes_io_instance, group) (max_over_time((
            (millrace_group_wait_seconds > {{ int $rules.lagSeconds }}
            and ignoring (verdict) millrace_group_verdict{verdict=~"falling-behind|blocked|stalled|no-members"}
            unless on (namespace, app_kubernetes_io_instance, group) millrace_share_group_members)
            {{- include "millrace.unlessResource" "millrace_consumer_group_lagging" | nindent 12 }}
            or millrace_group_wait_seconds and ignoring (verdict) millrace_group_verdict{verdict="crashing"}
            )[1m:15s]))
          for: 5m
          labels:
            severity: warning
          annotations:
            summary: {{ `'group {{ $labels.group }} of {{ $labels.namespace }}/{{ $labels.app_kubernetes_io_instance }} is {{ if $value }}{{ $value | humanizeDuration }} {{ end }}behind{{ with printf "millrace_group_verdict{namespace=%q,app_kubernetes_io_instance=%q,group=%q,verdict=~%q}" $labels.namespace $labels.app_kubernetes_io_instance $labels.group "falling-behind|blocked|stalled|no-members|crashing" | query }}: {{ . | first | label "verdict" }}{{ end }}'` }}
            runbook_url: {{ $runbook }}#millraceconsumergroupbehind
        # A new coordinator measures a queue again, so the age of the jobs decides unless the verdict excuses it.
        - alert: MillraceShareGroupBehind
          expr: >-
            max by (namespace, app_kubernetes_io_instance, group) (max_over_time((
            millrace_share_group_oldest_record_age_seconds > {{ int $rules.lagSeconds }}
            unless on (namespace, app_kubernetes_io_instance, group) millrace_group_verdict{verdict=~"caught-up|keeping-up|catching-up"}
            {{- include "millrace.unlessResource" "millrace_consumer_group_lagging" | nindent 12 }}
            )[1m:15s]))
          for: 5m
          labels:
            severity: warning
          annotations:
            summary: {{ "'a record of share group {{ $labels.group }} of {{ $labels.namespace }}/{{ $labels.app_kubernetes_io_instance }} is not finished after {{ $value | humanizeDuration }}'" }}
            runbook_url: {{ $runbook }}#millracesharegroupbehind
        - alert: MillraceShareGroupWithoutMembers
          expr: >-
            sum by (namespace, app_kubernetes_io_instance, group) (millrace_share_group_lag) > 0
            and on (namespace, app_kubernetes_io_instance, group)
            max by (namespace, app_kubernetes_io_instance, group) (millrace_share_group_members) == 0
            {{- include "millrace.unlessResource" "millrace_consumer_group_lagging" | nindent 12 }}
          for: 15m
          labels:
            severity: warning
          annotations:
            summary: {{ "'{{ $value }} records wait for share group {{ $labels.group }} of {{ $labels.namespace }}/{{ $labels.app_kubernetes_io_instance }}, which has no members'" }}
            runbook_url: {{ $runbook }}#millracesharegroupwithoutmembers
        {{- end }}
        {{- /* helm upgrade --reuse-values does not add the defaults of new values. */}}
        {{- $jobSeconds := int (hasKey $rules "jobSeconds" | ternary $rules.jobSeconds 3600) }}
        {{- if gt $jobSeconds 0 }}
        - alert: MillraceJobUnfinished
          expr: >-
            max by (namespace, app_kubernetes_io_instance, group) (millrace_share_group_oldest_record_age_seconds) > {{ $jobSeconds }}
            and on (namespace, app_kubernetes_io_instance, group) millrace_group_verdict{verdict="keeping-up"}
            {{- include "millrace.unlessResource" "millrace_consumer_group_lagging" | nindent 12 }}
          for: 5m
          keep_firing_for: 5m
          labels:
            severity: warning
          annotations:
            summary: {{ "'queue {{ $labels.group }} of {{ $labels.namespace }}/{{ $labels.app_kubernetes_io_instance }} keeps up, but a job is not finished after {{ $value | humanizeDuration }}'" }}
            runbook_url: {{ $runbook }}#millracejobunfinished
        {{- end }}
        - alert: MillraceDeadLettersWaiting
          expr: sum by (namespace, app_kubernetes_io_instance, group) (millrace_share_group_dead_letters_waiting) > 0
          for: 5m
          labels:
            severity: warning
          annotations:
            summary: {{ "'{{ $value }} dead letters of share group {{ $labels.group }} of {{ $labels.namespace }}/{{ $labels.app_kubernetes_io_instance }} cannot be stored'" }}
            runbook_url: {{ $runbook }}#millracedeadletterswaiting
        # A counter would miss the first failure of a queue, with which its series begins.
        - alert: MillraceJobsFailed
          expr: time() - max by (namespace, app_kubernetes_io_instance, group) (max_over_time(millrace_share_group_last_failure_timestamp_seconds[15m])) < 900
          labels:
            severity: warning
          annotations:
            summary: {{ "'jobs of queue {{ $labels.group }} of {{ $labels.namespace }}/{{ $labels.app_kubernetes_io_instance }} have failed for good'" }}
            runbook_url: {{ $runbook }}#millracejobsfailed
        - alert: MillraceScheduledJobsLate
          expr: max by (namespace, app_kubernetes_io_instance, topic) (millrace_scheduled_overdue_seconds > 60 or millrace_scheduled_unloaded_partitions > 0)
          for: 5m
          labels:
            severity: warning
          annotations:
            summary: {{ "'Scheduled jobs of {{ $labels.namespace }}/{{ $labels.app_kubernetes_io_instance }} are not sent'" }}
            runbook_url: {{ $runbook }}#millracescheduledjobslate
        {{- /* helm upgrade --reuse-values does not add the defaults of new values. */}}
        {{- $days := int ($rules.certificateDays | default 14) }}
        - alert: MillraceCertificateExpiring
          expr: min by (namespace, app_kubernetes_io_instance, listener, store) (millrace_certificate_expiry_timestamp_seconds) - time() < {{ $days }} * 86400
          for: 10m
          labels:
            severity: warning
          annotations:
            summary: {{ "'a certificate in the {{ $labels.store }} of listener {{ $labels.listener }} of {{ $labels.namespace }}/{{ $labels.app_kubernetes_io_instance }} expires in {{ $value | humanizeDuration }}'" }}
            runbook_url: {{ $runbook }}#millracecertificateexpiring
        - alert: MillraceUserCertificateExpiring
          expr: min by (namespace, name) (millrace_user_certificate_expiry_timestamp_seconds) - time() < {{ $days }} * 86400
          for: 10m
          keep_firing_for: 5m
          labels:
            severity: warning
          annotations:
            summary: {{ "'the certificate of User {{ $labels.namespace }}/{{ $labels.name }} expires in {{ $value | humanizeDuration }}'" }}
            runbook_url: {{ $runbook }}#millraceusercertificateexpiring
        - alert: MillraceCertificateFilesInvalid
          expr: millrace_certificate_files_invalid == 1
          for: 5m
          labels:
            severity: warning
          annotations:
            summary: {{ "'{{ $labels.namespace }}/{{ $labels.pod }} cannot use the new certificates of listener {{ $labels.listener }}'" }}
            runbook_url: {{ $runbook }}#millracecertificatefilesinvalid
        - alert: MillraceLoginsFailing
          expr: >-
            sum by (namespace, app_kubernetes_io_instance, listener, reason)
            (rate(kafka_server_socket_server_metrics_failed_authentication_total[5m])
            or rate(millrace_connections_refused_total{reason="certificate"}[5m])) * 60 > 1
          for: 10m
          labels:
            severity: warning
          annotations:
            summary: {{ "'{{ $value | humanize }} logins a minute fail on listener {{ $labels.listener }} of {{ $labels.namespace }}/{{ $labels.app_kubernetes_io_instance }} ({{ $labels.reason }})'" }}
            runbook_url: {{ $runbook }}#millraceloginsfailing
        # On average, one connection waits for half of the time.
        - alert: MillraceClientsThrottled
          # The client is no label, because clients that take turns would restart the half hour.
          expr: sum by (namespace, app_kubernetes_io_instance, quota) (rate(millrace_throttle_seconds_total[5m])) > 0.5
          for: 30m
          labels:
            severity: warning
          annotations:
            summary: {{ `'clients of {{ $labels.namespace }}/{{ $labels.app_kubernetes_io_instance }} keep exceeding their quota ({{ $labels.quota }}){{ with printf "topk(1, sum by (client) (rate(millrace_client_throttle_seconds_total{namespace=%q,app_kubernetes_io_instance=%q,quota=%q}[5m])) > 0)" $labels.namespace $labels.app_kubernetes_io_instance $labels.quota | query }}: {{ . | first | label "client" }}{{ end }}'` }}
            runbook_url: {{ $runbook }}#millraceclientsthrottled
        - alert: MillraceResourceNotReady
          expr: max without (instance, pod) (millrace_resource_ready == 0)
          for: {{ $rules.notReadyFor }}
          keep_firing_for: 5m
          labels:
            severity: warning
          annotations:
            summary: {{ "'{{ $labels.kind }} {{ $labels.namespace }}/{{ $labels.name }} is not Ready'" }}
            description: {{ "'Run: kubectl -n {{ $labels.namespace }} describe {{ $labels.kind }} {{ $labels.name }}'" }}
            runbook_url: {{ $runbook }}#millraceresourcenotready
        # Failed reconciles are repeated at least every five minutes.
        - alert: MillraceOperatorFailing
          expr: sum by (namespace, kind, class) (increase(millrace_reconcile_errors_total[15m])) > 0
          for: 30m
          labels:
            severity: warning
          annotations:
            summary: {{ "'reconciles of {{ $labels.kind }} keep failing ({{ $labels.class }})'" }}
            runbook_url: {{ $runbook }}#millraceoperatorfailing
        - alert: MillraceOperatorStuck
          expr: time() - millrace_reconcile_oldest_start_timestamp_seconds > 600
          labels:
            severity: warning
          annotations:
            summary: {{ "'a reconcile of {{ $labels.kind }} has been running for {{ $value | humanizeDuration }}'" }}
            runbook_url: {{ $runbook }}#millraceoperatorstuck
        - alert: MillraceOperatorGone
          {{- if include "millrace.monitors" (list . "podMonitor") }}
          expr: absent(millrace_reconcile_total{namespace="{{ .Release.Namespace }}", pod=~"{{ include "millrace.name" . }}-operator-.+"})
          {{- else }}
          # The labels are unknown without the chart's PodMonitor.
          expr: absent(millrace_reconcile_total)
          {{- end }}
          for: 5m
          labels:
            severity: critical
          annotations:
            summary: Prometheus has no metrics of the operator
            runbook_url: {{ $runbook }}#millraceoperatorgone
{{- end }}
