"""Puts a command and its outcome into words, for the record of actions and for the log.

Parameters and idempotency keys are left out, because they may be secret.
"""

from collections.abc import Iterable
from dataclasses import replace
from typing import Final, assert_never

from cronstable.model.printable import format_count
from cronstable.plugin.contract.commands import (
    Action,
    CancelRun,
    Command,
    CommandOutcome,
    DismissOccurrences,
    Done,
    Drain,
    MuteJobs,
    Pause,
    PauseJobs,
    Refused,
    Rerun,
    RerunJobs,
    RerunOccurrence,
    Resume,
    ResumeJobs,
    Shutdown,
    StartRun,
    Undrain,
    UnmuteJobs,
)
from cronstable_daemon.engine.occurrences.ids import format_scheduled_at

MAX_TEXT: Final = 500
_NOUNS: Final = {"cancel": "cancellation", "dismiss": "dismissal", "confirm": "confirmation", "resume": "resumption"}


def add_command(blank: Action, command: Command) -> Action:
    """Return the action of a command. ``blank`` has its time, its node and its sender."""
    match command:
        case StartRun():
            detail = _name_times([command.scheduled_at])
            return replace(blank, kind="start", jobs=(command.job,), forced=command.force, detail=detail)
        case RerunOccurrence():
            detail = f"{_name_times([command.scheduled_at])} {_place(command.node)}".strip()
            return replace(blank, kind="rerun", jobs=(command.job,), forced=command.force, detail=detail)
        case RerunJobs():
            jobs = tuple(dict.fromkeys(each.job for each in command.occurrences))
            detail = _name_times(each.scheduled_at for each in command.occurrences)
            return replace(blank, kind="rerun", jobs=jobs, detail=detail)
        case DismissOccurrences():
            kind, by = "confirm" if command.succeeded else "dismiss", replace(blank.by, reason=command.reason)
            return replace(blank, kind=kind, by=by, jobs=(command.job,), detail=_place(command.node))
        case CancelRun():
            return replace(blank, kind="cancel", jobs=(command.job,), detail="on all nodes" * command.all_nodes)
        case Pause() | PauseJobs():
            by, detail = replace(blank.by, reason=command.note), f"until {_format_time(command.until)}"
            if command.protect:
                detail += ", protected"
            kind = "mute" if isinstance(command, MuteJobs) else "pause"
            return _add_jobs(replace(blank, kind=kind, by=by, detail=detail), command)
        case Resume() | ResumeJobs():
            kind = "unmute" if isinstance(command, UnmuteJobs) else "resume"
            return _add_jobs(replace(blank, kind=kind), command)
        case Drain():
            return replace(blank, kind="drain", forced=command.force)
        case Undrain():
            return replace(blank, kind="undrain")
        case Shutdown():
            return replace(blank, kind="shutdown")
        case _:
            assert_never(command)


def _add_jobs(action: Action, command: Pause | PauseJobs | Resume | ResumeJobs) -> Action:
    if isinstance(command, Pause | Resume):
        return replace(action, jobs=(command.job,))
    return replace(action, jobs=command.jobs, patterns=command.patterns)


def _name_times(times: Iterable[int | None]) -> str:
    known = sorted(set(filter(None, times)))
    return f"for {' to '.join(map(_format_time, dict.fromkeys(known[:1] + known[-1:])))}" if known else ""


def _place(node: str | None) -> str:
    return f"on {node}" if node else ""


def _format_time(at: float) -> str:
    try:
        return format_scheduled_at(int(at))
    except ValueError, OverflowError, OSError:
        return str(at)


def add_outcome(action: Action, command: Command, outcome: CommandOutcome | None) -> Action:
    """Return the action with its outcome, which is None if the sender has stopped waiting."""
    if outcome is None:
        return replace(action, outcome="unknown", result="the request has ended before its answer")
    if not isinstance(outcome, Done):
        why = outcome.reason if isinstance(outcome, Refused) else "there is no such job"
        return replace(action, outcome="refused", result=why)
    repeat = "a repeated delivery" if outcome.duplicate else None
    return replace(action, result=", ".join(filter(None, (_describe_done(command, outcome), repeat, outcome.message))))


