# Run with `promtool test rules alerts.test.yml`. Each alert is tested both inactive and firing. Series have one sample per minute.
rule_files: [alerts.yml]
tests:
  - name: "CoracleNoLeader: only when no node has a leader"
    interval: 1m
    input_series:
      - {series: 'coracle_server_has_leader{job="coracle", instance="a"}', values: 0x10}
      - {series: 'coracle_server_has_leader{job="coracle", instance="b"}', values: 1x4 0x5}
    alert_rule_test:
      - {alertname: CoracleNoLeader, eval_time: 5m, exp_alerts: []}
      - alertname: CoracleNoLeader
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: critical, job: coracle}
            exp_annotations: {summary: "coracle has no leader: writes and session renewals fail"}

  - name: "CoracleReplicasDiverge: immediately"
    interval: 1m
    input_series:
      - {series: 'coracle_diverged{job="coracle", instance="a"}', values: 0x4 1x5}
      - {series: 'coracle_diverged{job="coracle", instance="b"}', values: 0x10}
    alert_rule_test:
      - {alertname: CoracleReplicasDiverge, eval_time: 4m, exp_alerts: []}
      - alertname: CoracleReplicasDiverge
        eval_time: 5m
        exp_alerts:
          - exp_labels: {severity: critical, job: coracle}
            exp_annotations: {summary: "Members of coracle have different data at the same revision"}

  - name: "CoracleSplitBrain: two cluster ids, incarnations or leaders, but not a joining node or a leader change"
    interval: 1m
    input_series:
      - {series: 'coracle_cluster_info{job="ids", instance="a", cluster_id="1"}', values: 1x10}
      - {series: 'coracle_cluster_info{job="ids", instance="b", cluster_id="2"}', values: _x5 1x5}
      - {series: 'coracle_cluster_info{job="wiped", instance="a", cluster_id="3", incarnation="1"}', values: 1x10}
      - {series: 'coracle_cluster_info{job="wiped", instance="b", cluster_id="3", incarnation="2"}', values: _x5 1x5}
      - {series: 'coracle_cluster_info{job="joining", instance="a", cluster_id="4", incarnation="3"}', values: 1x10}
      - {series: 'coracle_cluster_info{job="joining", instance="b", cluster_id="4"}', values: 1x10}
      - {series: 'coracle_is_leader{job="leaders", instance="a"}', values: 1x10}
      - {series: 'coracle_is_leader{job="leaders", instance="b"}', values: 0 0 1 0 0 1x5}
    alert_rule_test:
      - {alertname: CoracleSplitBrain, eval_time: 2m, exp_alerts: []}
      - {alertname: CoracleSplitBrain, eval_time: 5m, exp_alerts: []}
      - alertname: CoracleSplitBrain
        eval_time: 7m
        exp_alerts:
          - exp_labels: {severity: critical, job: ids}
            exp_annotations: {summary: "The nodes of ids form more than one cluster: a lock can have two holders"}
          - exp_labels: {severity: critical, job: wiped}
            exp_annotations: {summary: "The nodes of wiped form more than one cluster: a lock can have two holders"}
          - exp_labels: {severity: critical, job: leaders}
            exp_annotations: {summary: "The nodes of leaders form more than one cluster: a lock can have two holders"}

  - name: "CoracleNoNodeAnswers: only when every node is down"
    interval: 1m
    input_series:
      - {series: 'up{job="coracle", instance="a"}', values: 0x10}
      - {series: 'up{job="coracle", instance="b"}', values: 1x4 0x5}
      - {series: 'up{job="other", instance="a"}', values: 0x10}
    alert_rule_test:
      - {alertname: CoracleNoNodeAnswers, eval_time: 4m, exp_alerts: []}
      - alertname: CoracleNoNodeAnswers
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: critical, job: coracle}
            exp_annotations: {summary: "No node of coracle can be scraped"}

  - name: "CoracleNodeDown: not for a restart, nor for other jobs"
    interval: 1m
    input_series:
      - {series: 'up{job="coracle", instance="a"}', values: 1 0 0 1 1 0x5}
      - {series: 'up{job="coracle", instance="b"}', values: 1x10}
      - {series: 'up{job="other", instance="a"}', values: 0x10}
    alert_rule_test:
      - {alertname: CoracleNodeDown, eval_time: 2m, exp_alerts: []}
      - alertname: CoracleNodeDown
        eval_time: 7m
        exp_alerts:
          - exp_labels: {severity: warning, job: coracle, instance: a}
            exp_annotations: {summary: "a cannot be scraped"}

  - name: "CoracleCommitsStalled: while the leader rejects writes"
    interval: 1m
    input_series:
      - {series: 'coracle_commits_stalled{job="coracle", instance="a"}', values: 0x4 1x5}
      - {series: 'coracle_commits_stalled{job="coracle", instance="b"}', values: 0x10}
    alert_rule_test:
      - {alertname: CoracleCommitsStalled, eval_time: 4m, exp_alerts: []}
      - alertname: CoracleCommitsStalled
        eval_time: 7m
        exp_alerts:
          - exp_labels: {severity: critical, job: coracle}
            exp_annotations: {summary: "The leader of coracle cannot commit: writes fail"}

  - name: "CoracleNodeCutOff: only while another node is the leader"
    interval: 1m
    input_series:
      - {series: 'coracle_server_has_leader{job="coracle", instance="a"}', values: 0x10}
      - {series: 'coracle_server_has_leader{job="coracle", instance="b"}', values: 0x4 1x5}
      - {series: 'coracle_is_leader{job="coracle", instance="a"}', values: 0x10}
      - {series: 'coracle_is_leader{job="coracle", instance="b"}', values: 0x4 1x5}
    alert_rule_test:
      - {alertname: CoracleNodeCutOff, eval_time: 4m, exp_alerts: []}
      - alertname: CoracleNodeCutOff
        eval_time: 7m
        exp_alerts:
          - exp_labels: {severity: warning, job: coracle, instance: a}
            exp_annotations: {summary: "a has lost contact with the leader or is behind it, while other nodes serve"}

  - name: "CoracleNodeCutOff: also for a node that is behind its leader"
    interval: 1m
    input_series:
      - {series: 'coracle_server_has_leader{job="coracle", instance="a"}', values: 1x10}
      - {series: 'coracle_server_can_serve{job="coracle", instance="a"}', values: 0x10}
      - {series: 'coracle_is_leader{job="coracle", instance="b"}', values: 1x10}
    alert_rule_test:
      - alertname: CoracleNodeCutOff
        eval_time: 3m
        exp_alerts:
          - exp_labels: {severity: warning, job: coracle, instance: a}
            exp_annotations: {summary: "a has lost contact with the leader or is behind it, while other nodes serve"}

  - name: "CoracleMemberDown: uses the leader's view"
    interval: 1m
    input_series:
      - {series: 'coracle_is_leader{job="coracle", instance="a"}', values: 1x10}
      - {series: 'coracle_is_leader{job="coracle", instance="b"}', values: 0x10}
      - {series: 'coracle_member_up{job="coracle", instance="a", name="n3"}', values: 1x4 0x5}
      - {series: 'coracle_member_up{job="coracle", instance="b", name="n3"}', values: 0x10}
    alert_rule_test:
      - {alertname: CoracleMemberDown, eval_time: 4m, exp_alerts: []}
      - alertname: CoracleMemberDown
        eval_time: 7m
        exp_alerts:
          - exp_labels: {severity: warning, job: coracle, name: n3}
            exp_annotations: {summary: "The leader of coracle cannot reach member n3"}

  - name: "CoracleMemberLags: not for a member that is down or only slightly behind"
    interval: 1m
    input_series:
      - {series: 'coracle_member_lag_entries{job="coracle", instance="a", name="n2"}', values: 50x30}
      - {series: 'coracle_member_up{job="coracle", instance="a", name="n2"}', values: 1x30}
      - {series: 'coracle_member_lag_entries{job="coracle", instance="a", name="n3"}', values: 20000x30}
      - {series: 'coracle_member_up{job="coracle", instance="a", name="n3"}', values: 0x14 1x15}
    alert_rule_test:
      - {alertname: CoracleMemberLags, eval_time: 14m, exp_alerts: []}
      - alertname: CoracleMemberLags
        eval_time: 26m
        exp_alerts:
          - exp_labels: {severity: warning, job: coracle, name: n3}
            exp_annotations: {summary: "Member n3 of coracle is reachable but is not catching up with the leader"}

  - name: "CoracleReplacedClusterRuns: not for an old member that stops at once"
    interval: 1m
    input_series:
      - {series: 'coracle_restore_conflicts_total{job="coracle", instance="a"}', values: 0 0 2x18 32+30x15}
    alert_rule_test:
      - {alertname: CoracleReplacedClusterRuns, eval_time: 8m, exp_alerts: []}
      - alertname: CoracleReplacedClusterRuns
        eval_time: 30m
        exp_alerts:
          - exp_labels: {severity: critical, job: coracle, instance: a}
            exp_annotations: {summary: "a has contacted a second cluster that runs on the same restored data"}

  - name: "CoracleLeaderChangesOften: not for a rolling restart"
    interval: 1m
    input_series:
      - {series: 'coracle_leader_changes_total{job="coracle", instance="a"}', values: 1 3 5 7x60 7+2x20}
    alert_rule_test:
      - {alertname: CoracleLeaderChangesOften, eval_time: 30m, exp_alerts: []}
      - alertname: CoracleLeaderChangesOften
        eval_time: 80m
        exp_alerts:
          - exp_labels: {severity: warning, job: coracle}
            exp_annotations: {summary: "coracle has changed its leader more than 12 times in an hour"}

  - name: "CoracleClockOff: behind as well as ahead"
    interval: 1m
    input_series:
      - {series: 'coracle_clock_ahead_seconds{job="coracle", instance="a", member="1"}', values: 2x30}
      - {series: 'coracle_clock_ahead_seconds{job="coracle", instance="a", member="2"}', values: -5x14 -90x15}
    alert_rule_test:
      - {alertname: CoracleClockOff, eval_time: 14m, exp_alerts: []}
      - alertname: CoracleClockOff
        eval_time: 26m
        exp_alerts:
          - exp_labels: {severity: warning, job: coracle, member: "2"}
            exp_annotations: {summary: "The clock of member 2 of coracle is off by more than a minute"}

  - name: "CoracleDiskFull: also when only the checkpoint has no space"
    interval: 1m
    input_series:
      - {series: 'coracle_log_full{job="coracle", instance="a"}', values: 0x10}
      - {series: 'coracle_state_full{job="coracle", instance="a"}', values: 0x4 1x5}
    alert_rule_test:
      - {alertname: CoracleDiskFull, eval_time: 4m, exp_alerts: []}
      - alertname: CoracleDiskFull
        eval_time: 7m
        exp_alerts:
          - exp_labels: {severity: critical, job: coracle, instance: a}
            exp_annotations: {summary: "a has no disk space for its log or its checkpoint"}

  - name: "CoracleDiskFillsUp: below 15 %"
    interval: 1m
    input_series:
      - {series: 'coracle_disk_free_bytes{job="coracle", instance="a"}', values: 200x14 100x15}
      - {series: 'coracle_disk_size_bytes{job="coracle", instance="a"}', values: 1000x30}
    alert_rule_test:
      - {alertname: CoracleDiskFillsUp, eval_time: 14m, exp_alerts: []}
      - alertname: CoracleDiskFillsUp
        eval_time: 26m
        exp_alerts:
          - exp_labels: {severity: warning, job: coracle, instance: a}
            exp_annotations: {summary: "The disk of a has 10% left"}

  - name: "CoracleDiskSlow: when 10 % of fsyncs are slow"
    interval: 1m
    input_series:
      - {series: 'coracle_wal_fsync_duration_seconds_bucket{job="coracle", instance="a", le="0.008192"}', values: 0+100x15 1590+90x20}
      - {series: 'coracle_wal_fsync_duration_seconds_bucket{job="coracle", instance="a", le="0.131072"}', values: 0+100x15 1590+90x20}
      - {series: 'coracle_wal_fsync_duration_seconds_bucket{job="coracle", instance="a", le="0.262144"}', values: 0+100x36}
      - {series: 'coracle_wal_fsync_duration_seconds_bucket{job="coracle", instance="a", le="+Inf"}', values: 0+100x36}
    alert_rule_test:
      - {alertname: CoracleDiskSlow, eval_time: 14m, exp_alerts: []}
      - alertname: CoracleDiskSlow
        eval_time: 30m
        exp_alerts:
          - exp_labels: {severity: warning, job: coracle, instance: a}
            exp_annotations: {summary: "The p99 fsync latency exceeds 100 ms on a"}

  - name: "CoracleCheckpointOld: not at the usual interval"
    interval: 1m
    input_series:
      - {series: 'coracle_checkpoint_age_seconds{job="coracle", instance="a"}', values: 30x9 90+60x20}
    alert_rule_test:
      - {alertname: CoracleCheckpointOld, eval_time: 9m, exp_alerts: []}
      - alertname: CoracleCheckpointOld
        eval_time: 26m
        exp_alerts:
          - exp_labels: {severity: warning, job: coracle, instance: a}
            exp_annotations: {summary: "a has not written a checkpoint for more than 10 minutes, and its log is growing"}

  - name: "CoracleHistoryMissing: not while a new member fetches the history"
    interval: 1m
    input_series:
      - {series: 'coracle_history_missing_changes{job="coracle", instance="a"}', values: 900x4 0x4 70x40}
    alert_rule_test:
      - {alertname: CoracleHistoryMissing, eval_time: 35m, exp_alerts: []}
      - alertname: CoracleHistoryMissing
        eval_time: 45m
        exp_alerts:
          - exp_labels: {severity: warning, job: coracle, instance: a}
            exp_annotations: {summary: "a lacks 70 changes of the history, and cannot serve those revisions"}

  - name: "CoracleQuotaFull: also while no client writes"
    interval: 1m
    input_series:
      - {series: 'coracle_quota_full{job="coracle", instance="a"}', values: 0x4 1x5}
      - {series: 'coracle_rejected_requests_total{job="coracle", instance="a", reason="quota_exceeded"}', values: 0x10}
    alert_rule_test:
      - {alertname: CoracleQuotaFull, eval_time: 4m, exp_alerts: []}
      - alertname: CoracleQuotaFull
        eval_time: 7m
        exp_alerts:
          - exp_labels: {severity: critical, job: coracle}
            exp_annotations: {summary: "coracle rejects writes because its storage quota is full"}

  - name: "CoracleQuotaFull: one rejected write between two scrapes"
    interval: 1m
    input_series:
      - {series: 'coracle_quota_full{job="coracle", instance="a"}', values: 0x10}
      - {series: 'coracle_rejected_requests_total{job="coracle", instance="a", reason="quota_exceeded"}', values: 0x4 1x5}
    alert_rule_test:
      - {alertname: CoracleQuotaFull, eval_time: 4m, exp_alerts: []}
      - alertname: CoracleQuotaFull
        eval_time: 7m
        exp_alerts:
          - exp_labels: {severity: critical, job: coracle}
            exp_annotations: {summary: "coracle rejects writes because its storage quota is full"}

  - name: "CoracleQuotaNearlyUsed: above 80 %"
    interval: 1m
    input_series:
      - {series: 'coracle_state_bytes{job="coracle", instance="a"}', values: 700x9 900x10}
      - {series: 'coracle_quota_bytes{job="coracle", instance="a"}', values: 1000x20}
    alert_rule_test:
      - {alertname: CoracleQuotaNearlyUsed, eval_time: 9m, exp_alerts: []}
      - alertname: CoracleQuotaNearlyUsed
        eval_time: 16m
        exp_alerts:
          - exp_labels: {severity: warning, job: coracle}
            exp_annotations: {summary: "coracle has used 90% of its quota"}

  - name: "CoracleQuotaExceedsMemory: when the condition persists"
    interval: 1m
    input_series:
      - {series: 'coracle_quota_fits_memory{job="coracle", instance="a"}', values: 1x14 0x15}
    alert_rule_test:
      - {alertname: CoracleQuotaExceedsMemory, eval_time: 14m, exp_alerts: []}
      - alertname: CoracleQuotaExceedsMemory
        eval_time: 26m
        exp_alerts:
          - exp_labels: {severity: warning, job: coracle, instance: a}
            exp_annotations: {summary: "a may run out of memory before the storage quota is reached"}

  - name: "CoracleRequestsFail: client errors and probes do not count"
    interval: 1m
    input_series:
      - {series: 'coracle_http_requests_total{job="coracle", instance="a", route="/v1/kv", status="200"}', values: 0+40x40}
      - {series: 'coracle_http_requests_total{job="coracle", instance="a", route="/v1/kv", status="409"}', values: 0+40x40}
      - {series: 'coracle_http_requests_total{job="coracle", instance="a", route="/readyz", status="503"}', values: 0+60x40}
      - {series: 'coracle_http_requests_total{job="coracle", instance="a", route="/v1/kv", status="503"}', values: 0x19 20+20x20}
    alert_rule_test:
      - {alertname: CoracleRequestsFail, eval_time: 19m, exp_alerts: []}
      - alertname: CoracleRequestsFail
        eval_time: 35m
        exp_alerts:
          - exp_labels: {severity: critical, job: coracle, instance: a}
            exp_annotations: {summary: "a fails 20% of its requests"}

  - name: "CoracleRequestsRejected: one write a minute is enough, but one burst is not"
    interval: 1m
    input_series:
      - {series: 'coracle_rejected_requests_total{job="coracle", instance="a", reason="overloaded"}', values: 0 500x18 501+1x20}
      - {series: 'coracle_rejected_requests_total{job="coracle", instance="a", reason="queue_full"}', values: 0+1x40}
    alert_rule_test:
      - {alertname: CoracleRequestsRejected, eval_time: 12m, exp_alerts: []}
      - alertname: CoracleRequestsRejected
        eval_time: 35m
        exp_alerts:
          - exp_labels: {severity: critical, job: coracle, instance: a, reason: overloaded}
            exp_annotations: {summary: "a keeps rejecting requests with overloaded"}

  - name: "CoracleLimitReached: not for one burst"
    interval: 1m
    input_series:
      - {series: 'coracle_rejected_requests_total{job="coracle", instance="a", reason="too_many_streams"}', values: 0 500x18 501+1x20}
    alert_rule_test:
      - {alertname: CoracleLimitReached, eval_time: 12m, exp_alerts: []}
      - alertname: CoracleLimitReached
        eval_time: 35m
        exp_alerts:
          - exp_labels: {severity: warning, job: coracle, instance: a, reason: too_many_streams}
            exp_annotations: {summary: "a keeps rejecting requests with too_many_streams"}

  - name: "CoracleRoleLimitReached: not for one burst"
    interval: 1m
    input_series:
      - {series: 'coracle_access_limited_total{job="coracle", instance="a"}', values: 0 500x18 501+1x20}
    alert_rule_test:
      - {alertname: CoracleRoleLimitReached, eval_time: 12m, exp_alerts: []}
      - alertname: CoracleRoleLimitReached
        eval_time: 35m
        exp_alerts:
          - exp_labels: {severity: warning, job: coracle}
            exp_annotations: {summary: "A client of coracle keeps exceeding a limit of its role"}

  - name: "CoracleConnectionsRefused: not for one burst"
    interval: 1m
    input_series:
      - {series: 'coracle_connections_refused_total{job="coracle", instance="a"}', values: 0 500x18 510+10x20}
    alert_rule_test:
      - {alertname: CoracleConnectionsRefused, eval_time: 12m, exp_alerts: []}
      - alertname: CoracleConnectionsRefused
        eval_time: 35m
        exp_alerts:
          - exp_labels: {severity: warning, job: coracle, instance: a}
            exp_annotations: {summary: "a is refusing client connections because it has reached its connection limit"}

  - name: "CoracleQueueFull: not for one burst"
    interval: 1m
    input_series:
      - {series: 'coracle_rejected_requests_total{job="coracle", instance="a", reason="queue_full"}', values: 0 500x18 501+1x20}
    alert_rule_test:
      - {alertname: CoracleQueueFull, eval_time: 12m, exp_alerts: []}
      - alertname: CoracleQueueFull
        eval_time: 35m
        exp_alerts:
          - exp_labels: {severity: warning, job: coracle, reason: queue_full}
            exp_annotations: {summary: "coracle keeps rejecting messages with queue_full"}

  - name: "CoracleQueueStuck: not for dead letters"
    interval: 1m
    input_series:
      - {series: 'coracle_named_queue_problem{job="coracle", instance="a", queue="mail", kind="no_consumer"}', values: _x20 1x20}
      - {series: 'coracle_named_queue_problem{job="coracle", instance="a", queue="failing", kind="dead_letters"}', values: 1x40}
    alert_rule_test:
      - {alertname: CoracleQueueStuck, eval_time: 19m, exp_alerts: []}
      - alertname: CoracleQueueStuck
        eval_time: 36m
        exp_alerts:
          - exp_labels: {severity: warning, job: coracle, queue: mail}
            exp_annotations: {summary: "Messages are stuck in queue mail of coracle"}

  - name: "CoracleTokenExpires: once per cluster, until the token is rotated"
    interval: 1m
    input_series:
      - {series: 'coracle_tokens_expiring{job="coracle", instance="a"}', values: 0 0 1 1 0 0}
      - {series: 'coracle_tokens_expiring{job="coracle", instance="b"}', values: 0 0 1 1 0 0}
    alert_rule_test:
      - {alertname: CoracleTokenExpires, eval_time: 1m, exp_alerts: []}
      - alertname: CoracleTokenExpires
        eval_time: 3m
        exp_alerts:
          - exp_labels: {severity: warning, job: coracle}
            exp_annotations: {summary: "Access tokens of coracle expire within a week"}
      - {alertname: CoracleTokenExpires, eval_time: 5m, exp_alerts: []}
  - name: "CoracleUnnamedQueueStuck: only while queue names are hidden"
    interval: 1m
    input_series:
      - {series: 'coracle_problems{job="coracle", instance="a", family="queues", kind="paused"}', values: 1x40}
      - {series: 'coracle_named_queue_problem{job="coracle", instance="a", queue="mail", kind="paused"}', values: 1x19 stale}
    alert_rule_test:
      - {alertname: CoracleUnnamedQueueStuck, eval_time: 19m, exp_alerts: []}
      - alertname: CoracleUnnamedQueueStuck
        eval_time: 36m
        exp_alerts:
          - exp_labels: {severity: warning, job: coracle}
            exp_annotations: {summary: "Messages are stuck in a queue of coracle"}

  - name: "CoracleNeedsAttention: not for a brief problem, or one that has an alert of its own"
    interval: 1m
    input_series:
      - {series: 'coracle_problems{job="coracle", instance="a", family="locks", kind="deadlock"}', values: 1x3 stale _x10 1x20}
      - {series: 'coracle_problems{job="coracle", instance="a", family="queues", kind="dead_letters"}', values: 1x40}
    alert_rule_test:
      - {alertname: CoracleNeedsAttention, eval_time: 19m, exp_alerts: []}
      - alertname: CoracleNeedsAttention
        eval_time: 30m
        exp_alerts:
          - exp_labels: {severity: warning, job: coracle, family: locks, kind: deadlock}
            exp_annotations: {summary: "The locks of coracle have a problem of the kind deadlock"}

  - name: "CoracleQueueBacklogGrows: not for a backlog that shrinks"
    interval: 1m
    input_series:
      - {series: 'coracle_queue_messages{job="coracle", instance="a", state="ready"}', values: 50000-1000x19 32000+2000x30}
    alert_rule_test:
      - {alertname: CoracleQueueBacklogGrows, eval_time: 19m, exp_alerts: []}
      - alertname: CoracleQueueBacklogGrows
        eval_time: 45m
        exp_alerts:
          - exp_labels: {severity: warning, job: coracle}
            exp_annotations: {summary: "The queues of coracle fill faster than they are consumed"}

  - name: "CoracleDeadLetters: new ones of a queue, not old ones"
    interval: 1m
    input_series:
      - {series: 'coracle_queue_messages{job="coracle", instance="a", state="dead"}', values: 5x20 6x10}
    alert_rule_test:
      - {alertname: CoracleDeadLetters, eval_time: 20m, exp_alerts: []}
      - alertname: CoracleDeadLetters
        eval_time: 22m
        exp_alerts:
          - exp_labels: {severity: warning, job: coracle}
            exp_annotations: {summary: "Consumers of coracle failed on messages, which are now dead letters"}

  - name: "CoracleDeadLetters: new ones of a subscription"
    interval: 1m
    input_series:
      - {series: 'coracle_subscription_dead_messages{job="coracle", instance="a"}', values: 5x20 6x10}
    alert_rule_test:
      - {alertname: CoracleDeadLetters, eval_time: 20m, exp_alerts: []}
      - alertname: CoracleDeadLetters
        eval_time: 22m
        exp_alerts:
          - exp_labels: {severity: warning, job: coracle}
            exp_annotations: {summary: "Consumers of coracle failed on messages, which are now dead letters"}

  - name: "CoracleQueueDropsMessages: until the loss is dismissed"
    interval: 1m
    input_series:
      - {series: 'coracle_problems{job="coracle", instance="a", family="queues", kind="dropped_messages"}', values: _x21 1x60 stale}
    alert_rule_test:
      - {alertname: CoracleQueueDropsMessages, eval_time: 20m, exp_alerts: []}
      - {alertname: CoracleQueueDropsMessages, eval_time: 84m, exp_alerts: []}
      - alertname: CoracleQueueDropsMessages
        eval_time: 80m
        exp_alerts:
          - exp_labels: {severity: warning, job: coracle}
            exp_annotations: {summary: "A queue of coracle dropped messages that were not consumed"}

  - name: "CoracleSubscriptionLags: not for a short backlog"
    interval: 1m
    input_series:
      - {series: 'coracle_problems{job="coracle", instance="a", family="topics", kind="backlog"}', values: _x20 1x20}
    alert_rule_test:
      - {alertname: CoracleSubscriptionLags, eval_time: 30m, exp_alerts: []}
      - alertname: CoracleSubscriptionLags
        eval_time: 36m
        exp_alerts:
          - exp_labels: {severity: warning, job: coracle}
            exp_annotations: {summary: "A subscription of coracle is not keeping up"}

  - name: "CoracleSubscriptionLosesMessages: also if the list of losses has overflowed"
    interval: 1m
    input_series:
      - {series: 'coracle_problems{job="coracle", instance="a", family="topics", kind="unlisted_losses"}', values: _x5 1x40}
    alert_rule_test:
      - {alertname: CoracleSubscriptionLosesMessages, eval_time: 4m, exp_alerts: []}
      - alertname: CoracleSubscriptionLosesMessages
        eval_time: 40m
        exp_alerts:
          - exp_labels: {severity: warning, job: coracle}
            exp_annotations: {summary: "Retention removed messages that a subscription of coracle had not consumed"}

  - name: "CoracleWatchersLag: an HTTP stream"
    interval: 1m
    input_series:
      - {series: 'coracle_lagged_total{job="coracle", instance="a"}', values: 5x20 6x10}
    alert_rule_test:
      - {alertname: CoracleWatchersLag, eval_time: 20m, exp_alerts: []}
      - alertname: CoracleWatchersLag
        eval_time: 22m
        exp_alerts:
          - exp_labels: {severity: warning, job: coracle, instance: a}
            exp_annotations: {summary: "a dropped watchers or responses because clients fell behind"}

  - name: "CoracleWatchersLag: an etcd watch"
    interval: 1m
    input_series:
      - {series: 'coracle_etcd_watches_compacted_total{job="coracle", instance="a"}', values: 5x20 6x10}
    alert_rule_test:
      - {alertname: CoracleWatchersLag, eval_time: 20m, exp_alerts: []}
      - alertname: CoracleWatchersLag
        eval_time: 22m
        exp_alerts:
          - exp_labels: {severity: warning, job: coracle, instance: a}
            exp_annotations: {summary: "a dropped watchers or responses because clients fell behind"}

  - name: "CoracleWatchersLag: a response"
    interval: 1m
    input_series:
      - {series: 'coracle_unsent_dropped_total{job="coracle", instance="a"}', values: 5x20 6x10}
    alert_rule_test:
      - {alertname: CoracleWatchersLag, eval_time: 20m, exp_alerts: []}
      - alertname: CoracleWatchersLag
        eval_time: 22m
        exp_alerts:
          - exp_labels: {severity: warning, job: coracle, instance: a}
            exp_annotations: {summary: "a dropped watchers or responses because clients fell behind"}

  - name: "CoracleScheduleLate: not because of one node that lags"
    interval: 1m
    input_series:
      - {series: 'coracle_schedule_late_seconds{job="coracle", instance="a"}', values: 0x9 90+60x10}
      - {series: 'coracle_schedule_late_seconds{job="coracle", instance="b"}', values: 90+60x20}
    alert_rule_test:
      - {alertname: CoracleScheduleLate, eval_time: 14m, exp_alerts: []}
      - alertname: CoracleScheduleLate
        eval_time: 16m
        exp_alerts:
          - exp_labels: {severity: warning, job: coracle}
            exp_annotations: {summary: "A schedule of coracle is more than a minute late in firing"}

  - name: "CoracleScheduleBlocked: not for a queue that is briefly full"
    interval: 1m
    input_series:
      - {series: 'coracle_problems{job="coracle", instance="a", family="schedules", kind="schedule_blocked"}', values: 1x2 stale _x6 1x10}
      - {series: 'coracle_is_leader{job="coracle", instance="a"}', values: 1x20}
    alert_rule_test:
      - {alertname: CoracleScheduleBlocked, eval_time: 8m, exp_alerts: []}
      - alertname: CoracleScheduleBlocked
        eval_time: 16m
        exp_alerts:
          - exp_labels: {severity: warning, job: coracle}
            exp_annotations: {summary: "A schedule of coracle is not starting its runs"}

  - name: "CoracleScheduleMissed: new misses, also after a schedule was deleted"
    interval: 1m
    input_series:
      - {series: 'coracle_schedule_runs{job="coracle", instance="a", result="missed"}', values: 5x19 2x4 3x20}
      - {series: 'coracle_schedule_runs{job="coracle", instance="a", result="skipped"}', values: 0+1x45}
    alert_rule_test:
      - {alertname: CoracleScheduleMissed, eval_time: 19m, exp_alerts: []}
      - {alertname: CoracleScheduleMissed, eval_time: 23m, exp_alerts: []}
      - {alertname: CoracleScheduleMissed, eval_time: 42m, exp_alerts: []}
      - alertname: CoracleScheduleMissed
        eval_time: 26m
        exp_alerts:
          - exp_labels: {severity: warning, job: coracle}
            exp_annotations: {summary: "A schedule of coracle missed a run"}

  - name: "CoracleScheduleFailed: new failures, not old ones"
    interval: 1m
    input_series:
      - {series: 'coracle_schedule_runs{job="coracle", instance="a", result="failed"}', values: 5x20 6x10}
      - {series: 'coracle_schedule_runs{job="coracle", instance="a", result="succeeded"}', values: 0+1x30}
    alert_rule_test:
      - {alertname: CoracleScheduleFailed, eval_time: 20m, exp_alerts: []}
      - alertname: CoracleScheduleFailed
        eval_time: 22m
        exp_alerts:
          - exp_labels: {severity: warning, job: coracle}
            exp_annotations: {summary: "A run of a schedule of coracle failed"}

  - name: "CoracleScheduleMissed: after an outage of more than 15 minutes"
    interval: 1m
    input_series:
      - {series: 'coracle_schedule_runs{job="coracle", instance="a", result="missed"}', values: 0x9 stale _x20 4x20}
    alert_rule_test:
      - {alertname: CoracleScheduleMissed, eval_time: 48m, exp_alerts: []}
      - alertname: CoracleScheduleMissed
        eval_time: 33m
        exp_alerts:
          - exp_labels: {severity: warning, job: coracle}
            exp_annotations: {summary: "A schedule of coracle missed a run"}

  - name: "CoracleScheduleMissed and CoracleScheduleFailed: not because a replaced member catches up"
    interval: 1m
    input_series:
      - {series: 'coracle_schedule_runs{job="coracle", instance="a", result="failed"}', values: 5x40}
      - {series: 'coracle_schedule_runs{job="coracle", instance="b", result="failed"}', values: 5x19 0 5x20}
      - {series: 'coracle_schedule_runs{job="coracle", instance="a", result="missed"}', values: 5x40}
      - {series: 'coracle_schedule_runs{job="coracle", instance="b", result="missed"}', values: 5x19 0 5x20}
    alert_rule_test:
      - {alertname: CoracleScheduleFailed, eval_time: 25m, exp_alerts: []}
      - {alertname: CoracleScheduleMissed, eval_time: 25m, exp_alerts: []}

  - name: "CoracleCertificateExpires: two weeks ahead; the test begins at time 0"
    interval: 1m
    input_series:
      - {series: 'coracle_certificate_expiry_timestamp_seconds{job="coracle", instance="a", setting="tls_cert"}', values: 1209900x10}
    alert_rule_test:
      - {alertname: CoracleCertificateExpires, eval_time: 4m, exp_alerts: []}
      - alertname: CoracleCertificateExpires
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: warning, job: coracle, instance: a, setting: tls_cert}
            exp_annotations: {summary: "tls_cert of a expires in less than two weeks or has expired"}

  - name: "CoracleCredentialsRefused: not for a key that is written shortly after its certificate"
    interval: 1m
    input_series:
      - {series: 'coracle_credentials_refused{job="coracle", instance="a", port="peers"}', values: 1x2 0x2 1x10}
    alert_rule_test:
      - {alertname: CoracleCredentialsRefused, eval_time: 9m, exp_alerts: []}
      - alertname: CoracleCredentialsRefused
        eval_time: 12m
        exp_alerts:
          - exp_labels: {severity: warning, job: coracle, instance: a, port: peers}
            exp_annotations: {summary: "a cannot reload its credentials for peers"}

  - name: "CoracleRevocationsOld: once the list's next update is due"
    interval: 1m
    input_series:
      - {series: 'coracle_crl_next_update_timestamp_seconds{job="coracle", instance="a", setting="peer_tls_crl"}', values: 300x10}
    alert_rule_test:
      - {alertname: CoracleRevocationsOld, eval_time: 4m, exp_alerts: []}
      - alertname: CoracleRevocationsOld
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: warning, job: coracle, instance: a, setting: peer_tls_crl}
            exp_annotations: {summary: "peer_tls_crl of a is a revocation list that is overdue for replacement"}

  - name: "CoracleJwtKeysFailing: not for a short outage of the issuer"
    interval: 1m
    input_series:
      - {series: 'coracle_jwt_keys_failing{job="coracle", instance="a"}', values: 1x15}
      - {series: 'coracle_jwt_keys_failing{job="coracle", instance="b"}', values: 1x5 0x10}
    alert_rule_test:
      - {alertname: CoracleJwtKeysFailing, eval_time: 9m, exp_alerts: []}
      - alertname: CoracleJwtKeysFailing
        eval_time: 11m
        exp_alerts:
          - exp_labels: {severity: warning, job: coracle, instance: a}
            exp_annotations: {summary: "a cannot load the keys of its JWT issuer"}

  - name: "CoracleOpen: not during a rolling change"
    interval: 1m
    input_series:
      - {series: 'coracle_open{job="coracle", instance="a", door="peers"}', values: 1x70}
      - {series: 'coracle_open{job="coracle", instance="b", door="peers"}', values: 1x20 0x50}
    alert_rule_test:
      - {alertname: CoracleOpen, eval_time: 59m, exp_alerts: []}
      - alertname: CoracleOpen
        eval_time: 61m
        exp_alerts:
          - exp_labels: {severity: warning, job: coracle, instance: a, door: peers}
            exp_annotations: {summary: "a accepts unauthenticated connections on its port for peers"}

  - name: "CoracleDnsRoleMissing: only on the node that lacks the role"
    interval: 1m
    input_series:
      - {series: 'coracle_dns_role_missing{job="coracle", instance="a"}', values: 0 1x5}
      - {series: 'coracle_dns_role_missing{job="coracle", instance="b"}', values: 0x6}
    alert_rule_test:
      - {alertname: CoracleDnsRoleMissing, eval_time: 1m, exp_alerts: []}
      - alertname: CoracleDnsRoleMissing
        eval_time: 3m
        exp_alerts:
          - exp_labels: {severity: critical, job: coracle, instance: a}
            exp_annotations: {summary: "a fails DNS lookups because --dns-role is not set or names no role"}

  - name: "CoracleBackupOld: uses the newest backup of any node"
    interval: 1m
    input_series:
      - {series: 'coracle_backup_last_success_timestamp_seconds{job="coracle", instance="a"}', values: 0x2000}
      - {series: 'coracle_backup_last_success_timestamp_seconds{job="coracle", instance="b"}', values: 0x179 10800x1820}
    alert_rule_test:
      - {alertname: CoracleBackupOld, eval_time: 30h, exp_alerts: []}
      - alertname: CoracleBackupOld
        eval_time: 32h
        exp_alerts:
          - exp_labels: {severity: critical, job: coracle}
            exp_annotations: {summary: "coracle has had no successful backup for more than 26 hours"}

  - name: "CoracleBackupOld: counts a download, also after the node has restarted"
    interval: 1m
    input_series:
      - {series: 'coracle_backup_last_download_timestamp_seconds{job="coracle", instance="a"}', values: 0x179 10800x20 0x1800}
      - {series: 'coracle_backup_last_download_timestamp_seconds{job="coracle-without-backups", instance="b"}', values: 0x2000}
    alert_rule_test:
      - {alertname: CoracleBackupOld, eval_time: 30h, exp_alerts: []}
      - alertname: CoracleBackupOld
        eval_time: 32h
        exp_alerts:
          - exp_labels: {severity: critical, job: coracle}
            exp_annotations: {summary: "coracle has had no successful backup for more than 26 hours"}

  - name: "Clusters in different namespaces can share a job"
    interval: 1m
    input_series:
      - {series: 'coracle_server_has_leader{namespace="shop", job="coracle", instance="a"}', values: 0x5}
      - {series: 'coracle_server_has_leader{namespace="mail", job="coracle", instance="b"}', values: 1x5}
      - {series: 'coracle_is_leader{namespace="mail", job="coracle", instance="b"}', values: 1x5}
      - {series: 'coracle_cluster_info{namespace="shop", job="coracle", instance="a", cluster_id="1"}', values: 1x5}
      - {series: 'coracle_cluster_info{namespace="mail", job="coracle", instance="b", cluster_id="2"}', values: 1x5}
    alert_rule_test:
      - {alertname: CoracleSplitBrain, eval_time: 4m, exp_alerts: []}
      - {alertname: CoracleNodeCutOff, eval_time: 4m, exp_alerts: []}
      - alertname: CoracleNoLeader
        eval_time: 4m
        exp_alerts:
          - exp_labels: {severity: critical, namespace: shop, job: coracle}
            exp_annotations: {summary: "coracle has no leader: writes and session renewals fail"}

  - name: "CoracleBackupFails: at the first failure"
    interval: 1m
    input_series:
      - {series: 'coracle_backup_failures_total{job="coracle", instance="a"}', values: 0x4 1x5}
    alert_rule_test:
      - {alertname: CoracleBackupFails, eval_time: 4m, exp_alerts: []}
      - alertname: CoracleBackupFails
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: warning, job: coracle, instance: a}
            exp_annotations: {summary: "a could not write a backup"}

  - name: "CoracleLogLinesDropped: at the first dropped line"
    interval: 1m
    input_series:
      - {series: 'coracle_log_lines_dropped_total{job="coracle", instance="a"}', values: 0x4 80x5}
    alert_rule_test:
      - {alertname: CoracleLogLinesDropped, eval_time: 4m, exp_alerts: []}
      - alertname: CoracleLogLinesDropped
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: warning, job: coracle, instance: a}
            exp_annotations: {summary: "a dropped log lines because its standard error is not read fast enough"}
