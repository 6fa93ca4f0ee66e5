"""Fetches the decisions and the runs from which ``cronstable why`` answers."""

import math
from collections.abc import Iterable, Sequence
from datetime import datetime, tzinfo
from typing import Final, NamedTuple

from msgspec import Struct, structs

from cronstable.model.account.series import RULED_OUT
from cronstable.model.decision import RULE_SKIPS, Reason
from cronstable.model.job import Json
from cronstable_daemon.cli.remote.client import NodeClient, NodeError, build_job_path, to_object, to_rows
from cronstable_daemon.cli.remote.node_options import build_query
from cronstable_daemon.cli.remote.time_of_day import TimeArgument, choose_shown_zone, get_job_zone
from cronstable_daemon.cli.remote.waiting import HistoryRow, RunningRow
from cronstable_daemon.cli.remote.why_history import HISTORY, AnyDecision, add_history, add_waiting, find_latest
from cronstable_daemon.cli.remote.why_not_due import fetch_latest_exclusion, fetch_not_due_reason
from cronstable_daemon.cli.terminal import Moment, format_time
from cronstable_daemon.http_api.audit import AuditJobJson, AuditJson, AuditSeriesJson, CommandJson, ToRepairJson
from cronstable_daemon.http_api.cluster import ClusterJson
from cronstable_daemon.http_api.common import Answer, JsonObject
from cronstable_daemon.http_api.jobs import JobJson, WaitingAttemptJson
from cronstable_daemon.http_api.runs import DecisionsJson, NodeAskedJson, RunsJson
from cronstable_daemon.http_api.schedules import ExcludedJson, WhyJson
from cronstable_daemon.http_api.summary import ConditionJson

FULL_LIMIT: Final = 10_000
"""The ``limit`` of a request for all decisions or runs. A node remembers this many decisions."""
FIRST_LIMIT: Final = 100
"""The ``limit`` of the first request for runs."""

DECISION_KEYS: Final = ("node", "scheduled_at", "decided_at", "verdict", "reason", "evidence", "run_id")
RUN_KEYS: Final = ("run_id", "scheduled_at", "attempt", "outcome", "duration", "fail_reason")
NODE_KEYS: Final = ("node", "host", "self", "answered", "problem")
_EXPLAINED: Final = frozenset(
    {*RULE_SKIPS, Reason.WAITING, Reason.STARTING_DEADLINE, Reason.CANCELLED, Reason.DISABLED, Reason.DOWNTIME}
)


class Decisions(Struct, frozen=True):
    """A job's decisions, newest first. ``nodes`` lists the queried nodes and is empty for a single-node response."""

    rows: Sequence[AnyDecision]
    channel: str | None
    nodes: Sequence[NodeAskedJson]

    def filter_local(self, rows: Iterable[AnyDecision]) -> list[AnyDecision]:
        """Return the decisions of the contacted node."""
        if not self.nodes:
            return list(rows)
        local = {node["node"] for node in self.nodes if node["self"] is True}
        return [row for row in rows if row["node"] in local]

    @property
    def fleet(self) -> dict[str, object]:
        """The ``--json`` keys about the queried nodes. Empty for a single-node response."""
        return {"channel": self.channel, "nodes": self.nodes} if self.nodes else {}


class JobFacts(Struct, frozen=True):
    """What a node knows about a job. ``entry`` is its document, and ``answer`` includes the attempts that wait."""

    node: NodeClient
    job: str
    now: float
    entry: JobJson
    answer: Decisions
    waiting: Sequence[WaitingAttemptJson]

    @property
    def per_node(self) -> bool:
        """True if each node runs the job's occurrences on its own."""
        return self.entry.get("clusterPolicy") == "EveryNode" or self.entry.get("nodes") is not None

    @property
    def is_in_cluster(self) -> bool:
        """True if another node could have run the job."""
        return len(self.answer.nodes) > 1 or "runs_source" in self.entry or "clusterPolicy" in self.entry

    @property
    def zone(self) -> tzinfo | None:
        """The zone in which the answer gives its times."""
        return choose_shown_zone(self.entry)

    def format_time(self, time: Moment) -> str:
        return format_time(time, self.zone)

    @property
    def has_calendars(self) -> bool:
        """True if calendars exclude some of the job's times."""
        return " except " in str(self.entry.get("schedule"))


