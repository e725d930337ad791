# Alerts for Palisade. docs/operate/monitoring.md says what to do about each one.
#
# The label `job` identifies a cluster. Only the leader counts what happens to locks, so the rules add up all nodes.

groups:
  - name: palisade-locks
    rules:
      # The counter dies with its leader, perhaps before a scrape. The timestamp passes to the next leader, but comes from the
      # resource's clock. Either one is enough.
      - alert: PalisadeLateWriteAccepted
        expr: >-
          sum by (job) (increase(palisade_late_writes_accepted_total[10m])) > 0
          or time() - max by (job) (max_over_time(palisade_late_write_accepted_timestamp_seconds[1m]) > 0) < 600
        labels: {severity: critical}
        annotations:
          summary: A resource accepted a write with an old fencing token, so old data may have replaced newer data.
          description: Run `palisade incidents --since 1h` to find the resource and the holder. Check the data, and fix the fence.

      # This counts ended holds instead of expired sessions, because a session that expires without locks is harmless.
      - alert: PalisadeHolderExpired
        expr: sum by (job) (increase(palisade_holds_ended_total{reason=~"expired|overdue"}[10m])) > 0
        labels: {severity: warning}
        annotations:
          summary: A holder lost its lock without releasing it and may still be working.
          description: Run `palisade incidents --since 1h`. Check the data in every resource that doesn't verify fencing tokens.

      # Counts the pauses of clients above a quarter of their TTL: all pauses minus the shorter ones. The subtraction must come
      # before `increase`, which extrapolates each series separately. Otherwise the difference could be above 0 without a pause.
      - record: instance:palisade_holder_long_pauses:total
        expr: palisade_holder_pause_ttl_ratio_count - ignoring (le) palisade_holder_pause_ttl_ratio_bucket{le="0.25"}

      - alert: PalisadeHolderPausesNearTTL
        expr: sum by (job) (increase(instance:palisade_holder_long_pauses:total[10m])) > 0
        labels: {severity: warning}
        annotations:
          summary: A client was paused for more than a quarter of its TTL. A pause of about half the TTL can force it to stop working.
          description: Run `palisade sessions`. Look for CPU limits, swapping and garbage collection, or choose a longer TTL.

      - alert: PalisadePauseCostLock
        expr: sum by (job) (increase(palisade_holder_pause_losses_total[10m])) > 0
        labels: {severity: warning}
        annotations:
          summary: A holder was paused until it lost its lock, and is running again.
          description: Run `palisade incidents --since 1h` to see the holder and its pause. Check what it wrote after waking up.

      - alert: PalisadeWritesRejected
        expr: sum by (job) (increase(palisade_resource_rejections_total{reason=~"high_water_mark|floor|unnamed"}[10m])) > 0
        labels: {severity: warning}
        annotations:
          summary: A resource rejected a write from a holder that had lost its lock.
          description: Run `palisade incidents --since 1h` to find the holder. Check what else it has written to.

      # A node can't tell a resource from an operator who runs `palisade check`, so the first five stale results raise nothing.
      - alert: PalisadeStaleSequencersChecked
        expr: sum by (job) (increase(palisade_sequencer_checks_total{result=~"superseded|ended"}[10m])) >= 6
        labels: {severity: warning}
        annotations:
          summary: A resource that verifies sequencers by RPC keeps getting requests from holders that have lost their locks.
          description: Run `palisade incidents --since 1h` to find the holder. Check what else it has written to.

      # A rejection storm is a stale holder that keeps repeating its rejected write. A new leader needs some seconds to detect
      # the storm again. Without `max_over_time`, the alert would end meanwhile.
      - alert: PalisadeStaleHolderContinues
        expr: max by (job) (max_over_time(palisade_rejection_storms_active[30s])) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: A process has lost its lock but keeps writing, even though its writes are rejected.
          description: Run `palisade incidents --since 1h` to find the process, and stop it.

      - alert: PalisadeInvalidSequencers
        expr: sum by (job, reason) (increase(palisade_resource_rejections_total{reason=~"forged|unknown_key|wrong_cluster|wrong_lock"}[10m])) > 0
        labels: {severity: warning}
        annotations:
          summary: A resource rejected a sequencer with the reason {{ $labels.reason }}.
          description: Check that the clients and the resource use the same cluster and lock. If they do, this may be an attack.

      - alert: PalisadeDeadlocks
        expr: sum by (job) (increase(palisade_deadlocks_total[10m])) > 0
        labels: {severity: warning}
        annotations:
          summary: A request failed because it would have caused a deadlock.
          description: Acquire the locks in one request, or always in the same order.

      # A handover or a lock-delay ends within about a minute. A shard whose work fails has an owner for a moment now and then.
      # Without `max_over_time`, the 3 minutes would start again each time.
      - alert: PalisadeShardsWithoutOwner
        expr: max by (job) (max_over_time(palisade_shards_without_owner[30s])) > 0
        for: 3m
        labels: {severity: warning}
        annotations:
          summary: Shards have had no owner for 3 minutes, so their work isn't being done.
          description: Find the group with `palisade locks` or `palisade incidents`, and run `palisade why GROUP`.

      # A run that fails and is retried doesn't count, because it had the chance to clean up.
      - alert: PalisadeJobRanTwice
        expr: sum by (job) (increase(palisade_job_runs_repeated_total{previous="lost"}[10m])) > 0
        labels: {severity: warning}
        annotations:
          summary: A job ran again for the same key after its first run lost the lock, so it may have done its work twice.
          description: Run `palisade incidents --since 1h` to find the job and the key. Check for duplicate side effects.

      # A job has no series of its own if Prometheus may not observe it, or if more than 500 are in trouble.
      - record: instance:palisade_jobs_failed:unnamed
        expr: palisade_jobs_failed - (count without (lock) (palisade_job_failed) or 0 * palisade_jobs_failed)

      - record: instance:palisade_jobs_late:unnamed
        expr: palisade_jobs_late - (count without (lock) (palisade_job_late) or 0 * palisade_jobs_late)

      # Each named job has its own alert. The unnamed ones share one, and from two on, another with their number in the label
      # `jobs`. So an acknowledged job doesn't hide the next. The wait gives the next machine time to repeat the run.
      - alert: PalisadeJobFailed
        expr: >-
          max by (job, lock) (palisade_job_failed)
          or max by (job) (instance:palisade_jobs_failed:unnamed) > 0
          or count_values by (job) ("jobs", max by (job) (instance:palisade_jobs_failed:unnamed) > 1)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The last run of {{ or $labels.lock "a job" }} failed or was cut short, and no later run has succeeded.
          description: Run `palisade jobs`, which lists failed jobs first.

      # This is the view of most nodes. So neither a change of leader nor one node with an old state or a wrong clock changes it.
      - alert: PalisadeJobLate
        expr: >-
          count by (job, lock) (palisade_job_late) >= on (job) group_left count by (job) (palisade_jobs_late) / 2
          or quantile by (job) (0.5, instance:palisade_jobs_late:unnamed) > 0
          or count_values by (job) ("jobs", ceil(quantile by (job) (0.5, instance:palisade_jobs_late:unnamed)) > 1)
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: A scheduled run of {{ or $labels.lock "a job" }} is missing.
          description: Run `palisade jobs`, which lists late jobs after failed jobs, and check the job's scheduler.

  - name: palisade-cluster
    rules:
      # This fires only if all nodes report the problem, because one isolated node also reports that it has no quorum. Counting
      # leaders wouldn't work, because a leader can keep its role without a majority.
      - alert: PalisadeNoQuorum
        expr: min by (job) (sum by (job, instance) (palisade_problems{code=~"starting|no_quorum|no_leader"})) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: The cluster can't grant locks or renew leases.
          description: Run `palisade doctor`. Start the missing nodes with their old disks, or repair the network.

      - alert: PalisadeClusterDown
        expr: max by (job) (up{job=~"palisade.*"}) == 0 or absent(up{job=~"palisade.*"})
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: Prometheus can't scrape any node.
          description: Run `palisade status`. If the cluster responds, check the Prometheus targets.

      - alert: PalisadeNodeDown
        expr: up{job=~"palisade.*"} == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Prometheus can't scrape {{ $labels.instance }}.
          description: Run `palisade doctor` and start the node. Don't stop another node until it is back.

      # The wait is longer than the window, so one stall or failover raises nothing even in an idle cluster.
      - alert: PalisadeGrantsSlow
        expr: >-
          sum by (job) (rate(palisade_grant_latency_seconds_bucket{le="1.0"}[5m]))
          < 0.9 * sum by (job) (rate(palisade_grant_latency_seconds_count[5m]))
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: More than 10% of acquire requests take over 1 s, not counting time queued behind a holder.
          description: Run `palisade doctor`. Look for slow disks, a slow network between the nodes, and overload.

      - alert: PalisadeLimitNear
        expr: max by (job) (palisade_problems{code=~"limit_near|limit_reached"}) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: Usage has reached at least 80% of a limit. At the limit, the cluster rejects requests.
          description: Run `palisade doctor` to see which limit it is and how to free up capacity.

      - alert: PalisadeProblem
        expr: max by (job, code) (palisade_problems{code!~"no_quorum|no_leader|upgrade_pending|limit_near|limit_reached"}) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The cluster reports the problem {{ $labels.code }}.
          description: Run `palisade doctor` to find the affected node and the fix.

      # A rolling restart of five nodes can change the leader five times, which `increase` extrapolates to slightly more.
      - alert: PalisadeFrequentLeaderChanges
        expr: max by (job) (increase(palisade_raft_leader_changes_total[15m])) >= 6
        labels: {severity: warning}
        annotations:
          summary: The leader changed at least 6 times within 15 minutes.
          description: Look for slow disks, CPU limits and packet loss on the nodes.

      - alert: PalisadeNodePaused
        expr: increase(palisade_leader_pause_seconds_sum[15m]) > 3
        labels: {severity: warning}
        annotations:
          summary: Node {{ $labels.instance }} was paused for more than 3 s within 15 minutes.
          description: Remove its CPU limit, or move it to a less busy machine.
