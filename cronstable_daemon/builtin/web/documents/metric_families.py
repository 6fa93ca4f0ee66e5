"""The metric families of GET /metrics. The tables in docs/reference/metrics.md are generated from them."""

from functools import partial
from typing import Final, Literal

from msgspec import Struct

type Kind = Literal["gauge", "counter", "histogram"]


class Family(Struct, frozen=True, cache_hash=True):
    """A metric family. The ``name`` of a counter omits the ``_total`` suffix."""

    name: str
    kind: Kind
    description: str
    labels: tuple[str, ...] = ()

    @property
    def query_name(self) -> str:
        """The metric name as used in a Prometheus query."""
        return f"{self.name}_total" if self.kind == "counter" else self.name


_FAMILIES: Final[list[Family]] = []


def _define(kind: Kind, name: str, description: str, *labels: str) -> Family:
    _FAMILIES.append(Family(f"cronstable_{name}", kind, description, labels))
    return _FAMILIES[-1]


_gauge = partial(_define, "gauge")
_counter = partial(_define, "counter")
_histogram = partial(_define, "histogram")

INFO: Final = _gauge("info", "Always 1, with the version.", "version")
START_TIME: Final = _gauge("start_time_seconds", "When the daemon started, in Unix time.")
JOB_SET: Final = _gauge("job_set_info", "Always 1, with the ID of the active job set.", "job_set_id")
JOBS: Final = _gauge("jobs", "Configured jobs by whether they are enabled.", "state")
RELOAD_OK: Final = _gauge("config_last_reload_successful", "1 when the configuration was valid at its last check.")
RELOAD_AT: Final = _gauge("config_last_reload_success_timestamp_seconds", "When a configuration was last applied.")
NODES_MUTED: Final = _gauge(
    "nodes_muted_until_timestamp_seconds", "Until when a maintenance window mutes the events of nodes, or 0."
)
LOG_STORE_FAILING: Final = _gauge("log_store_failing", "1 while this node cannot save logs to its folder or bucket.")

RUNS: Final = _counter("job_runs", "Finished runs and skipped occurrences.", "job_name", "status")
DURATION: Final = _histogram("job_duration_seconds", "Duration of runs that ended on their own.", "job_name")
RETRIES: Final = _counter("job_retries", "Retries started.", "job_name")
PERMANENT: Final = _counter("job_permanent_failures", "Failures that are not retried.", "job_name")
START_FAILURES: Final = _counter("job_start_failures", "Commands that could not be started.", "job_name")
MISSED: Final = _counter("job_missed_runs", "Occurrences that should have run and never will.", "job_name")
LAST_SUCCESS: Final = _gauge("job_last_success_timestamp_seconds", "When a run last succeeded.", "job_name")
LAST_FAILURE: Final = _gauge("job_last_failure_timestamp_seconds", "When a run last failed.", "job_name")
JOB_INFO: Final = _gauge("job_info", "Always 1, with details of the job.", "job_name", "schedule", "cluster_policy")
JOB_TAG: Final = _gauge("job_tag_info", "Always 1, for each tag of the job.", "job_name", "tag")
ENABLED: Final = _gauge("job_enabled", "1 when the job is enabled.", "job_name")
HEALTH: Final = _gauge("job_health", "Always 1, with the job's health in the whole cluster.", "job_name", "health")
UNREAD: Final = _gauge("jobs_unread", "Jobs of which this node has not read enough to know what is to repair.")
TO_REPAIR: Final = _gauge("job_to_repair", "How much of the job is to repair, in the whole cluster.", "job_name")
RUNNING: Final = _gauge("job_running", "Active runs.", "job_name")
SLOW: Final = _gauge("job_slow", "While a run is active: 1 from twice the job's median duration.", "job_name")
PAUSED: Final = _gauge("job_paused", "1 while the job is paused.", "job_name")
MUTED: Final = _gauge("job_muted", "1 while the job is muted.", "job_name")
MAINTENANCE: Final = _gauge("job_maintenance", "Always 1, while a maintenance window is open.", "job_name", "window")
NEXT_RUN: Final = _gauge("job_next_run_timestamp_seconds", "The next scheduled time, if there is one.", "job_name")
LAST_RUN: Final = _gauge("job_last_run_timestamp_seconds", "When the last run ended.", "job_name")
LAST_DURATION: Final = _gauge("job_last_run_duration_seconds", "How long the last run took.", "job_name")
LAST_EXIT: Final = _gauge("job_last_run_exit_code", "The exit code of the last run.", "job_name")
LAST_OK: Final = _gauge(
    "job_last_run_success", "1 when the last run succeeded, or had nothing to do and no failure is open.", "job_name"
)
LATE: Final = _gauge("job_late", "1 while a limit of the job's SLA is exceeded.", "job_name", "check")
BREACHES: Final = _counter("job_sla_breaches", "Breaches of the job's SLA limits.", "job_name", "check")
CPU: Final = _counter("job_cpu_seconds", "CPU time of sampled runs.", "job_name", "mode")
PEAK_RSS: Final = _gauge("job_peak_rss_bytes", "Peak memory of any sampled run.", "job_name")
LAST_CPU: Final = _gauge("job_last_run_cpu_seconds", "CPU time of the last run, if sampled.", "job_name")
LAST_RSS: Final = _gauge("job_last_run_max_rss_bytes", "Peak memory of the last run, if sampled.", "job_name")