class FoundRecords(Struct, frozen=True):
    """The records about the time in question.

    - ``decided``: the decisions that the nodes remember. ``matches``: the same, completed from the history.
    - ``history``: the job's finished runs. ``runs``: its active runs and then the history.
    - ``excluded``: a later time that a calendar has excluded.
    """

    decided: list[AnyDecision]
    matches: list[AnyDecision]
    history: list[HistoryRow]
    runs: list[HistoryRow]
    excluded: ExcludedJson | None = None


def fetch_facts(node: NodeClient, job: str, now: float) -> JobFacts:
    entry = node.get(JobJson, build_job_path(job, "?removed=true"))
    answer = _fetch_decisions(node, job)
    waiting = to_rows(entry.get("waiting", []))
    return JobFacts(node, job, now, entry, structs.replace(answer, rows=add_waiting(answer.rows, waiting)), waiting)


def fetch_latest_records(facts: JobFacts) -> FoundRecords:
    """Fetch the records about the latest occurrence or manual run."""
    groups = group_by_time(facts.answer.rows)
    decided = groups[0] if groups else []
    history = _fetch_history(facts.node, facts.job, decided)
    runs = _add_active(facts.entry, history)
    matches = find_latest(decided, runs, per_node=facts.per_node)
    if not facts.has_calendars:
        return FoundRecords(decided, matches, history, runs)
    ranges = filter(None, map(_get_covered_range, matches))
    latest = max((last for _, last in ranges), default=0)
    excluded = fetch_latest_exclusion(facts.node, facts.job, latest, int(facts.now))
    return FoundRecords(decided, matches, history, runs, excluded)


def fetch_records_at(facts: JobFacts, moment: TimeArgument) -> FoundRecords:
    """Fetch the records about the occurrences at ``moment``."""
    zone = get_job_zone(facts.entry)
    in_gap = moment.is_in_dst_gap(facts.now, zone)
    spans = [] if in_gap and moment.instant is None else moment.get_spans(facts.now, zone)
    decided = _filter_by_time(facts.answer.rows, spans)
    history = _fetch_history(facts.node, facts.job, decided, spans[0][0]) if spans else []
    runs = _add_active(facts.entry, history)
    return FoundRecords(decided, add_history(decided, runs, spans, per_node=facts.per_node), history, runs)


def _add_active(entry: JobJson, history: list[HistoryRow]) -> list[HistoryRow]:
    """Put the active runs before the history. A run that ended between the two requests is listed once."""
    ended = {row["run_id"] for row in history}
    active: list[RunningRow] = [
        {**run, "outcome": "running", "duration": None, "fail_reason": None}
        for run in to_rows(entry.get("running_on", []))
        if run["run_id"] not in ended
    ]
    return [*active, *history]


def get_evidence(row: AnyDecision) -> JsonObject:
    return to_object(row.get("evidence"))


def get_explanation(row: AnyDecision) -> Json:
    """Return the explanation of an admission rule or an edit. Other decisions may have a ``detail`` too."""
    return get_evidence(row).get("detail") if str(row["reason"]) in _EXPLAINED else None


def fetch_conditions(node: NodeClient) -> list[ConditionJson]:
    """Fetch the node's current conditions, such as a full store. The decisions are worth showing without them."""
    try:
        return to_rows(node.get(ClusterJson, "/cluster").get("conditions", []))
    except NodeError:
        return []


def fetch_account(facts: JobFacts, first: int, last: int) -> AuditJobJson:
    """Fetch the job's account of a period, which says where its history begins. It may be empty."""
    jobs = to_rows(_fetch_audit(facts, first, last).get("jobs"))
    return to_object(next((each for each in jobs if each.get("name") == facts.job), None))


def fetch_undone(facts: JobFacts, due: str | None, node: str | None) -> AuditSeriesJson | None:
    """Fetch what the audit says of an occurrence if it is not done. It need not be on the list to repair."""
    if due is None:
        return None
    at = require_time(due)
    for series in to_rows(_fetch_audit(facts, at, at).get("undone")):
        if series["job"] == facts.job and series["node"] in (None, node):
            return series
    return None


