"""Decides what has become of an occurrence, from the nodes' decisions and the job's history."""

from collections.abc import Iterator, Sequence

from msgspec import Struct

from cronstable.model.decision import REASON_KINDS, Reason, ReasonKind
from cronstable.model.job import Json
from cronstable.model.state_words import State, name_json_row, rank_state
from cronstable_daemon.cli.remote.waiting import HistoryRow
from cronstable_daemon.cli.remote.why_history import AnyDecision
from cronstable_daemon.cli.remote.why_records import get_explanation, require_time, select_runs


class Verdict(Struct, frozen=True):
    """What has become of one occurrence or manual run.

    ``row`` is the history row that decides the ``state``, if there is one. Otherwise ``decision`` does.
    ``runs`` has all attempts, oldest first. ``first_skip`` is the skip for which they have made up.
    """

    state: str
    decision: AnyDecision
    row: HistoryRow | None
    runs: Sequence[HistoryRow]
    dismissal: HistoryRow | None = None
    first_skip: AnyDecision | None = None

    @property
    def node(self) -> str | None:
        """The node that ran or decided it."""
        return (self.row and self.row.get("node")) or self.decision["node"]

    @property
    def scheduled_at(self) -> str | None:
        """The time of the occurrence, or the one that a manual run was for."""
        return self.decision["scheduled_at"] or (self.row and self.row["scheduled_at"]) or None

    @property
    def skip(self) -> tuple[str | None, Json]:
        """The reason code and its detail, if no run decides the state."""
        if self.row is None:
            return self.decision["reason"], get_explanation(self.decision)
        return self.row.get("skip_reason"), self.row.get("skip_detail")


def judge_group(group: Sequence[AnyDecision], history: Sequence[HistoryRow], *, per_node: bool) -> list[Verdict]:
    """Judge the decisions about one time. With ``per_node``, each node has its own verdict, and the worst is first."""
    if not per_node:
        return [_judge(group, history)]
    verdicts = []
    for node in dict.fromkeys(each["node"] for each in group):
        own_decisions = [each for each in group if each["node"] == node]
        verdicts.append(_judge(own_decisions, [row for row in history if row.get("node") == node]))
    return sorted(verdicts, key=lambda verdict: rank_state(verdict.state))


def _judge(decisions: Sequence[AnyDecision], history: Sequence[HistoryRow]) -> Verdict:
    first = decisions[0]
    if first["reason"] == Reason.DISMISSED and first["scheduled_at"] is None:
        given_up, dismissal = next(_iter_closed(history), (None, None))
        if given_up is None:
            return Verdict(State.DISMISSED, first, None, [])
        return Verdict(name_json_row(given_up), first, given_up, [given_up] if given_up["run_id"] else [], dismissal)
    runs = select_runs(history, decisions)
    rows = [row for row in reversed(history) if row in runs or _covers(row, first)]
    for decision in decisions:
        if decision.get("waiting"):
            return Verdict(State.WAITING, decision, None, runs)
    row = _choose_row(rows, first)
    state = name_decision(first) if row is None else name_json_row(row)
    dismissal = next((closing for closed, closing in _iter_closed(history) if closed is row), None)
    if rows and name_json_row(rows[-1]) == State.DISMISSED and state != State.OK:
        dismissal = rows[-1]
    first_skip = next(filter(_is_final_skip, decisions), None) if row in runs else None
    return Verdict(state, first, row, runs, dismissal, first_skip)


def _is_final_skip(decision: AnyDecision) -> bool:
    if decision["verdict"] != "skip" or decision.get("provisional") or decision["reason"] == Reason.DISMISSED:
        return False
    return not _is_left_to_others(decision["reason"])


def _is_left_to_others(reason: object) -> bool:
    return REASON_KINDS.get(str(reason)) is ReasonKind.NOT_HERE


def _iter_closed(history: Sequence[HistoryRow]) -> Iterator[tuple[HistoryRow, HistoryRow]]:
    """Yield (row, dismissal) for each dismissal without a time, newest first. It closes the trouble before it."""
    dismissal = None
    for row in history:
        state = name_json_row(row)
        if state == State.DISMISSED and row["scheduled_at"] is None:
            dismissal = row
        elif dismissal is not None and state not in (State.DISMISSED, State.SKIPPED, State.OK):
            yield row, dismissal
            dismissal = None


def _covers(row: HistoryRow, decision: AnyDecision) -> bool:
    """Return True if a row for which nothing ran, such as a skip, stands for the time of the decision."""
    first, due = row["scheduled_at"], decision["scheduled_at"]
    if row["run_id"] is not None or first is None or due is None:
        return False
    return require_time(first) <= require_time(due) <= require_time(row.get("skipped_until") or first)


def _choose_row(rows: Sequence[HistoryRow], decision: AnyDecision) -> HistoryRow | None:
    """Return the row that says most about an occurrence. ``rows`` are oldest first."""
    if decision["scheduled_at"] is not None:
        # A run with other parameters does other work.
        rows = [row for row in rows if not row.get("params")] or rows
    for state in (State.RUNNING, State.OK):
        if found := [row for row in rows if name_json_row(row) == state]:
            return found[-1]
    # A skip with an attempt number says that a retry may have run, although the run before it has failed.
    attempts = [row for row in rows if row["run_id"] or (row["attempt"] and name_json_row(row) == State.MAY_HAVE_RUN)]
    if attempts:
        return attempts[-1]
    if decision["verdict"] == "run":
        return None  # The node that has started it knows better than another node's skip.
    skips = [row for row in rows if name_json_row(row) != State.DISMISSED]
    final = [row for row in skips if not _is_left_to_others(row.get("skip_reason"))]
    doubts = [row for row in final if name_json_row(row) == State.MAY_HAVE_RUN]
    candidates = doubts or final or skips
    return candidates[-1] if candidates else None


def name_decision(decision: AnyDecision) -> str:
    """Return the state that a decision alone shows."""
    if decision["verdict"] == "run":
        return State.NOT_KNOWN_HERE
    if decision["verdict"] == "defer":
        return State.WAITING
    return name_json_row({"outcome": "skipped", **decision})
