# Run with `promtool test rules rules_test.yaml`. Each test compares all alerts that fire.
rule_files: [rules.yaml]
tests:
  - name: two healthy clusters with different jobs raise nothing
    interval: 1m
    input_series:
      - {series: 'cronstable_cluster_is_leader{namespace="live",instance="a"}', values: 1+0x40}
      - {series: 'cronstable_cluster_is_leader{namespace="live",instance="b"}', values: 0+0x40}
      - {series: 'cronstable_cluster_is_leader{namespace="test",instance="c"}', values: 1+0x40}
      - {series: 'cronstable_cluster_leader_transitions_total{namespace="live",instance="a"}', values: 1+0x40}
      - {series: 'cronstable_cluster_leader_transitions_total{namespace="test",instance="c"}', values: 1+0x40}
      - {series: 'cronstable_job_set_info{namespace="live",instance="a",job_set_id="1"}', values: 1+0x40}
      - {series: 'cronstable_job_set_info{namespace="test",instance="c",job_set_id="2"}', values: 1+0x40}
    promql_expr_test:
      - {expr: ALERTS, eval_time: 30m, exp_samples: []}

  - name: a healthy cluster hides no trouble of another
    interval: 1m
    input_series:
      - {series: 'cronstable_cluster_is_leader{cluster="none",instance="a"}', values: 0+0x40}
      - {series: 'cronstable_cluster_leader_transitions_total{cluster="none",instance="a"}', values: 2+0x40}
      - {series: 'cronstable_job_next_run_timestamp_seconds{cluster="none",job_name="j"}', values: 60+0x40}
      - {series: 'cronstable_cluster_is_leader{cluster="two",instance="b"}', values: 1+0x40}
      - {series: 'cronstable_cluster_is_leader{cluster="two",instance="c"}', values: 1+0x40}
      - {series: 'cronstable_job_next_run_timestamp_seconds{cluster="two",job_name="j"}', values: 60+60x40}
      - {series: 'cronstable_cluster_is_leader{cluster="spread",instance="d"}', values: 0+0x40}
      - {series: 'cronstable_cluster_leader_transitions_total{cluster="spread",instance="d"}', values: 0+0x40}
      - {series: 'cronstable_cluster_info{cluster="spread",instance="d",distribution="spread"}', values: 1+0x40}
    promql_expr_test:
      - expr: count by (alertname, cluster) (ALERTS)
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="CronstableNoLeader",cluster="none"}', value: 1}
          - {labels: '{alertname="CronstableJobDidNotRun",cluster="none"}', value: 1}
          - {labels: '{alertname="CronstableTwoLeaders",cluster="two"}', value: 1}

  - name: a restart, a crash and a new address do not make old failures look new
    interval: 1m
    input_series:
      - {series: 'cronstable_job_permanent_failures_total{instance="restart",job_name="j"}', values: 30+0x20 _ 30+0x20}
      - {series: 'cronstable_job_permanent_failures_total{instance="crash",job_name="j"}', values: 30+0x20 _ 0+0x20}
      - {series: 'cronstable_job_permanent_failures_total{instance="old",job_name="j"}', values: 30+0x20 stale}
      - {series: 'cronstable_job_permanent_failures_total{instance="new",job_name="j"}', values: _x22 30+0x20}
      - {series: 'cronstable_job_missed_runs_total{instance="old",job_name="j"}', values: 5+0x20 stale}
      - {series: 'cronstable_job_missed_runs_total{instance="new",job_name="j"}', values: _x22 5+0x20}
    promql_expr_test:
      - {expr: ALERTS, eval_time: 25m, exp_samples: []}

  - name: trouble that all nodes see raises one alert
    interval: 1m
    input_series:
      - {series: 'cronstable_job_permanent_failures_total{instance="a",job_name="pay"}', values: 30+0x5 31+0x5}
      - {series: 'cronstable_job_health{instance="a",job_name="export",health="missed"}', values: 1+0x10}
      - {series: 'cronstable_job_health{instance="b",job_name="export",health="missed"}', values: 1+0x10}
      - {series: 'cronstable_job_health{instance="a",job_name="night",health="failing"}', values: 1+0x10}
      - {series: 'cronstable_job_health{instance="a",job_name="bill",health="undone"}', values: 1+0x10}
      - {series: 'cronstable_job_health{instance="a",job_name="backup",health="stuck"}', values: 1+0x10}
      - {series: 'cronstable_job_health{instance="b",job_name="backup",health="stuck"}', values: 1+0x10}
      - {series: 'cronstable_job_to_repair{instance="a",job_name="bill"}', values: 2+0x10}
      - {series: 'cronstable_job_to_repair{instance="a",job_name="child"}', values: 1+0x10}
      - {series: 'cronstable_job_to_repair{instance="a",job_name="fine"}', values: 0+0x10}
      - {series: 'cronstable_state_available{instance="a"}', values: 0+0x10}
      - {series: 'cronstable_log_store_failing{instance="a"}', values: 1+0x10}
    promql_expr_test:
      - expr: count by (alertname, job_name) (ALERTS{alertstate="firing"})
        eval_time: 8m
        exp_samples:
          - {labels: '{alertname="CronstableJobFailed",job_name="pay"}', value: 1}
          - {labels: '{alertname="CronstableJobFailed",job_name="night"}', value: 1}
          - {labels: '{alertname="CronstableJobMissed",job_name="export"}', value: 1}
          - {labels: '{alertname="CronstableJobUndone",job_name="bill"}', value: 1}
          - {labels: '{alertname="CronstableJobToRepair",job_name="child"}', value: 1}
          - {labels: '{alertname="CronstableJobStuck",job_name="backup"}', value: 1}
          - {labels: '{alertname="CronstableStateStoreDown"}', value: 1}
          - {labels: '{alertname="CronstableLogStoreFails"}', value: 1}

  - name: two deployments in a row raise nothing
    interval: 1m
    input_series:
      - {series: 'cronstable_cluster_leader_transitions_total{instance="a1"}', values: 0 1 1 2 stale}
      - {series: 'cronstable_cluster_leader_transitions_total{instance="b1"}', values: 0 0 0 1 2 stale}
      - {series: 'cronstable_cluster_leader_transitions_total{instance="c1"}', values: 0 0 0 0 1 2 stale}
      - {series: 'cronstable_cluster_leader_transitions_total{instance="a2"}', values: _x3 0 0 1 1 2 stale}
      - {series: 'cronstable_cluster_leader_transitions_total{instance="b2"}', values: _x4 0 0 0 1 2 stale}
      - {series: 'cronstable_cluster_leader_transitions_total{instance="a3"}', values: _x7 0 1+0x20}
      - {series: 'cronstable_cluster_is_leader{instance="a3"}', values: 1+0x30}
    promql_expr_test:
      - {expr: ALERTS, eval_time: 10m, exp_samples: []}

  - name: a lead that flaps between lasting nodes raises an alert
    interval: 1m
    input_series:
      - {series: 'cronstable_cluster_leader_transitions_total{instance="a"}', values: 0+1x5}
      - {series: 'cronstable_cluster_leader_transitions_total{instance="b"}', values: 0+1x5}
      - {series: 'cronstable_cluster_is_leader{instance="a"}', values: 1+0x5}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS)
        eval_time: 5m
        exp_samples: [{labels: '{alertname="CronstableLeadershipFlaps"}', value: 1}]

  - name: what new nodes have met before their first scrape raises one alert, for a time
    interval: 1m
    input_series:
      - {series: 'cronstable_start_time_seconds{instance="a"}', values: _x20 1170+0x70}
      - {series: 'cronstable_notifier_messages_total{instance="a",notifier="mail",result="failed"}', values: _x20 1+0x70}
      - {series: 'cronstable_job_last_run_exit_code{instance="a",job_name="pay"}', values: _x20 127+0x70}
      - {series: 'cronstable_job_last_run_timestamp_seconds{instance="a",job_name="pay"}', values: _x20 1180+0x70}
      - {series: 'cronstable_certificate_expiry_timestamp_seconds{instance="a",use="web",file="web.pem"}', values: _x20 86400+0x70}
      - {series: 'cronstable_start_time_seconds{instance="b"}', values: _x20 1170+0x70}
      - {series: 'cronstable_notifier_messages_total{instance="b",notifier="mail",result="failed"}', values: _x20 1+0x70}
      - {series: 'cronstable_job_last_run_exit_code{instance="b",job_name="pay"}', values: _x20 127+0x70}
      - {series: 'cronstable_job_last_run_timestamp_seconds{instance="b",job_name="pay"}', values: _x20 1180+0x70}
      - {series: 'cronstable_certificate_expiry_timestamp_seconds{instance="b",use="web",file="web.pem"}', values: _x20 86400+0x70}
      - {series: 'cronstable_state_dropped_writes_total{instance="a",kind="retry"}', values: _x20 1+0x70}
      - {series: 'cronstable_job_last_run_exit_code{instance="a",job_name="started"}', values: _x20 127+0x70}
      - {series: 'cronstable_job_last_run_timestamp_seconds{instance="a",job_name="started"}', values: _x20 1180+0x70}
      - {series: 'cronstable_job_start_failures_total{instance="a",job_name="started"}', values: _x20 0+0x70}
      - {series: 'cronstable_job_start_failures_total{instance="a",job_name="pay"}', values: _x20 1+0x70}
    promql_expr_test:
      - expr: count by (alertname, job_name) (ALERTS)
        eval_time: 25m
        exp_samples:
          - {labels: '{alertname="CronstableJobCannotStart",job_name="pay"}', value: 1}
          - {labels: '{alertname="CronstableNotTold"}', value: 1}
          - {labels: '{alertname="CronstableStateLosesWrites"}', value: 1}
          - {labels: '{alertname="CronstableCertificateEnds"}', value: 1}
      - expr: count by (alertname) (ALERTS)
        eval_time: 85m
        exp_samples: [{labels: '{alertname="CronstableCertificateEnds"}', value: 1}]

  - name: a muted job raises nothing, and afterwards only what is still wrong does
    interval: 1m
    input_series:
      - {series: 'cronstable_job_muted{instance="a",job_name="healed"}', values: 1+0x20 0+0x30}
      - {series: 'cronstable_job_permanent_failures_total{instance="a",job_name="healed"}', values: 0+0x15 1+0x35}
      - {series: 'cronstable_job_start_failures_total{instance="a",job_name="healed"}', values: 0+0x15 1+0x35}
      - {series: 'cronstable_job_missed_runs_total{instance="a",job_name="healed"}', values: 0+0x15 1+0x35}
      - {series: 'cronstable_job_health{instance="a",job_name="healed",health="stuck"}', values: 1+0x19 stale}
      - {series: 'cronstable_job_late{instance="a",job_name="healed",check="lateAfter"}', values: 1+0x19 0+0x30}
      - {series: 'cronstable_job_muted{instance="a",job_name="broken"}', values: 1+0x20 0+0x30}
      - {series: 'cronstable_job_health{instance="b",job_name="broken",health="failing"}', values: 1+0x50}
      - {series: 'cronstable_job_muted{instance="a",job_name="loud"}', values: 0+0x50}
      - {series: 'cronstable_job_health{instance="a",job_name="loud",health="failing"}', values: 1+0x50}
      - {series: 'cronstable_job_health{cluster="other",job_name="broken",health="missed"}', values: 1+0x50}
    promql_expr_test:
      - expr: count by (alertname, job_name) (ALERTS)
        eval_time: 18m
        exp_samples:
          - {labels: '{alertname="CronstableJobFailed",job_name="loud"}', value: 1}
          - {labels: '{alertname="CronstableJobMissed",job_name="broken"}', value: 1}
      - expr: count by (alertname, job_name) (ALERTS{cluster=""})
        eval_time: 22m
        exp_samples:
          - {labels: '{alertname="CronstableJobFailed",job_name="loud"}', value: 1}
          - {labels: '{alertname="CronstableJobFailed",job_name="broken"}', value: 1}

  - name: a window for all jobs covers the store and the nodes, also while none of them answers
    interval: 1m
    input_series:
      - {series: 'cronstable_nodes_muted_until_timestamp_seconds{job="cronstable",instance="a"}', values: 1800+0x5 stale}
      - {series: 'cronstable_state_available{job="cronstable",instance="a"}', values: 0+0x5 stale}
      - {series: 'cronstable_cluster_quorate{job="cronstable",instance="a"}', values: 0+0x5 stale}
      - {series: 'cronstable_cluster_leader_transitions_total{job="cronstable",instance="a"}', values: 0+2x5 stale}
      - {series: 'up{job="cronstable",instance="a"}', values: 1+0x5 0+0x40}
    promql_expr_test:
      - {expr: ALERTS, eval_time: 5m, exp_samples: []}
      - {expr: ALERTS, eval_time: 29m, exp_samples: []}
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 33m
        exp_samples: [{labels: '{alertname="CronstableDown"}', value: 1}]