def _describe_done(command: Command, done: Done) -> str | None:
    """Return what a successful command has done, such as "2 runs and 1 waiting attempt"."""
    detail = None
    if isinstance(command, DismissOccurrences) and command.incident:
        detail = "closed the failure"
    elif done.detail is not None:
        unit = "run" if isinstance(command, CancelRun) else "job"
        count = format_count(done.detail, unit)
        detail = f"run {done.detail}" if isinstance(command, StartRun) else count
    if done.cancelled is not None:
        waiting = sum(each.waiting for each in done.cancelled.nodes)
        if waiting:
            detail = f"{detail} and {format_count(waiting, 'waiting attempt')}"
    if reruns := _list_reruns(done):
        detail = f"{format_count(len(reruns), 'occurrence')} from {_format_time(reruns[0].scheduled_at)}"
    if left_out := sum(isinstance(each, Refused) for each in done.outcomes):
        detail = ", ".join(filter(None, (detail, f"{left_out} left out")))
    if done.dismissed:
        count = format_count(sum(each.count for each in done.dismissed), "occurrence")
        detail = f"{count} from {_format_time(done.dismissed[0].first)}"
    return detail


def list_changed(action: Action, outcome: CommandOutcome | None) -> tuple[str, ...]:
    """Return the named jobs, without those that a resume or an unmute has found with nothing to end.

    If that leaves none, all stay, because no job would list the action.
    """
    if action.kind not in ("resume", "unmute") or not isinstance(outcome, Done):
        return action.jobs
    ended = {each.job for each in outcome.replaced}
    return tuple(job for job in action.jobs if job in ended) or action.jobs


def list_affected(outcome: CommandOutcome | None) -> list[str]:
    """Return the jobs that a command has rerun or given up, including the descendants."""
    return [*(each.job for each in _list_reruns(outcome)), *outcome.blocked] if isinstance(outcome, Done) else []


def _list_reruns(done: Done) -> list[Rerun]:
    """Return the reruns of a single command, or those of all accepted commands of a batch."""
    reruns = list(done.reruns)
    for outcome in done.outcomes:
        if isinstance(outcome, Done):
            reruns += outcome.reruns
    return reruns


def list_log_fields(action: Action, command: Command, outcome: CommandOutcome | None) -> dict[str, object]:
    """Return the fields for the JSON log: the job if there is only one, and the run that was started."""
    fields: dict[str, object] = {"job": action.jobs[0]} if len(action.jobs) == 1 else {}
    if isinstance(command, StartRun) and isinstance(outcome, Done):
        fields["run_id"] = outcome.detail
    return fields


def format_log_line(action: Action, *, is_group: bool) -> str:
    """Return an action as one line. ``is_group``: its command can name several jobs."""
    by = action.by
    words = ["forced"] if action.forced else []
    words.append(_NOUNS.get(action.kind, action.kind))
    if names := ", ".join((*action.jobs, *action.patterns)):
        words.append(f"of jobs {names}" if is_group else f"of job {names}")
    words.append(action.detail)
    if by.reason:
        noun = "note" if action.kind in ("pause", "mute") else "reason"
        words.append(f'with the {noun} "{by.reason[:MAX_TEXT]}"')
    origin = f"{by.channel}, as {by.alias}" if by.alias else by.channel
    words.append(f"by {by.label} ({origin}):")
    if action.result:
        separator = "," if action.outcome == "done" else ":"
        words.append(f"{action.outcome}{separator} {action.result}")
    else:
        words.append(action.outcome)
    return _escape_unprintable(" ".join(filter(None, words)))


def _escape_unprintable(text: str) -> str:
    """Write each unprintable character as in a Python literal, so that a sender's words cannot begin a new line."""
    return "".join(char if char.isprintable() else ascii(char)[1:-1] for char in text)
