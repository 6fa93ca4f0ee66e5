"""A job's state and its definition."""

from typing import Annotated, Literal, NewType, NotRequired, TypedDict, get_args

from msgspec import Meta

from cronstable_daemon.http_api.audit import AuditSeriesJson
from cronstable_daemon.http_api.common import (
    FindingJson,
    JsonObject,
    OnlyTrue,
    RunsSource,
    Time,
    ZonedJson,
    one_of,
)
from cronstable_daemon.http_api.runs import (
    ActiveRunJson,
    ConfirmedJson,
    FailTextJson,
    MissedJson,
    OutcomeName,
    RunJson,
)

HealthName = Literal["ok", "running", "retrying", "failing", "missed", "undone", "blocked", "stuck"]
_State = Annotated[str, Meta(description="The word that `cronstable status` shows. A release may add words.")]
_Except = TypedDict("_Except", {"except": list[str]}, total=False)


class PauseStateJson(TypedDict):
    since: Time | None
    until: Time | None
    note: str
    by: str
    caller: NotRequired[Annotated[str, Meta(description="The token's label, if `by` is a name that the caller chose.")]]
    channel: str
    protected_until: NotRequired[
        Annotated[Time | None, Meta(description="Until then, a token with `jobs` cannot shorten or resume the pause.")]
    ]


class JobsPauseJson(PauseStateJson):
    """A pause of some jobs. `text` names it for people."""

    jobs: list[str]
    text: str


class PastOutcomeJson(MissedJson, ConfirmedJson):
    outcome: OutcomeName
    duration: float | None


class FailureStreakJson(FailTextJson):
    count: int
    since: Time | None
    last_success: Time | None
    run_id: str
    node: str | None
    fail_reason: str | None


class ProgressJson(TypedDict, total=False):
    running_on: list[ActiveRunJson]
    failure_streak: FailureStreakJson


class RecentRunsJson(ProgressJson):
    last_run: RunJson | None
    failing: bool
    history: list[PastOutcomeJson]


class SlotJson(TypedDict):
    held: bool
    holder: str | None
    refs: int


class CurrentUseJson(TypedDict):
    cpu_percent: float
    cpu_seconds: float
    rss_bytes: int


class RunningUseJson(CurrentUseJson):
    instances: int


class RetryJson(TypedDict):
    attempt: int
    maxAttempts: int | None
    nextRetryAt: Time | None
    delaySeconds: float | None
    scheduledAt: NotRequired[Time | None]
    node: NotRequired[str]


class NodeRunsJson(RecentRunsJson):
    node: str
    retry: NotRequired[RetryJson]
    state: NotRequired[_State]


class BreachJson(TypedDict):
    check: str
    since: Time | None
    observed_seconds: float | None
    threshold_seconds: float | None


class SlaJson(TypedDict):
    thresholds: JsonObject
    state: Annotated[str, one_of("ok", "late")]
    breaches: list[BreachJson]


class ParamJson(TypedDict):
    name: str
    default: str
    choices: NotRequired[list[str]]
    description: NotRequired[str]
    secret: NotRequired[bool]


class WaitingAttemptJson(TypedDict):
    """An attempt that an admission rule delays. It is missed at its deadline."""

    node: str
    scheduled_at: Time | None
    attempt: int
    since: Time | None
    deadline: Time | None
    pool: str | None
    detail: str


class NodeCountJson(TypedDict):
    """`node` is null unless each node runs the job for itself."""

    node: str | None
    count: int


class UndoneJson(TypedDict):
    """What is not done, for a job with `onMissed: run-all` and its descendants. `series` has the oldest 10."""

    count: int
    series: list[AuditSeriesJson]


class JobExtrasJson(_Except, total=False):
    """The fields that a job has only where they apply."""

    schedule_resolved: str
    description: str
    tags: list[str]
    params: list[ParamJson]
    runner: str
    priority: str
    onNodes: list[str]
    clusterPolicy: Annotated[str, one_of("Leader", "PreferLeader", "EveryNode")]
    clusterOwner: str | None
    concurrencyScope: str
    slot: SlotJson
    running_resources: RunningUseJson
    rebootPending: bool
    queued: bool
    sla: SlaJson
    usual_duration: float
    slow_after: float
    removed: OnlyTrue
    runs_source: RunsSource
    runs_note: str
    nodes: list[NodeRunsJson]
    parents: list[str]
    hidden_descendants: list[str]
    paused_ancestors: list[JobsPauseJson]
    next_after_pause: Annotated[int | None, Meta(description="The Unix time of the first run after the job's pause.")]
    start_on: Annotated[list[str], Meta(description="The nodes that can start the job, if this one never leads.")]
    muted: PauseStateJson
    pools: list[str]
    waiting: list[WaitingAttemptJson]
    retry: RetryJson
    health: Annotated[str, one_of(*get_args(HealthName))]
    health_note: str
    undone: UndoneJson
    to_repair: int
    may_have_run: list[NodeCountJson]
    next_repair: AuditSeriesJson
    incident: RunJson
    state: _State


class JobHeadJson(ZonedJson):
    """A job's fields before its countdown."""

    name: str
    enabled: bool
    schedule: str
    command: str
    captureStdout: bool
    captureStderr: bool
    utc: bool
    running: bool
    pids: list[int]
    schedule_words: NotRequired[str]


class CountdownJson(TypedDict):
    scheduled_in: float | None
    next_timestamp: NotRequired[int]


class JobTailJson(RecentRunsJson, JobExtrasJson):
    """A job's fields after its countdown."""

    never_fires: bool
    schedule_findings: list[FindingJson]
    paused: PauseStateJson | None


class JobJson(JobHeadJson, CountdownJson, JobTailJson):
    """A job with its state."""


class JobStatusJson(TypedDict):
    job: str
    status: Annotated[str, one_of("running", "disabled", "scheduled", "waiting")]
    pid: NotRequired[list[int]]
    scheduled_in: NotRequired[float | str | None]
    never_fires: NotRequired[bool]
    detail: NotRequired[str]


JobsJson = NewType("JobsJson", list[JobJson])
StatusJson = NewType("StatusJson", list[JobStatusJson])


class DefinitionJson(TypedDict):
    name: str
    source: Annotated[str, Meta(description="The file and line that define the job.")]
    keys: Annotated[JsonObject, Meta(description="The configuration keys whose values differ from the default.")]
    hidden: Annotated[
        dict[str, str | None], Meta(description="A seal (HMAC) of the masked values under each top-level key.")
    ]


class DefinitionsJson(TypedDict):
    node_name: str
    job_set_id: str
    nonce: str | None
    jobs: list[DefinitionJson]
    calendars: NotRequired[JsonObject]
    limited_to: NotRequired[Annotated[list[str], Meta(description="The `jobs` of the caller's token.")]]
