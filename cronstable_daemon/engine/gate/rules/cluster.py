"""The cluster gate: decides from a cluster view whether this node may start a job now."""

from types import MappingProxyType
from typing import Final, assert_never

from cronstable.model.cluster_view import SPREAD, ClusterView, hrw_owner
from cronstable.model.decision import Decision, Reason, Verdict
from cronstable.model.policies import ClusterPolicy

NO_ELECTION: Final = Decision(Verdict.RUN, Reason.NO_ELECTION)
"""The decision for every job when no election is configured."""
type _Fact = str | float | bool | None


def decide(
    policy: ClusterPolicy,
    job: str,
    *,
    election_configured: bool,
    view: ClusterView | None,
    boot: float,
    due: float | None = None,
) -> Decision:
    """Decide whether ``job`` may start at boot time ``boot``. DEFER means: refresh the view and ask again.

    ``view`` must not be newer than ``boot``. It is None if the configured election is not running: Leader jobs are then
    skipped and PreferLeader jobs run. ``due`` is the boot time at which the occurrence was due, if there is one.
    """
    if not election_configured:
        return NO_ELECTION
    if policy is ClusterPolicy.EVERY_NODE:
        return _run(Reason.EVERY_NODE)
    if view is None:
        prefer = policy is ClusterPolicy.PREFER_LEADER
        return Decision(Verdict.RUN if prefer else Verdict.SKIP, Reason.MANAGER_ABSENT)
    match policy:
        case ClusterPolicy.PREFER_LEADER:
            return _decide_prefer_leader(job, view, boot)
        case ClusterPolicy.LEADER:
            return _decide_leader(job, view, boot, due)
        case _:
            assert_never(policy)


def _decide_leader(job: str, view: ClusterView, boot: float, due: float | None) -> Decision:
    if view.stale:
        return Decision(Verdict.DEFER, Reason.STALE_VIEW, MappingProxyType(_describe_quorum(view)))
    if view.conflict:
        return _skip(Reason.CONFLICT, **_describe_conflict(view))
    if not view.quorate:
        return _skip(Reason.NO_QUORUM, **_describe_quorum(view), **_describe_store(view))
    if view.deadline is not None and boot >= view.deadline:
        return _skip(Reason.DEADLINE_PASSED, deadline=view.deadline, boot=boot, **_describe_holder(view))
    if view.distribution == SPREAD:
        owner = hrw_owner(job, view.owners)
        if owner is None or owner != view.node_name:
            return _skip(Reason.NOT_OWNER, owner=owner)
        return _skip_before_move(job, view, due) or _run(Reason.OWNER, owner=owner)
    if view.is_leader:
        return _skip_before_term(view, due) or _run(Reason.LEADER, deadline=view.deadline, **_describe_holder(view))
    return _skip(Reason.NOT_LEADER, **_describe_holder(view))


def _skip_before_term(view: ClusterView, due: float | None) -> Decision | None:
    """Skip an occurrence that was due before this node became leader. The previous leader decided it."""
    if due is None or view.since is None or due >= view.since:
        return None
    return _skip(Reason.DUE_BEFORE_TERM, late_by=view.since - due)


def _skip_before_move(job: str, view: ClusterView, due: float | None) -> Decision | None:
    """Skip an occurrence that was due before the owners last changed, unless this node already owned the job."""
    skip = _skip_before_term(view, due)
    if skip is None or due is None or view.since_before is None or due < view.since_before:
        return skip
    return None if hrw_owner(job, view.owners_before) == view.node_name else skip


def _decide_prefer_leader(job: str, view: ClusterView, boot: float) -> Decision:
    if not view.settled:
        return _skip(Reason.CONVERGING, backend=view.backend)
    if view.distribution == SPREAD:
        owner = hrw_owner(job, view.available_owners)
        is_owner = owner is None or owner == view.node_name
        if is_owner and any(hrw_owner(job, names) == view.node_name for names in view.twins):
            return _skip(Reason.NOT_OWNER, owner=owner, twin=True)
        return _run(Reason.OWNER, owner=owner) if is_owner else _skip(Reason.NOT_OWNER, owner=owner)
    # An expired deadline does not show that another node leads, and PreferLeader runs when in doubt.
    if view.available or (view.is_leader and view.deadline is not None and boot >= view.deadline):
        return _run(Reason.AVAILABLE, **_describe_quorum(view), **_describe_holder(view))
    return _skip(Reason.NOT_LEADER, **_describe_quorum(view), **_describe_holder(view))


def _run(reason: Reason, **evidence: _Fact) -> Decision:
    return Decision(Verdict.RUN, reason, MappingProxyType(evidence))


def _skip(reason: Reason, **evidence: _Fact) -> Decision:
    return Decision(Verdict.SKIP, reason, MappingProxyType(evidence))


def _describe_holder(view: ClusterView) -> dict[str, _Fact]:
    facts: dict[str, _Fact] = {"leader": view.leader}
    if view.lease is not None:
        facts |= {"holder": view.lease.holder, "fence": view.lease.fence, "expiry": view.lease.expiry}
    return facts | _describe_store(view)


def _describe_store(view: ClusterView) -> dict[str, _Fact]:
    return {} if view.store_error is None else {"store_error": view.store_error}


def _describe_quorum(view: ClusterView) -> dict[str, _Fact]:
    facts: dict[str, _Fact] = {"quorate": view.quorate, "need": view.quorum}
    if view.peers:
        facts["seen"] = 1 + sum(peer.status == "agreed" for peer in view.peers)
    return facts


def _describe_conflict(view: ClusterView) -> dict[str, _Fact]:
    kinds = {
        "names": ", ".join(view.conflict_names),
        "sizes": ", ".join(str(size) for size in view.conflicting_sizes),
        "policies": ", ".join(view.conflicting_policies),
    }
    return {kind: text for kind, text in kinds.items() if text}


def has_job_moved(job: str, view: ClusterView | None) -> bool:
    """Return True only if it is certain that another node owns ``job``."""
    if view is None or view.conflict or not view.quorate or not view.settled:
        return False
    if view.distribution == SPREAD:
        owner = hrw_owner(job, view.available_owners)
        return owner is not None and owner != view.node_name
    return not view.available
