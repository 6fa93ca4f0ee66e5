"""English text for verdicts and reason codes. Keys are strings, because a newer node may send unknown codes."""

from __future__ import annotations

from collections.abc import Mapping
from types import MappingProxyType
from typing import Final

from cronstable.model.decision import Reason, Verdict

VERDICT_TEXTS: Final[Mapping[str, str]] = MappingProxyType(
    {Verdict.RUN.value: "ran", Verdict.SKIP.value: "skipped", Verdict.DEFER.value: "waits"}
)

REASON_TEXTS: Final[Mapping[str, str]] = MappingProxyType(
    {
        Reason.NO_ELECTION: "no cluster is configured, so this node runs everything",
        Reason.EVERY_NODE: "its clusterPolicy is EveryNode, so every node runs it",
        Reason.LEADER: "this node leads",
        Reason.OWNER: "this node owns the job",
        Reason.AVAILABLE: "its clusterPolicy is PreferLeader, and this node leads or knows of no leader",
        Reason.MANAGER_ABSENT: "the cluster backend is not running, so PreferLeader jobs run but not Leader jobs",
        Reason.MANUAL: "it was started manually",
        Reason.NOT_LEADER: "another node leads",
        Reason.NOT_OWNER: "another node owns the job",
        Reason.NO_QUORUM: "this node has no fresh contact with the store, or sees too few of its peers",
        Reason.CONFLICT: "the peers disagree on names, sizes or policies",
        Reason.CONVERGING: "this node's view of its peers had not converged yet",
        Reason.DEADLINE_PASSED: "this node was the leader but could not renew its lease in time",
        Reason.STALE_VIEW: "this node's view of its peers was out of date",
        Reason.DUE_BEFORE_TERM: "it was due before this node became responsible for the job",
        Reason.GATE_ERROR: "the cluster backend failed to check whether this node may run it; see the log",
        Reason.CONCURRENCY_FORBID: "an earlier run was still running, and concurrencyPolicy does not allow two",
        Reason.QUEUED: "an earlier run is still running, and this one waits for it to end",
        Reason.QUEUE_FULL: "an earlier run was still running, and another was already queued",
        Reason.PAUSED: "the job is paused",
        Reason.DISABLED: "the job is disabled or not configured any more",
        Reason.STOPPING: "the daemon was stopping",
        Reason.LATE_RESYNC: "it was noticed too late: the daemon or machine was suspended, or the clock jumped",
        Reason.REBOOT_DEFERRED: "it is an @reboot job, and the node that is to run it is not known yet",
        Reason.REBOOT_ALREADY_RAN: "it is an @reboot job, and it ran in this cluster already",
        Reason.START_FAILED: "its process could not be started",
        Reason.TAKEN_OVER: "another daemon started it in an engine, and this one took it over",
        Reason.CATCH_UP: "it was started late, after a change of leadership or an outage of the store",
        Reason.CATCH_UP_OFF: "it would have been a late start, and cluster.catchUp.mode is none",
        Reason.CLAIM_TAKEN: "the claim log has a decision about it already",
        Reason.CLAIMED_NOT_STARTED: "a node claimed it and stopped before it recorded the start",
        Reason.COALESCED: "several occurrences were late, and only the newest was started",
        Reason.FENCED: "the term of this node ended before its claim was written",
        Reason.LOG_FULL: "the claim log has no room",
        Reason.OUTSIDE_WINDOW: "it was older than the catch-up window when a node could decide on it",
        Reason.RETRY_SETTLED: "a retry was claimed but is no longer needed",
        Reason.SLOT_HELD: "another node ran it, and its concurrencyScope is cluster",
        Reason.STARTED_UNCLAIMED: "this node started it while the store did not answer",
        Reason.STARTING_DEADLINE: "it was later than startingDeadlineSeconds allows",
        Reason.STORE_UNAVAILABLE: "the store did not answer, so it could not be claimed or looked up",
        Reason.LAST_NOT_SUCCEEDED: "its last run did not succeed, and onlyIfLastSucceeded is set",
    }
)
"""The explanation of each reason code, as a clause that can follow "because"."""


def because(reason: str) -> str:
    """Return the clause that explains a reason code, or a generic one if the code is unknown."""
    return REASON_TEXTS.get(reason, "for a reason that this version of cronstable does not know")
