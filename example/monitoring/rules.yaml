# Alert rules for Prometheus: `promtool check rules rules.yaml`. What each alert means is in its description.
# The labels cluster, namespace, service and job tell clusters apart. A label that your series lack does no harm.
# The lines with `unless on` keep a rule silent for a muted job, or during a maintenance window for all jobs. A node
# announces the end of that mute, so it also holds while all nodes are down. A rule that counts over 15 minutes waits
# that much longer.
groups:
  - name: cronstable
    rules:
      - alert: CronstableDown
        expr: |
          up{job="cronstable"} == 0
          unless on (cluster, namespace, service, job) last_over_time(cronstable_nodes_muted_until_timestamp_seconds[1d]) > time()
        for: 2m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} does not answer"
          description: The daemon is down or unreachable. In a cluster, other nodes take over its jobs.
      - alert: CronstableJobFailed
        # The health lasts until the repair. The counter also shows a failure that has ended between two scrapes.
        expr: |
          sum by (cluster, namespace, service, job, job_name) (increase(cronstable_job_permanent_failures_total[15m])) > 0
          unless on (cluster, namespace, service, job, job_name) max_over_time(cronstable_job_muted[15m]) == 1
          or max by (cluster, namespace, service, job, job_name) (cronstable_job_health{health="failing"})
          unless on (cluster, namespace, service, job, job_name) cronstable_job_muted == 1
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.job_name }} failed permanently"
          description: A run failed and will not be retried. `cronstable logs` or GET /jobs/NAME/runs has its output.
      - alert: CronstableJobCannotStart
        # A new node can fail before the first scrape of its counter. The last run then says when that was.
        expr: |
          sum by (cluster, namespace, service, job, job_name) (increase(cronstable_job_start_failures_total[15m])) > 0
          unless on (cluster, namespace, service, job, job_name) max_over_time(cronstable_job_muted[15m]) == 1
          or max by (cluster, namespace, service, job, job_name) (
            cronstable_job_start_failures_total > 0
            and cronstable_job_last_run_exit_code == 127
            and time() - cronstable_job_last_run_timestamp_seconds < 900
          )
          unless on (cluster, namespace, service, job, job_name) max_over_time(cronstable_job_muted[15m]) == 1
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.job_name }} could not be started"
          description: The command, its user or its directory does not exist.
      - alert: CronstableJobMissed
        # The health also covers the runs that a daemon counted at its start, before the first scrape of the counter.
        expr: |
          sum by (cluster, namespace, service, job, job_name) (increase(cronstable_job_missed_runs_total[15m])) > 0
          unless on (cluster, namespace, service, job, job_name) max_over_time(cronstable_job_muted[15m]) == 1
          or max by (cluster, namespace, service, job, job_name) (cronstable_job_health{health="missed"})
          unless on (cluster, namespace, service, job, job_name) cronstable_job_muted == 1
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.job_name }} missed runs"
          description: Occurrences that should have run never will. `cronstable runs JOB` shows when and why.
      - alert: CronstableJobUndone
        expr: |
          max by (cluster, namespace, service, job, job_name) (cronstable_job_health{health="undone"})
          unless on (cluster, namespace, service, job, job_name) cronstable_job_muted == 1
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.job_name }} has work that is not done"
          description: An earlier occurrence needs `cronstable rerun` or `cronstable dismiss`. `cronstable audit` lists it.
      - alert: CronstableJobToRepair
        # It covers what no other rule does: a blocked job, or one that is being retried for a newer time.
        expr: |
          max by (cluster, namespace, service, job, job_name) (cronstable_job_to_repair) > 0
          unless max by (cluster, namespace, service, job, job_name) (cronstable_job_health{health=~"failing|missed|undone|stuck"})
          unless on (cluster, namespace, service, job, job_name) cronstable_job_muted == 1
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.job_name }} has {{ $value }} to repair"
          description: "`cronstable audit --to-repair` has the causes. Then run `cronstable rerun --to-repair`."
      - alert: CronstableJobStuck
        expr: |
          max by (cluster, namespace, service, job, job_name) (cronstable_job_health{health="stuck"})
          unless on (cluster, namespace, service, job, job_name) cronstable_job_muted == 1
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.job_name }} is stuck"
          description: A run blocks later ones, or has outlived its timeout. Try `cronstable cancel JOB`.
      - alert: CronstableStateStoreDown
        expr: |
          cronstable_state_available == 0
          unless on (cluster, namespace, service, job) last_over_time(cronstable_nodes_muted_until_timestamp_seconds[1d]) > time()
        for: 2m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} cannot use its state store"
          description: Writes are queued, and a restart would lose them. `cronstable status` has the cause.
      - alert: CronstableLogStoreFails
        expr: |
          cronstable_log_store_failing == 1
          unless on (cluster, namespace, service, job) last_over_time(cronstable_nodes_muted_until_timestamp_seconds[1d]) > time()
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} cannot save logs"
          description: Its folder or bucket fails, and the jobs go on. `cronstable status` has the cause.
      - alert: CronstableJobLate
        expr: |
          max by (cluster, namespace, service, job, job_name, check) (cronstable_job_late) > 0
          unless on (cluster, namespace, service, job, job_name) cronstable_job_muted == 1
        for: 1m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.job_name }} exceeds {{ $labels.check }}"
          description: A limit of the job's `sla` is exceeded.
      - alert: CronstableJobSlow
        expr: |
          max by (cluster, namespace, service, job, job_name) (cronstable_job_slow) > 0
          unless on (cluster, namespace, service, job, job_name) cronstable_job_muted == 1
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.job_name }} is slower than usual"
          description: An active run has taken more than twice the median of the job's latest successful runs.
      - alert: CronstablePoolQueue
        expr: |
          max by (cluster, namespace, service, job, pool) (cronstable_pool_oldest_wait_seconds) > 900
          unless on (cluster, namespace, service, job) last_over_time(cronstable_nodes_muted_until_timestamp_seconds[1d]) > time()
        labels: {severity: ticket}
        annotations:
          summary: "a run has waited 15 minutes for pool {{ $labels.pool }}"
          description: The pool is too small, or a run in it hangs. `cronstable status` names the jobs that fill it.
      - alert: CronstableJobDidNotRun
        expr: |
          time() - max by (cluster, namespace, service, job, job_name) (cronstable_job_next_run_timestamp_seconds) > 300
          unless on (cluster, namespace, service, job, job_name) cronstable_job_muted == 1
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.job_name }} is five minutes overdue"
          description: The scheduler or its clock has stalled.
      - alert: CronstableRunsSkipped
        expr: |
          sum by (cluster, namespace, service, job, reason) (increase(cronstable_decisions_total{verdict="skip", final="true", reason!~"paused|disabled|maintenance|superseded"}[15m])) > 0
          unless on (cluster, namespace, service, job) last_over_time(cronstable_nodes_muted_until_timestamp_seconds[1d]) > time() - 900
        labels: {severity: ticket}
        annotations:
          summary: "occurrences are skipped: {{ $labels.reason }}"
          description: "`cronstable why JOB` shows the details."
      - alert: CronstableConfigurationBroken
        expr: |
          cronstable_config_last_reload_successful == 0
          unless on (cluster, namespace, service, job) last_over_time(cronstable_nodes_muted_until_timestamp_seconds[1d]) > time()
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} cannot use its configuration"
          description: The previous configuration stays active. The log names file, line and key.
      - alert: CronstableConfigurationsDiffer
        expr: |
          count by (cluster, namespace, service, job) (count by (cluster, namespace, service, job, job_set_id) (cronstable_job_set_info)) > 1
          unless on (cluster, namespace, service, job) last_over_time(cronstable_nodes_muted_until_timestamp_seconds[1d]) > time()
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: nodes have different job sets
          description: A roll-out got stuck. Nodes with different job sets do not elect each other with gossip.
      - alert: CronstableNoLeader
        # Only nodes that elect count transitions; under `distribution: spread` there is no leader to miss.
        expr: |
          count by (cluster, namespace, service, job) (cronstable_cluster_leader_transitions_total)
          unless sum by (cluster, namespace, service, job) (cronstable_cluster_is_leader) > 0
          unless count by (cluster, namespace, service, job) (cronstable_cluster_info{distribution="spread"})
          unless on (cluster, namespace, service, job) last_over_time(cronstable_nodes_muted_until_timestamp_seconds[1d]) > time()
        for: 2m
        labels: {severity: page}
        annotations:
          summary: the cluster has no leader
          description: Leader jobs do not run. Look at GET /cluster of each node.
      - alert: CronstableLeaderBlocked
        expr: |
          max by (cluster, namespace, service, job, instance, cause) (cronstable_cluster_blocked) > 0
          unless on (cluster, namespace, service, job) last_over_time(cronstable_nodes_muted_until_timestamp_seconds[1d]) > time()
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} cannot start jobs as the leader ({{ $labels.cause }})"
          description: Leader jobs do not run unless another node can lead. `cronstable status` gives the remedy.
      - alert: CronstableDifferentJobs
        expr: |
          cronstable_cluster_nodes_with_different_jobs > 0
          unless on (cluster, namespace, service, job) last_over_time(cronstable_nodes_muted_until_timestamp_seconds[1d]) > time()
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} has other jobs than {{ $value }} of the cluster's nodes"
          description: A job that the leader lacks does not run. `cronstable status` names the nodes and the jobs.
      - alert: CronstableClockAhead
        expr: cronstable_cluster_clock_ahead_seconds > 0
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "the clock of {{ $labels.instance }} is {{ $value }} s ahead of the store's"
          description: Jobs follow the store's clock. Correct the clock that is wrong.
      - alert: CronstableTwoLeaders
        expr: sum by (cluster, namespace, service, job) (cronstable_cluster_is_leader) > 1
        for: 1m
        labels: {severity: page}
        annotations:
          summary: the cluster has several leaders
          description: A handover between two scrapes can cause this briefly, but not for a minute.
      - alert: CronstableNoQuorum
        expr: |
          cronstable_cluster_quorate == 0 and cronstable_cluster_leader_transitions_total
          unless on (cluster, namespace, service, job) last_over_time(cronstable_nodes_muted_until_timestamp_seconds[1d]) > time()
        for: 2m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} is not part of a majority"
          description: It runs no Leader job.
      - alert: CronstableOneFailureLeft
        # Gossip: a lease backend has no peers, and a node alone is its own majority.
        expr: |
          cronstable_cluster_peers{status="agreed"} < ignoring(status) cronstable_cluster_quorum
          and ignoring(status) cronstable_cluster_size > 1
          and ignoring(status) cronstable_cluster_leader_transitions_total
          unless on (cluster, namespace, service, job) last_over_time(cronstable_nodes_muted_until_timestamp_seconds[1d]) > time()
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} agrees with {{ $value }} peers, the minimum for a majority"
          description: The next node that is lost stops Leader jobs. `GET /cluster` shows which peers are missing and why.
      - alert: CronstablePeerUntrusted
        expr: cronstable_cluster_peers{status="untrusted"} > 0
        for: 2m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} does not trust {{ $value }} of its peers"
          description: A certificate has expired, or has the wrong CA or name. See `last_error` in GET /cluster.
      - alert: CronstableClusterConflict
        expr: max by (cluster, namespace, service, job, instance, kind) (cronstable_cluster_conflict) > 0
        for: 2m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} sees a conflict ({{ $labels.kind }})"
          description: Nodes share a name, or disagree on the cluster size or policy. None of them leads.
      - alert: CronstableLeadershipFlaps
        # Each deployment moves the lead, so the nodes that have been replaced do not count.
        expr: |
          sum by (cluster, namespace, service, job) (
            increase(cronstable_cluster_leader_transitions_total[15m]) and cronstable_cluster_leader_transitions_total
          ) > 6
          unless on (cluster, namespace, service, job) last_over_time(cronstable_nodes_muted_until_timestamp_seconds[1d]) > time() - 900
        labels: {severity: ticket}
        annotations:
          summary: leadership moves often
          description: The store or the network is slow, or a node is overloaded.
      - alert: CronstableStateLosesWrites
        # All that a new node has counted is recent, also what came before its first scrape.
        expr: |
          sum by (cluster, namespace, service, job, instance, kind) (
            increase(cronstable_state_dropped_writes_total[15m]) > 0
            or cronstable_state_dropped_writes_total and ignoring (kind) time() - cronstable_start_time_seconds < 900
          ) > 0
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} lost records of kind {{ $labels.kind }}"
          description: The queue for the state store was full, or a record was refused for a day. The history has gaps.
      - alert: CronstableClaimsSlow
        expr: |
          histogram_quantile(0.99, sum by (cluster, namespace, service, job, le) (rate(cronstable_claim_append_seconds_bucket[15m]))) > 5
          unless on (cluster, namespace, service, job) last_over_time(cronstable_nodes_muted_until_timestamp_seconds[1d]) > time() - 900
        labels: {severity: ticket}
        annotations:
          summary: writes to the claim log take more than five seconds
          description: Jobs are delayed by the same time.
      - alert: CronstableEventLoopLags
        expr: cronstable_event_loop_lag_max_seconds > 1
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} is overloaded"
          description: The daemon stalls for more than a second at a time.
      - alert: CronstableNotTold
        # All that a new node has counted is recent, also what came before its first scrape.
        expr: |
          sum by (cluster, namespace, service, job, notifier) (
            increase(cronstable_notifier_messages_total{result!="sent"}[1h]) > 0
            or cronstable_notifier_messages_total{result!="sent"}
              and ignoring (notifier, result) time() - cronstable_start_time_seconds < 3600
          ) > 0
        labels: {severity: ticket}
        annotations:
          summary: "messages by {{ $labels.notifier }} did not arrive"
          description: See the log for the cause.
      - alert: CronstableCertificateEnds
        expr: |
          min by (cluster, namespace, service, job, use, file) (cronstable_certificate_expiry_timestamp_seconds) - time() < 14 * 86400
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.file }} expires within two weeks"
          description: A renewed file is loaded within a minute, without a restart.
