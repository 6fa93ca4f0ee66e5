"""The account of a period, and the repairs of what is not done."""

from typing import Annotated, NotRequired, TypedDict

from cronstable_daemon.http_api.common import LimitedJson, OnlyTrue, TaggedJson, Time, ZonedJson, one_of
from cronstable_daemon.http_api.runs import MissedJson

StandingName = Annotated[str, one_of("done", "left_out", "open", "unknown", "not_done")]
_Period = TypedDict("_Period", {"from": Time, "to": Time})
_With = TypedDict("_With", {"with": str | None})


class AuditCountsJson(TypedDict):
    due: int
    done: int
    left_out: int
    not_done: int
    open: int
    unknown: int


class SpanJson(ZonedJson):
    job: str
    node: str | None
    first: Time
    last: Time
    count: int


class CauseJson(MissedJson):
    cause: str
    text: str
    run_id: str | None
    ran_on: str | None


class BlockerJson(TypedDict):
    job: str
    scheduled_at: Time


class CommandJson(TypedDict):
    """A command line, and the node that must get it."""

    node: str | None
    here: bool
    address: str | None
    command: str
    note: str | None


class RepairJson(CommandJson, _Period):
    action: Annotated[str, one_of("rerun", "backfill", "run", "dismiss")]
    job: str
    force: bool
    confirm: NotRequired[str]


class AuditSeriesJson(SpanJson, CauseJson):
    blocked_by: BlockerJson | None
    repair: RepairJson
    blocks: NotRequired[list[str]]
    error: NotRequired[str]
    made_up: NotRequired[OnlyTrue]


class OmittedJson(SpanJson, _With):
    cause: str
    text: str


class BeginningJson(TypedDict):
    begins: Time | None
    reason: Annotated[str, one_of("trimmed", "new", "new-cluster", "restart", "disabled", "edited", "member-left")]
    text: str


class AuditCellJson(CauseJson):
    """The worst occurrence of a cell, and those of its counts that are not 0."""

    index: int
    standing: StandingName
    scheduled_at: Time
    due: NotRequired[int]
    done: NotRequired[int]
    left_out: NotRequired[int]
    not_done: NotRequired[int]
    open: NotRequired[int]
    unknown: NotRequired[int]
    repaired: NotRequired[int]
    made_up: NotRequired[int]


class ParentCheckJson(TypedDict):
    """Whether a parent's newest occurrence at the child's time has the result that the child waits for."""

    job: str
    when: Annotated[str, one_of("success", "failure")]
    scheduled_at: Time | None
    verdict: Annotated[str, one_of("met", "unmet", "needless", "hidden")]


class AuditOccurrenceJson(TypedDict):
    scheduled_at: Time
    scheduled_date: NotRequired[str]
    standing: StandingName | None
    cause: str
    text: str
    may_have_run: bool
    dismissed: bool
    parents: NotRequired[list[ParentCheckJson]]


class JobBeginningJson(ZonedJson):
    name: str
    node: str | None
    history: BeginningJson | None


class AuditJobJson(AuditCountsJson, JobBeginningJson):
    parents: list[str]
    removed: NotRequired[OnlyTrue]
    frequent: NotRequired[OnlyTrue]
    made_up: NotRequired[int]
    cells: NotRequired[list[AuditCellJson]]
    revised_at: NotRequired[Time]
    occurrences: NotRequired[list[AuditOccurrenceJson]]
    added_at: NotRequired[Time | None]
    joined_at: NotRequired[Time | None]


class OlderJson(TypedDict):
    count: int
    first: Time


class UndoneWorkJson(LimitedJson):
    undone: list[AuditSeriesJson]
    owed: NotRequired[dict[str, int]]
    muted: NotRequired[list[str]]


class UnmatchedJson(TaggedJson, total=False):
    unmatched: list[str]


class AccountJson(UndoneWorkJson, UnmatchedJson):
    generated_at: Time
    problems: list[str]


class IncidentJson(ZonedJson):
    job: str
    node: str | None
    at: Time
    text: str
    repair: CommandJson


class ToRepairJson(AccountJson):
    to_repair: int
    incidents: list[IncidentJson]
    jobs: list[JobBeginningJson]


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
    jobs: list[AuditJobJson]
    omitted: NotRequired[list[OmittedJson]]
    older: NotRequired[OlderJson]
    made_up: NotRequired[int]
    on_repair_list: NotRequired[int]
