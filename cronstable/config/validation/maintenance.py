"""Checks that maintenance windows leave their jobs free time, and that the set-up can keep what they postpone."""

from collections.abc import Collection
from typing import Final

from cronstable.config.maintenance import WindowCollector
from cronstable.config.model import ClusterConfig, StateConfig
from cronstable.config.problems import MachineProblem
from cronstable.config.validation.messages import quote
from cronstable.config.validation.peers import has_peers, is_store_shared
from cronstable.config.validation.queue_capacity import count_fitting_backlogs
from cronstable.cron.lengths import DAY
from cronstable.model.finding import Problem, Severity
from cronstable.model.job import Job, is_every_node
from cronstable.model.maintenance import Span, WindowSet
from cronstable.plugin.descriptors import Capability

LONGEST_SPAN: Final = 180 * DAY
"""Windows that last longer count as endless. A daily one of 24 hours leaves an hour a year, at a clock change."""
_ONLY_MUTE: Final = "or write `pause: false`, which only mutes"


def check_windows(windows: WindowCollector, cluster: ClusterConfig | None, state: StateConfig | None) -> None:
    """Report the windows that never end, and those that cannot pause on this set-up."""
    _check_free_time(windows)
    pausing = [item for window, item in windows.usable.items() if window.pauses]
    if not pausing:
        return
    if (problem := _check_set_up(cluster, state)) is not None:
        for item in pausing:
            windows.report(item, problem)
    elif cluster is not None and (problem := _check_capacity(windows.job_set.by_name.values(), cluster)) is not None:
        windows.report(max(pausing, key=lambda item: len(item.covered)), problem)


def _check_free_time(windows: WindowCollector) -> None:
    now = windows.job_set.now
    endless = [window for window in windows.usable if _find_endless(WindowSet([window]), now)]
    for window in endless:
        message = "the window leaves its jobs no free time, because it begins again before it has ended"
        hint = "shorten `for`, or let `schedule` name only the beginning, as in `0 6 * * sun`"
        windows.report(windows.usable[window], Problem(("for",), message, hint=hint))
    if endless:
        return
    for each, name in {job.windows: job.name for job in windows.job_set.jobs}.items():
        if len(each.members) > 1 and (span := _find_endless(each.pausing, now)) is not None:
            message = f"the windows {span.name} together leave the job {quote(name)} no free time"
            problem = Problem(("for",), message, hint="shorten one of them; to stop a job, write `enabled: false`")
            windows.report(windows.usable[span.windows[-1]], problem)


def _find_endless(windows: WindowSet, now: int) -> Span | None:
    """Return a span that is too long. A window may begin only in some weeks, so each one's next span is tried."""
    starts = (window.schedule.next_after(now) for window in windows.members)
    for at in (now, *filter(None, starts)):
        span = windows.find_span(at)
        if span is not None and (span.is_cut or span.end - span.start > LONGEST_SPAN):
            return span
    return None


def _check_set_up(cluster: ClusterConfig | None, state: StateConfig | None) -> Problem | None:
    message = "a window that pauses needs {}, to keep the times that it postpones"
    if cluster is None or not cluster.elect_leader:
        if state is not None:
            return None
        text, hint = message.format("a state store"), f"add a `state` section, {_ONLY_MUTE}"
        if cluster is None:  # Another machine may have the default store.
            return MachineProblem((), text, hint=hint, subject="the default state store")
        return Problem((), text, hint=hint)
    if has_peers(cluster):
        hint = f"use a backend such as `postgres` or `etcd`, {_ONLY_MUTE}"
        return Problem((), message.format("an election with a lease"), hint=hint)
    if is_store_shared(state) is False:
        hint = f"give all nodes the same `state` store, such as PostgreSQL, {_ONLY_MUTE}"
        return Problem((), message.format("a shared state store"), hint=hint)
    return None


def _check_capacity(jobs: Collection[Job], cluster: ClusterConfig) -> Problem | None:
    capabilities = cluster.backend.capabilities
    if Capability.OCCURRENCE_CLAIMS not in capabilities:
        return None
    claimed = [job for job in jobs if job.options.enabled and job.schedule.timed and not is_every_node(job)]
    names = [job.name for job in claimed if job.windows.pausing]
    if (fitting := count_fitting_backlogs(names, capabilities)) == len(names):
        return None
    message = (
        f"the windows cover {len(names):,} jobs, but the claim log can keep a time of only about {fitting:,}; "
        "if more fall due in one window, the log is not trimmed until its end"
    )
    return Problem((), message, Severity.ADVISORY, hint="cover fewer jobs, or use a backend such as `postgres`")
