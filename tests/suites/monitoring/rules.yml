# Tests the times and thresholds of the alerts with `promtool test rules`. Each check lists all alerts that fire.
# In `values`, `a+bxn` stands for the value a and n more samples that each add b. `stale` means that the series disappears.
rule_files: [../../../deploy/monitoring/alerts.yml]
evaluation_interval: 15s
tests:
  - name: one expired hold fires the alert for 10 minutes, even if the node that counted it dies
    interval: 1m
    input_series:
      - {series: 'palisade_holds_ended_total{job="palisade", instance="n1", reason="expired"}', values: 0 0 0 1 stale}
      - {series: 'palisade_holds_ended_total{job="palisade", instance="n2", reason="expired"}', values: 0+0x20}
    promql_expr_test:
      - {eval_time: 2m, expr: &firing 'count by (alertname) (ALERTS{alertstate="firing", job="palisade"})', exp_samples: []}
      - {eval_time: 3m, expr: *firing, exp_samples: [{labels: '{alertname="PalisadeHolderExpired"}', value: 1}]}
      - {eval_time: 11m, expr: *firing, exp_samples: [{labels: '{alertname="PalisadeHolderExpired"}', value: 1}]}
      - {eval_time: 14m, expr: *firing, exp_samples: []}

  - name: releases, broken locks and a restart don't count as expired holds
    interval: 1m
    input_series:
      - {series: 'palisade_holds_ended_total{job="palisade", instance="n1", reason="released"}', values: 0+50x5}
      - {series: 'palisade_holds_ended_total{job="palisade", instance="n1", reason="broken"}', values: 0+1x5}
      - {series: 'palisade_holds_ended_total{job="palisade", instance="n1", reason="expired"}', values: 7 7 stale 0 0 0}
      - {series: 'palisade_holds_ended_total{job="palisade", instance="n2", reason="expired"}', values: 3+0x5}
    promql_expr_test:
      - {eval_time: 5m, expr: *firing, exp_samples: []}

  - name: one long pause fires among thousands of short ones
    interval: 1m
    input_series:
      - {series: 'palisade_holder_pause_ttl_ratio_count{job="palisade", instance="n1"}', values: 1+1000x20}
      - {series: 'palisade_holder_pause_ttl_ratio_bucket{job="palisade", instance="n1", le="0.25"}', values: 0+1000x4 4999+1000x15}
    promql_expr_test:
      - {eval_time: 4m, expr: *firing, exp_samples: []}
      - {eval_time: 5m, expr: *firing, exp_samples: [{labels: '{alertname="PalisadeHolderPausesNearTTL"}', value: 1}]}
      - {eval_time: 16m, expr: *firing, exp_samples: []}

  - name: the reason of a rejection decides which alert fires
    interval: 1m
    input_series:
      - {series: 'palisade_resource_rejections_total{job="palisade", instance="n1", reason="undecided"}', values: 0+1x20}
      - {series: 'palisade_resource_rejections_total{job="palisade", instance="n1", reason="floor"}', values: 0 0 0 1+0x17}
      - {series: 'palisade_resource_rejections_total{job="palisade", instance="n1", reason="forged"}', values: 0+0x14 1+0x5}
    promql_expr_test:
      - {eval_time: 2m, expr: *firing, exp_samples: []}
      - {eval_time: 3m, expr: *firing, exp_samples: [{labels: '{alertname="PalisadeWritesRejected"}', value: 1}]}
      - {eval_time: 15m, expr: *firing, exp_samples: [{labels: '{alertname="PalisadeInvalidSequencers"}', value: 1}]}

  - name: five stale checks fire no alert, but more do, on whichever nodes
    interval: 1m
    input_series:
      - {series: 'palisade_sequencer_checks_total{job="palisade", instance="n1", result="current"}', values: 0+9000x30}
      - {series: 'palisade_sequencer_checks_total{job="palisade", instance="n1", result="ended"}', values: 7+0x11 12+0x18}
      - {series: 'palisade_sequencer_checks_total{job="palisade", instance="n2", result="superseded"}', values: 0+0x14 1+0x15}
    promql_expr_test:
      - {eval_time: 14m, expr: *firing, exp_samples: []}
      - {eval_time: 15m, expr: *firing, exp_samples: [{labels: '{alertname="PalisadeStaleSequencersChecked"}', value: 1}]}
      - {eval_time: 26m, expr: *firing, exp_samples: []}

  - name: a sequencer with an unknown key fires an alert
    interval: 1m
    input_series:
      - {series: 'palisade_resource_rejections_total{job="palisade", instance="n1", reason="unknown_key"}', values: 0 0 1+0x3}
    promql_expr_test:
      - {eval_time: 3m, expr: *firing, exp_samples: [{labels: '{alertname="PalisadeInvalidSequencers"}', value: 1}]}

  - name: a short rejection storm fires no alert
    interval: 15s
    input_series:
      - {series: 'palisade_rejection_storms_active{job="palisade", instance="n1"}', values: 0 1 1 0+0x8}
    promql_expr_test:
      - {eval_time: 1m, expr: *firing, exp_samples: []}
      - {eval_time: 1m15s, expr: *firing, exp_samples: []}
      - {eval_time: 1m30s, expr: *firing, exp_samples: []}

  - name: a rejection storm keeps firing through a change of leader
    interval: 15s
    input_series:
      - {series: 'palisade_rejection_storms_active{job="palisade", instance="n1"}', values: 1+0x5 0+0x12}
      - {series: 'palisade_rejection_storms_active{job="palisade", instance="n2"}', values: 0+0x6 1+0x3 0+0x7}
    promql_expr_test:
      - {eval_time: 45s, expr: *firing, exp_samples: []}
      - {eval_time: 1m, expr: *firing, exp_samples: [{labels: '{alertname="PalisadeStaleHolderContinues"}', value: 1}]}
      - {eval_time: 1m45s, expr: *firing, exp_samples: [{labels: '{alertname="PalisadeStaleHolderContinues"}', value: 1}]}
      - {eval_time: 3m30s, expr: *firing, exp_samples: []}

  - name: one deadlock fires
    interval: 1m
    input_series:
      - {series: 'palisade_deadlocks_total{job="palisade", instance="n1", detected_by="waiter"}', values: 0 0 1}
    promql_expr_test:
      - {eval_time: 1m, expr: *firing, exp_samples: []}
      - {eval_time: 2m, expr: *firing, exp_samples: [{labels: '{alertname="PalisadeDeadlocks"}', value: 1}]}

  - name: the quorum alert fires only if all nodes of one cluster report the problem
    interval: 1m
    input_series:
      - {series: 'palisade_problems{job="palisade", instance="n1", code="no_quorum"}', values: 1+0x20}
      - {series: 'palisade_problems{job="palisade", instance="n2", code="no_leader"}', values: 0+0x14 1+0x5}
      - {series: 'palisade_problems{instance="n3", job="palisade-test", code="no_leader"}', values: 0+0x20}
    promql_expr_test:
      - {eval_time: 15m45s, expr: *firing, exp_samples: []}
      - {eval_time: 16m, expr: *firing, exp_samples: [{labels: '{alertname="PalisadeNoQuorum"}', value: 1}]}

  - name: a node may restart, but not stay down
    interval: 1m
    input_series:
      - {series: 'up{job="palisade", instance="n1"}', values: 1 0 0 1 0+0x6}
      - {series: 'up{job="palisade", instance="n2"}', values: 1+0x10}
    promql_expr_test:
      - {eval_time: 2m45s, expr: *firing, exp_samples: []}
      - {eval_time: 8m, expr: *firing, exp_samples: []}
      - {eval_time: 9m, expr: *firing, exp_samples: [{labels: '{alertname="PalisadeNodeDown"}', value: 1}]}

  - name: the cluster counts as down when its last node is down
    interval: 1m
    input_series:
      - {series: 'up{job="palisade", instance="n1"}', values: 0+0x4}
      - {series: 'up{job="palisade", instance="n2"}', values: 1 1 0 0 0}
    promql_expr_test:
      - {eval_time: 2m45s, expr: *firing, exp_samples: []}
      - {eval_time: 3m, expr: *firing, exp_samples: [{labels: '{alertname="PalisadeClusterDown"}', value: 1}]}

  - name: a scrape job with a wrong name makes the cluster count as down
    interval: 1m
    input_series:
      - {series: 'up{instance="n1", job="locks"}', values: 1 1 1}
    promql_expr_test:
      - eval_time: 2m
        expr: 'count by (alertname) (ALERTS{alertstate="firing"})'
        exp_samples: [{labels: '{alertname="PalisadeClusterDown"}', value: 1}]

  - name: a problem that several nodes report fires one alert
    interval: 1m
    input_series:
      - {series: 'palisade_problems{job="palisade", instance="n1", code="slow_disk"}', values: 1+0x10}
      - {series: 'palisade_problems{job="palisade", instance="n2", code="slow_disk"}', values: 1+0x10}
      - {series: 'palisade_problems{job="palisade", instance="n1", code="upgrade_pending"}', values: 1+0x10}
    promql_expr_test:
      - {eval_time: 9m, expr: *firing, exp_samples: []}
      - {eval_time: 10m, expr: *firing, exp_samples: [{labels: '{alertname="PalisadeProblem"}', value: 1}]}

  - name: five changes of the leader are fine, but six fire
    interval: 1m
    input_series:
      - {series: 'palisade_raft_leader_changes_total{job="palisade", instance="n1"}', values: 0+0x15 1+1x5}
      - {series: 'palisade_raft_leader_changes_total{job="palisade", instance="n2"}', values: 0+0x15 1+1x5}
    promql_expr_test:
      - {eval_time: 20m45s, expr: *firing, exp_samples: []}
      - {eval_time: 21m, expr: *firing, exp_samples: [{labels: '{alertname="PalisadeFrequentLeaderChanges"}', value: 1}]}

  - name: pauses of a node add up
    interval: 1m
    input_series:
      - {series: 'palisade_leader_pause_seconds_sum{job="palisade", instance="n1"}', values: 0+0x15 1+1x3}
    promql_expr_test:
      - {eval_time: 17m, expr: *firing, exp_samples: []}
      - {eval_time: 19m, expr: *firing, exp_samples: [{labels: '{alertname="PalisadeNodePaused"}', value: 1}]}

  - name: a lock-delay of shards fires no alert, but a shard that is owned only now and then does
    interval: 15s
    input_series:
      - {series: 'palisade_shards_without_owner{job="palisade", instance="n1"}', values: 0 8+0x4 0+0x13 1+0x5 0 1+0x10 0+0x5}
    promql_expr_test:
      - {eval_time: 4m, expr: *firing, exp_samples: []}
      - {eval_time: 8m30s, expr: *firing, exp_samples: [{labels: '{alertname="PalisadeShardsWithoutOwner"}', value: 1}]}
      - {eval_time: 10m30s, expr: *firing, exp_samples: []}

  - name: a failed job fires unless it is soon repeated
    interval: 1m
    input_series:
      - {series: 'palisade_jobs_failed{job="palisade", instance="n1"}', values: 0 1 1 1 0 1+0x6 0}
    promql_expr_test:
      - {eval_time: 3m, expr: *firing, exp_samples: []}
      - {eval_time: 11m, expr: *firing, exp_samples: [{labels: '{alertname="PalisadeJobFailed"}', value: 1}]}
      - {eval_time: 12m, expr: *firing, exp_samples: []}

  - name: a late job fires only if most nodes see it, also while one is missing
    interval: 1m
    input_series:
      - {series: 'palisade_jobs_late{job="palisade", instance="n1"}', values: 1+0x12}
      - {series: 'palisade_jobs_late{job="palisade", instance="n2"}', values: 0+0x5 1 1 1 stale _ 0 0}
      - {series: 'palisade_jobs_late{job="palisade", instance="n3"}', values: 0+0x5 1+0x4 0 0}
    promql_expr_test:
      - {eval_time: 7m, expr: *firing, exp_samples: []}
      - {eval_time: 10m, expr: *firing, exp_samples: [{labels: '{alertname="PalisadeJobLate"}', value: 1}]}
      - {eval_time: 11m, expr: *firing, exp_samples: []}

  - name: a limit fires one alert, which continues when the limit is reached
    interval: 1m
    input_series:
      - {series: 'palisade_problems{job="palisade", instance="n1", code="limit_near"}', values: 1+0x14 0}
      - {series: 'palisade_problems{job="palisade", instance="n1", code="limit_reached"}', values: 0+0x14 1}
    promql_expr_test:
      - {eval_time: 1m, expr: *firing, exp_samples: []}
      - {eval_time: 14m, expr: *firing, exp_samples: [{labels: '{alertname="PalisadeLimitNear"}', value: 1}]}
      - {eval_time: 15m, expr: *firing, exp_samples: [{labels: '{alertname="PalisadeLimitNear"}', value: 1}]}

  - name: an accepted late write fires even if its leader dies before a scrape, and not again at the next leader
    interval: 1m
    input_series:
      - {series: 'palisade_late_write_accepted_timestamp_seconds{job="palisade", instance="n1"}', values: 0 0 0 stale}
      - {series: 'palisade_late_write_accepted_timestamp_seconds{job="palisade", instance="n2"}', values: 0 0 0 150+0x11 0+0x5}
      - {series: 'palisade_late_write_accepted_timestamp_seconds{job="palisade", instance="n3"}', values: 0+0x14 150+0x5}
    promql_expr_test:
      - {eval_time: 2m, expr: *firing, exp_samples: []}
      - {eval_time: 3m, expr: *firing, exp_samples: [{labels: '{alertname="PalisadeLateWriteAccepted"}', value: 1}]}
      - {eval_time: 12m, expr: *firing, exp_samples: [{labels: '{alertname="PalisadeLateWriteAccepted"}', value: 1}]}
      - {eval_time: 13m, expr: *firing, exp_samples: []}
      - {eval_time: 16m, expr: *firing, exp_samples: []}

  - name: an accepted late write fires even if the resource's clock is far behind
    interval: 1m
    input_series:
      - {series: 'palisade_late_write_accepted_timestamp_seconds{job="palisade", instance="n1"}', values: 0+0x19 1+0x2}
      - {series: 'palisade_late_writes_accepted_total{job="palisade", instance="n1"}', values: 0+0x19 1+0x2}
    promql_expr_test:
      - {eval_time: 19m, expr: *firing, exp_samples: []}
      - {eval_time: 20m, expr: *firing, exp_samples: [{labels: '{alertname="PalisadeLateWriteAccepted"}', value: 1}]}

  - name: one pause that cost a lock fires
    interval: 1m
    input_series:
      - {series: 'palisade_holder_pause_losses_total{job="palisade", instance="n1"}', values: 0 0 1+0x12}
    promql_expr_test:
      - {eval_time: 1m, expr: *firing, exp_samples: []}
      - {eval_time: 2m, expr: *firing, exp_samples: [{labels: '{alertname="PalisadePauseCostLock"}', value: 1}]}
      - {eval_time: 13m, expr: *firing, exp_samples: []}

  - name: a repeated run fires after a lost lock, but not after a failure
    interval: 1m
    input_series:
      - {series: 'palisade_job_runs_repeated_total{job="palisade", instance="n1", previous="failed"}', values: 0+1x5}
      - {series: 'palisade_job_runs_repeated_total{job="palisade", instance="n1", previous="lost"}', values: 0 0 0 0 1}
    promql_expr_test:
      - {eval_time: 3m, expr: *firing, exp_samples: []}
      - {eval_time: 4m, expr: *firing, exp_samples: [{labels: '{alertname="PalisadeJobRanTwice"}', value: 1}]}

  - name: slow grants fire only if they last
    interval: 1m
    input_series:
      - {series: 'palisade_grant_latency_seconds_count{job="palisade", instance="n1"}', values: 0 1+0x18 11+10x15}
      - {series: 'palisade_grant_latency_seconds_bucket{job="palisade", instance="n1", le="1.0"}', values: 0+0x19 8+8x15}
    promql_expr_test:
      - {eval_time: 5m, expr: *firing, exp_samples: []}
      - {eval_time: 12m, expr: *firing, exp_samples: []}
      - {eval_time: 29m, expr: *firing, exp_samples: []}
      - {eval_time: 31m, expr: *firing, exp_samples: [{labels: '{alertname="PalisadeGrantsSlow"}', value: 1}]}

  - name: each named job fires its own alert, and unnamed ones fire again when there are more
    interval: 1m
    input_series:
      - {series: 'palisade_jobs_failed{job="palisade", instance="n1"}', values: 1+0x9 2+0x9 3+0x9 4+0x9}
      - {series: 'palisade_job_failed{job="palisade", instance="n1", lock="a"}', values: 1+0x39}
      - {series: 'palisade_job_failed{job="palisade", instance="n1", lock="b"}', values: _x10 1+0x29}
    promql_expr_test:
      - {eval_time: 9m, expr: *firing, exp_samples: [{labels: '{alertname="PalisadeJobFailed"}', value: 1}]}
      - {eval_time: 19m, expr: *firing, exp_samples: [{labels: '{alertname="PalisadeJobFailed"}', value: 2}]}
      - {eval_time: 29m, expr: *firing, exp_samples: [{labels: '{alertname="PalisadeJobFailed"}', value: 3}]}
      - {eval_time: 39m, expr: *firing, exp_samples: [{labels: '{alertname="PalisadeJobFailed"}', value: 4}]}

  - name: a named job is late only if most nodes see it
    interval: 1m
    input_series:
      - {series: 'palisade_jobs_late{job="palisade", instance="n1"}', values: 2+0x5}
      - {series: 'palisade_jobs_late{job="palisade", instance="n2"}', values: 1+0x5}
      - {series: 'palisade_jobs_late{job="palisade", instance="n3"}', values: 0+0x5}
      - {series: 'palisade_job_late{job="palisade", instance="n1", lock="a"}', values: 1+0x5}
      - {series: 'palisade_job_late{job="palisade", instance="n1", lock="b"}', values: 1+0x5}
      - {series: 'palisade_job_late{job="palisade", instance="n2", lock="a"}', values: 1+0x5}
    promql_expr_test:
      - {eval_time: 5m, expr: *firing, exp_samples: [{labels: '{alertname="PalisadeJobLate"}', value: 1}]}
