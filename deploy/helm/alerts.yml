# Alert rules for Prometheus. docs/operations/alerts.md describes each alert. Every node serves it at /docs/operations/alerts.
#
# The rules assume that the labels `job` and, if present, `namespace` identify a cluster, and that `job` contains "coracle".
groups:
  - name: coracle-cluster
    rules:
      - alert: CoracleNoLeader
        expr: max by (namespace, job) (coracle_server_has_leader) == 0
        for: 15s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} has no leader: writes and session renewals fail"
      - alert: CoracleCommitsStalled
        expr: max by (namespace, job) (coracle_commits_stalled) == 1
        for: 15s
        labels: {severity: critical}
        annotations:
          summary: "The leader of {{ $labels.job }} cannot commit: writes fail"
      - alert: CoracleReplicasDiverge
        expr: max by (namespace, job) (coracle_diverged) == 1
        labels: {severity: critical}
        annotations:
          summary: "Members of {{ $labels.job }} have different data at the same revision"
      - alert: CoracleSplitBrain
        expr: >-
          count by (namespace, job) (count by (namespace, job, cluster_id) (coracle_cluster_info)) > 1
          or count by (namespace, job) (count by (namespace, job, incarnation) (coracle_cluster_info{incarnation!=""})) > 1
          or sum by (namespace, job) (coracle_is_leader) > 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The nodes of {{ $labels.job }} form more than one cluster: a lock can have two holders"
      - alert: CoracleNoNodeAnswers
        expr: max by (namespace, job) (up{job=~".*coracle.*"}) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "No node of {{ $labels.job }} can be scraped"
      - alert: CoracleNodeDown
        expr: up{job=~".*coracle.*"} == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot be scraped"
      - alert: CoracleNodeCutOff
        expr: (coracle_server_has_leader == 0 or coracle_server_can_serve == 0) and on (namespace, job) coracle_is_leader == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has lost contact with the leader or is behind it, while other nodes serve"
      - alert: CoracleMemberDown
        expr: max by (namespace, job, name) (coracle_member_up and on (namespace, job, instance) coracle_is_leader == 1) == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "The leader of {{ $labels.job }} cannot reach member {{ $labels.name }}"
      - alert: CoracleMemberLags
        expr: max by (namespace, job, name) (coracle_member_lag_entries and coracle_member_up == 1) > 10000
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Member {{ $labels.name }} of {{ $labels.job }} is reachable but is not catching up with the leader"
      - alert: CoracleReplacedClusterRuns
        expr: rate(coracle_restore_conflicts_total[3m]) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has contacted a second cluster that runs on the same restored data"
      - alert: CoracleLeaderChangesOften
        expr: max by (namespace, job) (increase(coracle_leader_changes_total[1h])) > 12
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} has changed its leader more than 12 times in an hour"
      - alert: CoracleClockOff
        expr: max by (namespace, job, member) (abs(coracle_clock_ahead_seconds)) > 60
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The clock of member {{ $labels.member }} of {{ $labels.job }} is off by more than a minute"

  - name: coracle-room
    rules:
      - alert: CoracleDiskFull
        expr: coracle_log_full == 1 or coracle_state_full == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has no disk space for its log or its checkpoint"
      - alert: CoracleDiskFillsUp
        expr: coracle_disk_free_bytes / coracle_disk_size_bytes < 0.15
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.instance }} has {{ $value | humanizePercentage }} left"
      - alert: CoracleDiskSlow
        expr: histogram_quantile(0.99, rate(coracle_wal_fsync_duration_seconds_bucket[5m])) > 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The p99 fsync latency exceeds 100 ms on {{ $labels.instance }}"
      - alert: CoracleCheckpointOld
        expr: coracle_checkpoint_age_seconds > 600
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has not written a checkpoint for more than 10 minutes, and its log is growing"
      - alert: CoracleHistoryMissing
        expr: coracle_history_missing_changes > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} lacks {{ $value }} changes of the history, and cannot serve those revisions"
      - alert: CoracleQuotaFull
        expr: >-
          max by (namespace, job) (coracle_quota_full) == 1
          or sum by (namespace, job) (increase(coracle_rejected_requests_total{reason="quota_exceeded"}[5m])) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} rejects writes because its storage quota is full"
      - alert: CoracleQuotaNearlyUsed
        expr: max by (namespace, job) (coracle_state_bytes / coracle_quota_bytes) > 0.8
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} has used {{ $value | humanizePercentage }} of its quota"
      - alert: CoracleQuotaExceedsMemory
        expr: coracle_quota_fits_memory == 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} may run out of memory before the storage quota is reached"

  - name: coracle-clients
    rules:
      - alert: CoracleRequestsFail
        expr: >-
          sum by (namespace, job, instance) (rate(coracle_http_requests_total{status=~"5..", route!~"/livez|/readyz|/metrics"}[5m]))
          / sum by (namespace, job, instance) (rate(coracle_http_requests_total{route!~"/livez|/readyz|/metrics"}[5m])) > 0.05
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} fails {{ $value | humanizePercentage }} of its requests"
      - alert: CoracleRequestsRejected
        expr: >-
          sum by (namespace, job, instance, reason) (
            increase(coracle_rejected_requests_total{reason=~"overloaded|no_leader|commit_timeout|disk_full"}[5m])
          ) > 0
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} keeps rejecting requests with {{ $labels.reason }}"
      - alert: CoracleLimitReached
        expr: >-
          sum by (namespace, job, instance, reason) (
            increase(coracle_rejected_requests_total{reason=~"too_many_waiters|too_many_streams|too_many_in_flight"}[5m])
          ) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} keeps rejecting requests with {{ $labels.reason }}"
      - alert: CoracleRoleLimitReached
        expr: sum by (namespace, job) (increase(coracle_access_limited_total[5m])) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "A client of {{ $labels.job }} keeps exceeding a limit of its role"
      - alert: CoracleConnectionsRefused
        expr: rate(coracle_connections_refused_total[5m]) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is refusing client connections because it has reached its connection limit"
      - alert: CoracleQueueFull
        expr: >-
          sum by (namespace, job, reason) (
            increase(coracle_rejected_requests_total{reason=~"queue_full|topic_full"}[5m])
          ) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} keeps rejecting messages with {{ $labels.reason }}"
      - alert: CoracleQueueStuck
        expr: max by (namespace, job, queue) (coracle_named_queue_problem{kind=~"no_consumer|paused|backlog|hung_delivery"})
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Messages are stuck in queue {{ $labels.queue }} of {{ $labels.job }}"

  - name: coracle-consumers
    rules:
      - alert: CoracleUnnamedQueueStuck
        expr: >-
          max by (namespace, job) (
            coracle_problems{family="queues",kind=~"no_consumer|paused|backlog|hung_delivery"}
            unless on (namespace, job, kind) coracle_named_queue_problem
          )
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Messages are stuck in a queue of {{ $labels.job }}"
      - alert: CoracleNeedsAttention
        expr: >-
          max by (namespace, job, family, kind) (
            coracle_problems{kind=~"full|no_healthy_instance|deadlock|waiters|overdue_hold|stalled|unhealthy_instances|late_generation|broken_generation"}
            or coracle_problems{family="services",kind="unlisted_losses"}
          )
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The {{ $labels.family }} of {{ $labels.job }} have a problem of the kind {{ $labels.kind }}"
      - alert: CoracleQueueBacklogGrows
        expr: >-
          max by (namespace, job) (
            coracle_queue_messages{state="ready"} > 10000 and deriv(coracle_queue_messages{state="ready"}[10m]) > 0
          )
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The queues of {{ $labels.job }} fill faster than they are consumed"
      - alert: CoracleDeadLetters
        expr: >-
          max by (namespace, job) (
            coracle_queue_messages{state="dead"} > coracle_queue_messages{state="dead"} offset 15m
            or coracle_subscription_dead_messages > coracle_subscription_dead_messages offset 15m
          )
        labels: {severity: warning}
        annotations:
          summary: "Consumers of {{ $labels.job }} failed on messages, which are now dead letters"
      - alert: CoracleQueueDropsMessages
        expr: max by (namespace, job) (coracle_problems{family="queues",kind=~"dropped_messages|unlisted_losses"})
        labels: {severity: warning}
        annotations:
          summary: "A queue of {{ $labels.job }} dropped messages that were not consumed"
      - alert: CoracleSubscriptionLags
        expr: max by (namespace, job) (coracle_problems{family="topics",kind=~"no_consumer|backlog"})
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "A subscription of {{ $labels.job }} is not keeping up"
      - alert: CoracleSubscriptionLosesMessages
        expr: max by (namespace, job) (coracle_problems{family="topics",kind=~"dropped_messages|unlisted_losses"})
        labels: {severity: warning}
        annotations:
          summary: "Retention removed messages that a subscription of {{ $labels.job }} had not consumed"
      - alert: CoracleWatchersLag
        expr: >-
          increase(coracle_lagged_total[15m]) > 0
          or increase(coracle_etcd_watches_compacted_total[15m]) > 0
          or increase(coracle_unsent_dropped_total[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} dropped watchers or responses because clients fell behind"

  # The run counts are sums over the existing schedules. They fall when one is deleted, so these rules compare with their minimum.
  # They use the highest count of any node, because a new member starts at 0. last_over_time bridges an outage of up to a day.
  - name: coracle-schedules
    rules:
      - alert: CoracleScheduleLate
        expr: min by (namespace, job) (coracle_schedule_late_seconds) > 60
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A schedule of {{ $labels.job }} is more than a minute late in firing"
      - alert: CoracleScheduleBlocked
        expr: max by (namespace, job) (coracle_problems{kind="schedule_blocked"} and on (namespace, job, instance) coracle_is_leader == 1)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A schedule of {{ $labels.job }} is not starting its runs"
      - alert: CoracleScheduleMissed
        expr: >-
          max by (namespace, job) (coracle_schedule_runs{result="missed"})
          > min_over_time(max by (namespace, job) (last_over_time(coracle_schedule_runs{result="missed"}[1d]))[15m:1m])
        labels: {severity: warning}
        annotations:
          summary: "A schedule of {{ $labels.job }} missed a run"
      - alert: CoracleScheduleFailed
        expr: >-
          max by (namespace, job) (coracle_schedule_runs{result="failed"})
          > min_over_time(max by (namespace, job) (last_over_time(coracle_schedule_runs{result="failed"}[1d]))[15m:1m])
        labels: {severity: warning}
        annotations:
          summary: "A run of a schedule of {{ $labels.job }} failed"

  - name: coracle-upkeep
    rules:
      - alert: CoracleCertificateExpires
        expr: coracle_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.setting }} of {{ $labels.instance }} expires in less than two weeks or has expired"
      - alert: CoracleTokenExpires
        expr: max by (namespace, job) (coracle_tokens_expiring) > 0
        labels: {severity: warning}
        annotations:
          summary: "Access tokens of {{ $labels.job }} expire within a week"
      - alert: CoracleCredentialsRefused
        expr: coracle_credentials_refused == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot reload its credentials for {{ $labels.port }}"
      - alert: CoracleRevocationsOld
        expr: time() > coracle_crl_next_update_timestamp_seconds
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.setting }} of {{ $labels.instance }} is a revocation list that is overdue for replacement"
      - alert: CoracleJwtKeysFailing
        expr: coracle_jwt_keys_failing == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot load the keys of its JWT issuer"
      - alert: CoracleOpen
        expr: coracle_open == 1
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} accepts unauthenticated connections on its port for {{ $labels.door }}"
      - alert: CoracleDnsRoleMissing
        expr: coracle_dns_role_missing == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} fails DNS lookups because --dns-role is not set or names no role"
      - alert: CoracleBackupOld
        expr: >-
          time() - max by (namespace, job) (
            max by (namespace, job) (coracle_backup_last_success_timestamp_seconds)
            or max by (namespace, job) (max_over_time(coracle_backup_last_download_timestamp_seconds[7d])) > time() - 7 * 86400 > 0
          ) > 26 * 3600
        for: 2h
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} has had no successful backup for more than 26 hours"
      - alert: CoracleBackupFails
        expr: increase(coracle_backup_failures_total[2h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} could not write a backup"
      - alert: CoracleLogLinesDropped
        expr: increase(coracle_log_lines_dropped_total[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} dropped log lines because its standard error is not read fast enough"
