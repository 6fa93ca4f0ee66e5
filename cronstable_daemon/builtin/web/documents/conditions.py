"""The conditions that keep a node from working normally or soon will, for GET /cluster and GET /summary."""

from collections.abc import Collection

from cronstable.api import HostSnapshot, Job, JobDifference, UndeliveredReport
from cronstable_daemon.http_api.summary import (
    ConditionDetailsJson,
    ConditionJson,
    JobDifferenceJson,
    UndeliveredReportJson,
    WithConditionsJson,
)

MAX_NODES_IN_TEXT = 3
NAMED_JOBS = 5
NAMED_REPORTS = 3
LISTED_REPORTS = 100


def describe_conditions(snapshot: HostSnapshot, **messages: str) -> WithConditionsJson:
    """Return the key ``conditions``, or nothing if there is none. The given ``messages``, by reason, come first."""
    details: dict[str, ConditionDetailsJson] = {}
    if stopping := describe_stopping(snapshot):
        messages["stopping"] = stopping
    if snapshot.standby is not None and snapshot.standby.reason is not None:
        reason = "standby-overdue" if snapshot.standby.is_overdue else "standby"
        messages[reason] = f"this node stands by: {snapshot.standby.reason}"
    if (blocked := snapshot.blocked) is not None:
        messages["blocked"] = f"this node cannot start jobs as the leader: {blocked.text}; {blocked.remedy}"
        details["blocked"] = {"cause": blocked.cause, "remedy": blocked.remedy}
    if snapshot.clock_ahead is not None:
        messages["clock-warning"] = (
            f"this node's clock is {snapshot.clock_ahead:.0f} s ahead of the store's, so jobs follow the store's "
            "clock; correct the clock that is wrong"
        )
    if snapshot.drained:
        messages["drained"] = "this node is drained: it does not lead until `cronstable undrain` or a restart"
    if differences := snapshot.different_jobs:
        sentences = [each.describe(snapshot.node_name) for each in differences[:MAX_NODES_IN_TEXT]]
        if rest := differences[MAX_NODES_IN_TEXT:]:
            sentences.append(f"Also different: {', '.join(each.node for each in rest)}")
        messages["different-jobs"] = ". ".join(sentences)
        details["different-jobs"] = {"nodes": [_describe_difference(each) for each in differences]}
    messages |= _describe_stores(snapshot)
    if snapshot.plugin_faults:
        messages["plugin-broken"] = "; ".join(snapshot.plugin_faults)
    if unread := snapshot.unread_jobs:
        messages["history-warning"] = f"the list of repairs may be incomplete: {describe_unread(unread)}"
    messages |= snapshot.output_faults
    if reports := snapshot.undelivered:
        more = f"; and {len(reports) - NAMED_REPORTS} more" if len(reports) > NAMED_REPORTS else ""
        messages["report-undelivered"] = "; ".join(report.describe() for report in reports[:NAMED_REPORTS]) + more
        details["report-undelivered"] = {"reports": [_describe_report(report) for report in reports[:LISTED_REPORTS]]}
    messages |= snapshot.peer_faults
    messages |= snapshot.warnings
    rows = [
        ConditionJson(reason=key, message=text, **details.get(key, ConditionDetailsJson()))
        for key, text in messages.items()
    ]
    return {"conditions": rows} if rows else {}


def describe_left_out(snapshot: HostSnapshot) -> str | None:
    """Say that errors in the files have left out some jobs, or return None."""
    if snapshot.left_out_jobs is None:
        return None
    names = sorted(snapshot.left_out_jobs)
    more = f" and {len(names) - NAMED_JOBS:,} more" if len(names) > NAMED_JOBS else ""
    known = f" ({', '.join(names[:NAMED_JOBS])}{more})" if names else ""
    return f"errors in the files have left out some jobs{known}; `cronstable status` shows the errors"


def _describe_stores(snapshot: HostSnapshot) -> dict[str, str]:
    view = snapshot.cluster
    state = snapshot.state
    messages = {}
    if view is not None and view.store_error:
        messages["cluster-store"] = f"the cluster's store fails: {view.store_error}"
    if state is not None and (state.error or state.write_error):
        messages["state-store"] = f"the state store fails: {state.error or state.write_error}"
    if view is not None and view.store_warning:
        messages["cluster-store-warning"] = f"the cluster's store needs attention: {view.store_warning}"
    if state is not None and state.warning:
        messages["state-store-warning"] = f"the state store needs attention: {state.warning}"
    if warning := _describe_unnoticed_restore(snapshot):
        messages["restore-warning"] = warning
    return messages


def _describe_unnoticed_restore(snapshot: HostSnapshot) -> str | None:
    """Return a warning if the backend cannot notice that its store was restored, and a job could then run twice."""
    cause = None if snapshot.cluster is None else snapshot.cluster.restore_warning
    if not cause:
        return None
    for job in snapshot.jobs.values():
        if _starts_stored_work(job):
            return f"a restored store could go unnoticed and repeat jobs such as {job.name}, because {cause}"
    return None


def _starts_stored_work(job: Job) -> bool:
    """Return True if the job would start old work by itself that a restored store shows as not done."""
    options = job.options
    ways = (options.on_missed != "skip", options.has_retries, options.rerun_unfinished)
    return options.enabled and any(ways)


def _describe_difference(difference: JobDifference) -> JobDifferenceJson:
    return {
        "node": difference.node,
        "only_here": [*difference.only_here],
        "only_there": [*difference.only_there],
        "different": [*difference.different],
        "complete": difference.is_complete,
    }


def describe_unread(jobs: Collection[str]) -> str:
    """Name some of ``HostSnapshot.unread_jobs``."""
    more = f" and {len(jobs) - 1:,} more" if len(jobs) > 1 else ""
    return f"this node has not read the whole history of {min(jobs)}{more}"


def describe_stopping(snapshot: HostSnapshot) -> str | None:
    """Return the progress of a shutdown, or None if the node is not stopping."""
    if not snapshot.stopping:
        return None
    count = sum(map(len, snapshot.live.values()))
    if not count:
        return "stopping"
    return f"stopping, waiting for {count} run{'' if count == 1 else 's'}"


def _describe_report(report: UndeliveredReport) -> UndeliveredReportJson:
    return {
        "job": report.job,
        "event": report.event,
        "reporter": report.reporter,
        "error": report.error,
        "retrying": report.is_retrying,
    }
