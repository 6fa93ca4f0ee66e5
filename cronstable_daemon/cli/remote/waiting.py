"""Puts the ends of runs, waiting attempts, retries, pools and the skips of admission rules into words."""

import signal
from collections.abc import Iterator, Mapping, Sequence
from typing import Final, NotRequired

from cronstable.model.decision import Reason, because
from cronstable.model.end_cause import EndCause
from cronstable.model.job import Json
from cronstable.model.printable import format_span
from cronstable.model.state_words import State, name_json_row
from cronstable_daemon.cli.remote.client import to_object
from cronstable_daemon.cli.remote.time_of_day import choose_shown_zone
from cronstable_daemon.cli.terminal import format_duration, format_time, is_terminal, parse_time, sanitize
from cronstable_daemon.http_api.jobs import JobJson, WaitingAttemptJson
from cronstable_daemon.http_api.runs import ActiveRunJson, RunJson, RunRowJson
from cronstable_daemon.http_api.summary import PoolUseJson

ON_TIME: Final = 60
"""The most seconds after its scheduled time at which a row still needs only one of its two times."""
MAX_POOLS_SHOWN: Final = 10
MAX_NAMES_SHOWN: Final = 5


class RunningRow(ActiveRunJson):
    """An active run with the fields that let it stand among the finished ones."""

    outcome: str
    duration: float | None
    fail_reason: None
    usual_duration: NotRequired[float | None]


type HistoryRow = RunRowJson | RunningRow
type AnyRun = RunJson | HistoryRow


def explain_reason(reason: str | None, detail: Json) -> str:
    """Return the clause for a reason code and an admission rule's explanation, as the API sends them."""
    return because(str(reason), detail if isinstance(detail, str) else None)


def explain_skip(reason: str | None, detail: Json) -> str:
    """Return ``explain_reason``'s words. Piped output also has the code, because scripts look for it."""
    return explain_reason(reason, detail) + ("" if is_terminal() else f" ({reason})")


def _get_explanation(run: Mapping[str, object]) -> str:
    """Return the node's words for a run's end. A row without a word has only ``fail_text``."""
    return str(run.get("explanation" if "word" in run else "fail_text") or "")


def explain_end(run: AnyRun) -> str:
    """Return why a run failed. The kernel ends a process that exhausts the memory with SIGKILL."""
    text = _get_explanation(run)
    if EndCause.parse(run.get("fail_reason")).signal != signal.SIGKILL:
        return text
    peak = to_object(run.get("resources")).get("max_rss_bytes")
    text += ", perhaps out of memory"
    if isinstance(peak, int):
        text += f"; its peak was {peak / 2**20:,.0f} MiB"
    return text


def name_caller(label: str | None) -> str:
    """Return the label of the caller of a command, or "" if the caller had no token."""
    return "" if label in (None, "anonymous") else sanitize(label)


def explain_dismissal(row: AnyRun) -> str:
    """Return who has given the work up and why, such as ``dismissed by admin: not installed yet``."""
    caller = name_caller(row.get("started_by"))
    by = f" by {caller}" if caller else ""
    return f"dismissed{by}: {row.get('skip_detail')}"


def explain_run(run: AnyRun, error: str = "") -> str:
    """Return what a run's state does not say, such as ``Connection refused (exit 2)``. ``error`` is its error line."""
    state = name_json_row(run)
    if state == State.OK and (detail := run.get("skip_detail")):
        return f"confirmed by {run.get('started_by')}: {detail}"
    if run.get("skip_reason") == Reason.NOTHING_TO_DO:
        return _explain_skipping_run(run)
    cause = _drop_state(explain_end(run), state)
    if caller := name_caller(run.get("cancelled_by")):
        cause = f"by {caller}: {cause}" if cause else f"by {caller}"
    return f"{error} ({cause})" if error and cause else error or cause


def _drop_state(words: str, state: str) -> str:
    """Return the words that stand beside a run's state, so that a line does not say the state twice."""
    return "" if words == state else words.removeprefix(f"{state}: ")


def _explain_skipping_run(run: AnyRun | ActiveRunJson) -> str:
    return f"{Reason.NOTHING_TO_DO.clause} (exit {run.get('exit_code')})"