def fetch_ancestor_cause(facts: JobFacts, due: str | None, node: str | None) -> str | None:
    """Fetch which ancestor of a skipped child has failed or was dismissed. The child's row names only a parent."""
    if due is None:
        return None
    at = require_time(due)
    audit = _fetch_audit(facts, at, at)
    for series in to_rows(audit.get("undone")):
        if series["job"] == facts.job and series["node"] in (None, node) and series.get("blocked_by"):
            return series["text"].partition(": ")[2]
    for job in to_rows(audit.get("jobs")):
        if job["name"] == facts.job and job["node"] in (None, node):
            for occurrence in to_rows(job.get("occurrences")):
                if occurrence["dismissed"] and occurrence["cause"] in RULED_OUT:
                    return occurrence["text"].partition(": ")[2]
    return None


def _fetch_audit(facts: JobFacts, first: int, last: int) -> AuditJson:
    # With `each`, the period may be longer than a year.
    query = f"{build_query(job=facts.job)}&from={first}&to={last}&each=1"
    try:
        return facts.node.get(AuditJson, f"/audit{query}")
    except NodeError:
        return to_object(None)


class FoundRepair(NamedTuple):
    """A repair of ``job``, which covers so many occurrences. ``confirm`` replaces it if the work was done."""

    repair: CommandJson | None = None
    confirm: str | None = None
    covered: int = 0
    job: str | None = None


def fetch_repair(facts: JobFacts, wanted: Sequence[tuple[str | None, str | None]]) -> FoundRepair:
    """Fetch the repair of the first (scheduled time, node) that is to repair. A manual run has no such time."""
    try:
        document = facts.node.get(ToRepairJson, f"/audit/to-repair{build_query(job=facts.job)}")
    except NodeError:
        return FoundRepair()
    for due, node in wanted:
        for series in to_rows(document.get("undone")):
            is_own = series["job"] == facts.job and series["node"] in (None, node)
            if is_own and due and require_time(series["first"]) <= require_time(due) <= require_time(series["last"]):
                repair = series["repair"]
                return FoundRepair(repair, repair.get("confirm"), series["count"], repair["job"])
        for incident in to_rows(document.get("incidents")):
            is_own = incident["job"] == facts.job and incident["node"] in (None, node)
            if is_own and due is None:
                return FoundRepair(incident["repair"], covered=1)
    return FoundRepair()


def _fetch_decisions(node: NodeClient, job: str) -> Decisions:
    """Fetch the decisions of a node and its peers. A node that cannot query peers returns only its own."""
    document = node.get(DecisionsJson, build_job_path(job, f"/decisions?limit={FULL_LIMIT}&fleet=true"))
    nodes = _require_rows(document.get("nodes", []), "nodes", NODE_KEYS)
    rows = _require_rows(document.get("decisions"), "decisions", DECISION_KEYS)
    return Decisions(rows, document.get("channel"), nodes)


def _fetch_runs(node: NodeClient, job: str, limit: int) -> list[HistoryRow]:
    document = node.get(RunsJson, build_job_path(job, f"/runs?limit={limit}"))
    return [*_require_rows(document.get("runs"), "runs", RUN_KEYS)]


def _fetch_history(
    node: NodeClient, job: str, matches: Sequence[AnyDecision], at: float = math.inf
) -> list[HistoryRow]:
    """Fetch the job's runs, newest first. Fetch all only if the first page does not cover ``matches`` and ``at``."""
    rows = _fetch_runs(node, job, FIRST_LIMIT)
    ids = {row["run_id"] for row in rows}
    # A run that was repeated later has an old scheduled time, so only its end says how far back the page goes.
    times = (row.get("finished_at") or row["scheduled_at"] for row in rows)
    since = min((require_time(iso) for iso in times if isinstance(iso, str)), default=0)

    def is_on_page(decision: AnyDecision) -> bool:
        if decision["run_id"] is None:
            return _get_due_time(decision) >= since
        return decision["run_id"] in ids

    is_covered = all(map(is_on_page, matches)) if matches else at >= since
    if is_covered or len(rows) < FIRST_LIMIT:
        return rows
    return _fetch_runs(node, job, FULL_LIMIT)


