"""Names the keys that cannot work, or work only in part, in a cluster of peers that has neither lease nor claim log."""

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from typing import Final

from msgspec import Struct

from cronstable.config.model import ClusterConfig, StateConfig
from cronstable.model.finding import Problem, Severity
from cronstable.model.job import Job, Json
from cronstable.model.policies import ClusterPolicy, OnLeaseLost, OnMissed
from cronstable.plugin.descriptors import Capability

_SHARED_STORE: Final = "give all nodes the same `state` store, such as PostgreSQL"
_LEASE_BACKEND: Final = "use a backend with a lease, such as `postgres` or `etcd`"
_ELECT: Final = "set `cluster.electLeader: true`"


class _Limit(Struct, frozen=True):
    """What a job key lacks. A key that works in part gets only a note."""

    is_set: Callable[[Job], object]
    message: str
    hint: str = _SHARED_STORE
    severity: Severity = Severity.ADVISORY


_WITHOUT_ELECTION: Final = (
    _Limit(
        lambda job: job.options.cluster_policy is ClusterPolicy.PREFER_LEADER,
        "`clusterPolicy: PreferLeader` has no effect without an election, so every node runs the job",
        _ELECT,
    ),
    _Limit(
        lambda job: job.options.on_lease_lost is not OnLeaseLost.CONTINUE,
        "`onLeaseLost` has no effect without an election",
        _ELECT,
    ),
)
_WITHOUT_SHARED_STORE: Final = (
    _Limit(
        lambda job: job.options.only_if_last_succeeded,
        "`onlyIfLastSucceeded` sees only the runs that a node has heard of, so a new leader may miss a failure",
    ),
    _Limit(
        lambda job: job.options.on_missed is not OnMissed.SKIP,
        "`onMissed` covers a change of leader, but not a downtime of all nodes",
        severity=Severity.NOTE,
    ),
    _Limit(
        lambda job: job.options.rerun_unfinished,
        "`onUnfinishedClaim: rerun` covers the loss of one node, but not of all nodes at once",
        severity=Severity.NOTE,
    ),
)
_ALERT: Final = _Limit(
    lambda job: job.options.has_alert,
    "a new leader repeats an `alert`, and can miss its recovery",
    severity=Severity.NOTE,
)
_SCOPE: Final = _Limit(
    lambda job: job.options.cluster_scoped, "`concurrencyScope: cluster` sees only the runs of one node"
)
_FENCE: Final = _Limit(
    lambda job: "CRONSTABLE_FENCE" in str(job.command),
    "`command` reads CRONSTABLE_FENCE, which is never set",
    _LEASE_BACKEND,
)


def has_peers(cluster: ClusterConfig | None) -> bool:
    """Return True for a cluster whose nodes only poll each other."""
    return cluster is not None and cluster.backend.capabilities.isdisjoint(
        {Capability.LEASE, Capability.OCCURRENCE_CLAIMS}
    )


def check_jobs(
    jobs: Iterable[Job], cluster: ClusterConfig, state: StateConfig | None, durable_runners: Collection[str]
) -> Iterator[tuple[Sequence[Job], Problem]]:
    """Yield each problem with the enabled jobs that have it. The loader checks a missing ``state`` section itself."""
    enabled = [job for job in jobs if job.options.enabled]
    elected = [job for job in enabled if job.options.cluster_policy is not ClusterPolicy.EVERY_NODE]
    yield from _apply([_FENCE], enabled, f"with `backend: {cluster.backend.name}`, ")
    is_shared = is_store_shared(state)
    condition = "unless `state.path` is a shared mount, " if is_shared is None else "without a shared `state` store, "
    if state is not None and not is_shared:
        yield from _apply([_SCOPE], enabled, condition, is_sure=is_shared is False)
    if not cluster.elect_leader:
        yield from _apply(_WITHOUT_ELECTION, elected, "")
    elif not is_shared:
        limits = [*_WITHOUT_SHARED_STORE, *map(_limit_runner, durable_runners), *([] if state is None else [_ALERT])]
        yield from _apply(limits, elected, condition, is_sure=is_shared is False)


def _limit_runner(name: str) -> _Limit:
    return _Limit(lambda job: job.runner == name, f"no other node follows a `{name}` run after its node has gone")


def is_store_shared(state: StateConfig | None) -> bool | None:
    """Return whether the nodes share the store, or None if that depends on the machine's mounts."""
    if state is None or state.backend.name == "memory":
        return False
    if state.backend.name != "filesystem":
        return True  # `topology` is filled in for every store, but only a directory reads it.
    return {"single-node": False, "auto": None}.get(str(state.section.get("topology")), True)


def _apply(
    limits: Sequence[_Limit], jobs: Sequence[Job], condition: str, *, is_sure: bool = True
) -> Iterator[tuple[Sequence[Job], Problem]]:
    for limit in limits:
        if found := [job for job in jobs if limit.is_set(job)]:
            severity = limit.severity if is_sure else Severity.NOTE
            yield found, Problem((), condition + limit.message, severity, hint=limit.hint)


def check_sections(cluster: ClusterConfig, written: Mapping[str, Json]) -> Iterator[Problem]:
    """Yield the advisories for the top-level sections, as they are ``written``."""
    section, notify = written.get("cluster"), written.get("notify")
    if isinstance(section, dict) and "catchUp" in section:
        message = f"`catchUp` has no effect with `backend: {cluster.backend.name}`"
        yield Problem(
            ("cluster", "catchUp"), message, Severity.ADVISORY, hint=f"set `onMissed` in the jobs, or {_LEASE_BACKEND}"
        )
    events = notify.get("events") if isinstance(notify, dict) else None
    if isinstance(events, list) and "leader_change" in events:
        if not cluster.elect_leader:
            yield Problem(
                ("notify", "events"),
                "`leader_change` never happens without an election",
                Severity.ADVISORY,
                hint=_ELECT,
            )
        elif cluster.distribution == "spread":
            message = "`leader_change` never happens with `distribution: spread`, which has no leader"
            yield Problem(
                ("notify", "events"), message, Severity.ADVISORY, hint="use `node_silence` to hear of a lost node"
            )