def format_result(run: RunRowJson | ActiveRunJson) -> str:
    """Return a run's state, followed by its duration and the cause of its failure if it has them."""
    state = name_json_row(run)
    text = state
    if duration := format_duration(run.get("duration")):
        text += f" in {duration}"
    if words := _drop_state(_get_explanation(run), state):
        text += f": {words}"
    elif run.get("skip_reason") == Reason.NOTHING_TO_DO:
        text += f": {_explain_skipping_run(run)}"
    return text


def is_on_time(row: HistoryRow) -> bool:
    """Return True if a run has started, or a skip was recorded, right at its scheduled time."""
    due = parse_time(row.get("scheduled_at"))
    began = parse_time(row.get("started_at") or row.get("finished_at"))
    return due is not None and began is not None and 0 <= (began - due).total_seconds() < ON_TIME


def name_attempt(run: HistoryRow | WaitingAttemptJson) -> str:
    """Return ``retry 2`` or ``rerun`` for a later attempt of an occurrence, and "" for the first."""
    if not (number := run.get("attempt")):
        return ""
    return "rerun" if run.get("trigger") in ("catchup", "manual") else f"retry {number}"


def name_run(run: HistoryRow) -> str:
    """Like ``name_attempt``, but return ``repeat`` for a run that ``onUnfinishedClaim`` has started.

    Such a run has no ``started_by``. A waiting attempt never has that field, so it cannot be told in this way.
    """
    is_repeat = run.get("attempt") and run.get("trigger") == "catchup" and not run.get("started_by")
    return "repeat" if is_repeat else name_attempt(run)


def format_waiting(waiting: Sequence[WaitingAttemptJson], now: float) -> str:
    """Describe the oldest of a job's waiting attempts, such as ``waits for orders (for 3m, missed in 27m)``."""
    first = waiting[0]
    facts = [name_attempt(first)]
    if since := parse_time(first.get("since")):
        facts.append(f"for {format_span(max(0, now - since.timestamp()))}")
    if deadline := parse_time(first.get("deadline")):
        facts.append(f"missed in {format_span(max(0, deadline.timestamp() - now))}")
    if len(waiting) > 1:
        facts.append(f"{len(waiting) - 1} more waiting")
    return f"{first.get('detail')} ({', '.join(filter(None, facts))})"


def format_retry(entry: JobJson, now: float) -> str:
    """Describe a job's pending retry, such as ``retry 1 of 3 in 9 min on node-a``, or nothing."""
    retry = to_object(entry.get("retry"))
    due = parse_time(retry.get("nextRetryAt"))
    if due is None:
        return ""
    limit = "" if retry.get("maxAttempts") is None else f" of {retry['maxAttempts']}"
    left = due.timestamp() - now
    at = format_time(retry.get("nextRetryAt"), choose_shown_zone(entry))
    when = f"in {format_span(left + 0.999)}" if left > 0 else f"due since {at}"
    where = f" on {retry['node']}" if retry.get("node") and entry.get("runs_source") else ""
    return sanitize(f"retry {retry.get('attempt')}{limit} {when}{where}")


def format_pools(pools: Sequence[PoolUseJson]) -> Iterator[str]:
    """Yield a line for each pool of GET /summary. Those with a queue come first, and then those in use."""
    ordered = sorted(pools, key=lambda pool: (not pool.get("waiting"), not pool.get("active")))
    names = [pool.get("name") for pool in pools]
    for pool in ordered[:MAX_POOLS_SHOWN]:
        active = pool.get("active") or []
        node = f" on {pool.get('node')}" if names.count(pool.get("name")) > 1 else ""
        limit = "" if pool.get("limit") is None else f" of {pool['limit']}"
        text = f"pool {pool.get('name')}{node}: {len(active)}{limit} in use"
        shown = ", ".join(active[:MAX_NAMES_SHOWN])
        if len(active) > MAX_NAMES_SHOWN:
            shown += ", ..."
        if shown:
            text += f" ({shown})"
        if pool.get("waiting"):
            text += f", {pool['waiting']} waiting"
        yield text
    if len(pools) > MAX_POOLS_SHOWN:
        yield f"and {len(pools) - MAX_POOLS_SHOWN} more; --json shows all pools"