def check_not_due(facts: JobFacts, found: FoundRecords, moment: TimeArgument) -> WhyJson | None:
    """Fetch the reason why the job was not due at ``moment``.

    Return None if it was due, or if the time is in the future and no calendar excludes it.
    """
    # A gap also covers the times between its occurrences, so it does not show that the job was due.
    if any(row.get("source") != HISTORY or "count" not in get_evidence(row) for row in found.matches):
        return None
    node, job, now, zone = facts.node, facts.job, facts.now, get_job_zone(facts.entry)
    spans = moment.get_spans(now, zone)
    if spans[0][0] > now:
        reason = fetch_not_due_reason(node, job, *spans[0]) if facts.has_calendars else None
        return reason if reason is not None and reason.get("excluded") else None
    if moment.instant is None and moment.is_in_dst_gap(now, zone):
        # A skipped time maps to an hour earlier and later. Occurrences at those times are irrelevant.
        return fetch_not_due_reason(node, job, spans[0][0], spans[0][0])
    matches = [fetch_not_due_reason(node, job, start, end) for start, end in spans]
    return matches[0] if all(result is not None for result in matches) else None


def _require_rows[A: Answer](rows: list[A] | None, key: str, needed: Sequence[str]) -> list[A]:
    if not isinstance(rows, list):
        raise NodeError(f"the answer has no {key}: is this the API of cronstable 3?")
    fields = set(needed)
    matches = [row for row in to_rows(rows) if row.keys() >= fields]
    if len(matches) < len(rows):
        raise NodeError(f"some {key} lack {', '.join(needed)}: is this the API of cronstable 3?")
    return matches


def _filter_by_time(rows: Iterable[AnyDecision], spans: list[tuple[int, int]]) -> list[AnyDecision]:
    """Return the decisions about times within ``spans``, including those that cover several occurrences."""
    found = []
    for row in rows:
        if (covered := _get_covered_range(row)) is None:
            continue
        first, last = covered
        if any(first < end and start <= last for start, end in spans):
            found.append(row)
    return found


def _get_covered_range(row: AnyDecision) -> tuple[int, int] | None:
    """Return the first and the last scheduled time of a decision, or None if it has no time."""
    scheduled_at = row.get("scheduled_at")
    if not isinstance(scheduled_at, str):
        return None
    last = require_time(scheduled_at)
    first = get_evidence(row).get("first")
    if isinstance(first, int | float) and first < last:
        return int(first), last
    return last, last


def select_runs(history: Sequence[HistoryRow], decisions: Sequence[AnyDecision]) -> list[HistoryRow]:
    """Return the runs that the decisions about one time have started, and the others for that time, oldest first."""
    due = decisions[0]["scheduled_at"]
    started = {row["run_id"] for row in decisions}
    runs = []
    for run in reversed(history):
        if run["run_id"] is None:
            continue  # A skip is no run.
        if run["run_id"] in started or (due is not None and run["scheduled_at"] == due):
            runs.append(run)
    return runs


def _get_due_time(row: AnyDecision) -> float:
    """Return a decision's scheduled time as Unix time, or infinity if it has none."""
    return require_time(row["scheduled_at"]) if isinstance(row["scheduled_at"], str) else float("inf")


def group_by_time(rows: Iterable[AnyDecision]) -> list[list[AnyDecision]]:
    """Group consecutive decisions by scheduled time. A decision without one forms its own group."""
    groups: list[list[AnyDecision]] = []
    for row in rows:
        same = bool(groups) and row["scheduled_at"] is not None and groups[-1][0]["scheduled_at"] == row["scheduled_at"]
        if same:
            groups[-1].append(row)
        else:
            groups.append([row])
    return groups


def require_time(iso: str) -> int:
    """Convert a timestamp of the API to whole Unix seconds. Raise ``NodeError`` if it is invalid."""
    try:
        return int(datetime.fromisoformat(iso).timestamp() // 1)
    except ValueError:
        raise NodeError(f"the node sent the invalid time {iso!r}") from None
