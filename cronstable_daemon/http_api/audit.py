"""The account of a period, and the repairs of what is not done."""

from typing import Annotated, NotRequired, TypedDict

from cronstable_daemon.http_api.common import LimitedJson, OnlyTrue, TaggedJson, Time, ZonedJson, one_of
from cronstable_daemon.http_api.runs import MissedJson, WordJson
from cronstable_daemon.http_api.stand_ins import IncidentText, SeriesText
from cronstable_daemon.http_api.strangers import Public

StandingName = Annotated[str, one_of("done", "left_out", "open", "unknown", "not_done")]
_Period = TypedDict("_Period", {"from": Public[Time], "to": Public[Time]})
_With = TypedDict("_With", {"with": Public[str | None]})


class AuditCountsJson(TypedDict):
    due: Public[int]
    done: Public[int]
    left_out: Public[int]
    not_done: Public[int]
    open: Public[int]
    unknown: Public[int]


class SpanJson(ZonedJson):
    job: Public[str]
    node: Public[str | None]
    first: Public[Time]
    last: Public[Time]
    count: Public[int]


class CauseJson(MissedJson):
    cause: Public[str]
    text: SeriesText
    run_id: Public[str | None]
    ran_on: Public[str | None]


class BlockerJson(TypedDict):
    job: Public[str]
    scheduled_at: Public[Time]


class CommandJson(TypedDict):
    """A command line, and the node that must get it."""

    node: Public[str | None]
    here: Public[bool]
    address: Public[str | None]
    command: Public[str]
    note: Public[str | None]


class RepairJson(CommandJson, _Period):
    action: Public[Annotated[str, one_of("rerun", "backfill", "run", "dismiss")]]
    job: Public[str]
    force: Public[bool]
    confirm: NotRequired[Public[str]]


class AuditSeriesJson(SpanJson, CauseJson):
    blocked_by: Public[BlockerJson | None]
    repair: Public[RepairJson]
    blocks: NotRequired[Public[list[str]]]
    error: NotRequired[str]
    made_up: NotRequired[Public[OnlyTrue]]


class OmittedJson(SpanJson, _With):
    cause: Public[str]
    text: SeriesText


class BeginningJson(TypedDict):
    begins: Public[Time | None]
    reason: Public[
        Annotated[str, one_of("trimmed", "new", "new-cluster", "restart", "disabled", "edited", "member-left")]
    ]
    text: Public[str]


class AuditCellJson(CauseJson):
    """The worst occurrence of a cell, and those of its counts that are not 0."""

    index: Public[int]
    standing: Public[StandingName]
    scheduled_at: Public[Time]
    due: NotRequired[Public[int]]
    done: NotRequired[Public[int]]
    left_out: NotRequired[Public[int]]
    not_done: NotRequired[Public[int]]
    open: NotRequired[Public[int]]
    unknown: NotRequired[Public[int]]
    repaired: NotRequired[Public[int]]
    made_up: NotRequired[Public[int]]


class ParentCheckJson(TypedDict):
    """Whether a parent's newest occurrence at the child's time has the result that the child waits for."""

    job: Public[str]
    when: Public[Annotated[str, one_of("success", "failure")]]
    scheduled_at: Public[Time | None]
    verdict: Public[Annotated[str, one_of("met", "unmet", "needless", "hidden")]]


class AuditOccurrenceJson(TypedDict):
    scheduled_at: Public[Time]
    scheduled_date: NotRequired[Public[str]]
    standing: Public[StandingName | None]
    cause: Public[str]
    text: SeriesText
    may_have_run: Public[bool]
    dismissed: Public[bool]
    parents: NotRequired[Public[list[ParentCheckJson]]]


class JobBeginningJson(ZonedJson):
    name: Public[str]
    node: Public[str | None]
    history: Public[BeginningJson | None]


class AuditJobJson(AuditCountsJson, JobBeginningJson):
    parents: Public[list[str]]
    removed: NotRequired[Public[OnlyTrue]]
    frequent: NotRequired[Public[OnlyTrue]]
    made_up: NotRequired[Public[int]]
    cells: NotRequired[Public[list[AuditCellJson]]]
    revised_at: NotRequired[Public[Time]]
    occurrences: NotRequired[Public[list[AuditOccurrenceJson]]]
    added_at: NotRequired[Public[Time | None]]
    joined_at: NotRequired[Public[Time | None]]


class OlderJson(TypedDict):
    count: Public[int]
    first: Public[Time]


class UndoneWorkJson(LimitedJson):
    undone: Public[list[AuditSeriesJson]]
    owed: NotRequired[Public[dict[str, int]]]
    muted: NotRequired[Public[list[str]]]


class UnmatchedJson(TaggedJson, total=False):
    unmatched: Public[list[str]]


class AccountJson(UndoneWorkJson, UnmatchedJson):
    generated_at: Public[Time]
    problems: Public[list[str]]


class IncidentJson(ZonedJson, WordJson):
    job: Public[str]
    node: Public[str | None]
    at: Public[Time]
    text: IncidentText
    repair: Public[CommandJson]


class ToRepairJson(AccountJson):
    to_repair: Public[int]
    incidents: Public[list[IncidentJson]]
    jobs: Public[list[JobBeginningJson]]


class RerunKeyJson(TypedDict):
    """An item of `occurrences` in POST /rerun."""

    job: str
    scheduledAt: Time
    node: str | None


class PlannedRepairJson(SpanJson):
    text: str
    rerun: RerunKeyJson


class UnplannedRepairJson(SpanJson):
    reason: str


class PlanJson(TaggedJson):
    to_repair: int
    generated_at: Time
    problems: list[str]
    left_out: list[UnplannedRepairJson]


class PlannedConfirmationJson(SpanJson):
    text: str


class ConfirmPlanJson(PlanJson):
    """Confirm the items of a queue one after the other. After a refusal, leave out the rest of that queue."""

    queues: list[list[PlannedConfirmationJson]]


class RepairPlanJson(PlanJson):
    """Each queue is a list of steps. Send a step's reruns together, once those of the step before it have ended."""

    queues: list[list[list[PlannedRepairJson]]]
    paused: dict[str, list[str]]


class AuditJson(AccountJson, AuditCountsJson, _Period):
    jobs: Public[list[AuditJobJson]]
    omitted: NotRequired[Public[list[OmittedJson]]]
    older: NotRequired[Public[OlderJson]]
    made_up: NotRequired[Public[int]]
    on_repair_list: NotRequired[Public[int]]