DECISIONS: Final = _counter(
    "decisions",
    "Final and provisional decisions about occurrences.",
    "verdict",
    "reason",
    "final",
)
DECISION_DELAY: Final = _histogram("decision_delay_seconds", "Delay from the scheduled time to the run decision.")
CATCH_UPS: Final = _counter("catchup_runs", "Late starts after a handover or an outage.")
CLAIMS: Final = _counter("claim_appends", "Appends to the claim log, by the store's answer.", "answer")
CLAIM_DELAY: Final = _histogram("claim_append_seconds", "How long writes to the claim log took.")
LOOP_LAG: Final = _gauge("event_loop_lag_seconds", "Lag of the event loop, measured every 5 s.")
LOOP_LAG_MAX: Final = _gauge("event_loop_lag_max_seconds", "Highest lag of the event loop within a minute.")
MESSAGES: Final = _counter("notifier_messages", "Notifications by delivery result.", "notifier", "result")
STREAMS: Final = _gauge("web_streams", "Streams of the HTTP API that are open.")
CERTIFICATE: Final = _gauge("certificate_expiry_timestamp_seconds", "When a certificate in use expires.", "use", "file")

WAITING: Final = _gauge("waiting_attempts", "Attempts that admission rules delay on this node.")
POOL_LIMIT: Final = _gauge("pool_limit", "The most runs that the pool allows at once.", "pool")
POOL_ACTIVE: Final = _gauge("pool_active", "Runs that take room in the pool.", "pool")
POOL_WAITING: Final = _gauge("pool_waiting", "Attempts in the pool's queue.", "pool")
POOL_OLDEST: Final = _gauge("pool_oldest_wait_seconds", "How long the oldest attempt in the queue has waited.", "pool")
POOL_WAITS: Final = _counter("pool_waits", "Attempts that have left the pool's queue.", "pool")
POOL_WAITED: Final = _counter(
    "pool_wait_seconds", "Total time that attempts spent in the queue before they left.", "pool"
)

STATE_INFO: Final = _gauge("state_info", "Always 1, with details of the state store.", "backend", "topology")
STATE_AVAILABLE: Final = _gauge("state_available", "1 while the state store is open and takes writes.")
STATE_OPS: Final = _counter("state_ops", "State store operations.", "op")
STATE_ERRORS: Final = _counter("state_op_errors", "Failed state store operations.", "op")
STATE_SECONDS: Final = _counter("state_op_seconds", "Total duration of state store operations.", "op")
STATE_THROTTLED: Final = _counter("state_throttled_ops", "Operations that waited for maxOpsPerSecond.")
STATE_WAITED: Final = _counter("state_throttle_wait_seconds", "Total time spent waiting for maxOpsPerSecond.")
STATE_LOCKS: Final = _counter("state_lock_acquisitions", "Locks acquired by a state store that uses locks.")
STATE_LOCK_WAIT: Final = _counter("state_lock_wait_seconds", "Total time spent waiting for locks of other nodes.")
STATE_DROPPED: Final = _counter("state_dropped_writes", "State store writes that were dropped.", "kind")
STATE_CAPACITY: Final = _gauge("state_workers_capacity", "Limit on concurrent state store operations.")
STATE_INFLIGHT: Final = _gauge("state_workers_inflight", "State store operations in progress.")
STATE_PEAK: Final = _gauge("state_workers_peak", "Peak number of concurrent state store operations.")

CLUSTER: Final = _gauge("cluster_enabled", "1 while a cluster backend is running.")
CLUSTER_INFO: Final = _gauge(
    "cluster_info", "Always 1, with details of the cluster.", "backend", "node_name", "distribution"
)
CLUSTER_SIZE: Final = _gauge("cluster_size", "Configured number of nodes.")
QUORUM: Final = _gauge("cluster_quorum", "Nodes that make a majority.")
QUORATE: Final = _gauge("cluster_quorate", "1 while this node is part of a majority.")
IS_LEADER: Final = _gauge("cluster_is_leader", "1 while this node leads.")
LEADER: Final = _gauge("cluster_leader_info", "Always 1, with the leader; absent when there is none.", "leader")
CONFLICT: Final = _gauge("cluster_conflict", "1 while a conflict keeps this node from leading.", "kind")
DRAINED: Final = _gauge("cluster_drained", "1 while this node is drained.")
DIFFERENT_JOBS: Final = _gauge(
    "cluster_nodes_with_different_jobs", "The nodes whose jobs have differed from this node's for at least 30 s."
)
BLOCKED: Final = _gauge("cluster_blocked", "1 while this node cannot start jobs as the leader.", "cause")
CLOCK_AHEAD: Final = _gauge(
    "cluster_clock_ahead_seconds", "Lead of this leader's clock over the store's; 0 up to 60 s."
)
PEERS: Final = _gauge("cluster_peers", "Peers by status, where nodes poll each other.", "status")
LEADER_CHANGES: Final = _counter("cluster_leader_transitions", "How often this node gained or lost leadership.")
QUORUM_CHANGES: Final = _counter("cluster_quorum_transitions", "How often this node gained or lost quorum.")

JOB_FAMILIES: Final = tuple(family for family in _FAMILIES if "job_name" in family.labels)
NODE_FAMILIES: Final = tuple(family for family in _FAMILIES if "job_name" not in family.labels)
