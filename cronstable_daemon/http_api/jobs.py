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
from cronstable_daemon.http_api.maintenance import MaintenanceJson, PostponedJson
from cronstable_daemon.http_api.runs import (
    ActiveRunJson,
    ConfirmedJson,
    FailTextJson,
    MissedJson,
    OutcomeName,
    RunJson,
)
from cronstable_daemon.http_api.stand_ins import FailReason, Hidden
from cronstable_daemon.http_api.strangers import Public

HealthName = Literal["ok", "running", "retrying", "failing", "missed", "undone", "blocked", "stuck"]
_State = Annotated[str, Meta(description="The word that `cronstable status` shows. A release may add words.")]
_Except = TypedDict("_Except", {"except": Public[list[str]]}, total=False)


class PauseStateJson(TypedDict):
    since: Public[Time | None]
    until: Public[Time | None]
    note: Public[str]
    by: Public[str]
    caller: NotRequired[
        Public[Annotated[str, Meta(description="The token's label, if `by` is a name that the caller chose.")]]
    ]
    channel: Public[str]
    protected_until: NotRequired[
        Public[
            Annotated[
                Time | None, Meta(description="Until then, a token with `jobs` cannot shorten or resume the pause.")
            ]
        ]
    ]


class JobsPauseJson(PauseStateJson):
    """A pause of some jobs. `text` names it for people."""

    jobs: Public[list[str]]
    text: Public[str]


class PastOutcomeJson(MissedJson, ConfirmedJson):
    outcome: Public[OutcomeName]
    duration: Public[float | None]


class FailureStreakJson(FailTextJson):
    count: Public[int]
    since: Public[Time | None]
    last_success: Public[Time | None]
    run_id: Public[str]
    node: Public[str | None]
    fail_reason: FailReason


class ProgressJson(TypedDict, total=False):
    running_on: Public[list[ActiveRunJson]]
    failure_streak: Public[FailureStreakJson]


class RecentRunsJson(ProgressJson):
    last_run: Public[RunJson | None]
    failing: Public[bool]
    history: Public[list[PastOutcomeJson]]


class SlotJson(TypedDict):
    held: Public[bool]
    holder: Public[str | None]
    refs: Public[int]


class CurrentUseJson(TypedDict):
    cpu_percent: Public[float]
    cpu_seconds: Public[float]
    rss_bytes: Public[int]


class RunningUseJson(CurrentUseJson):
    instances: Public[int]


class RetryJson(TypedDict):
    attempt: Public[int]
    maxAttempts: Public[int | None]
    nextRetryAt: Public[Time | None]
    delaySeconds: Public[float | None]
    scheduledAt: NotRequired[Public[Time | None]]
    node: NotRequired[Public[str]]


class NodeRunsJson(RecentRunsJson):
    node: Public[str]
    retry: NotRequired[Public[RetryJson]]
    state: NotRequired[Public[_State]]


class BreachJson(TypedDict):
    check: Public[str]
    since: Public[Time | None]
    observed_seconds: Public[float | None]
    threshold_seconds: Public[float | None]


class SlaJson(TypedDict):
    thresholds: Public[JsonObject]
    state: Public[Annotated[str, one_of("ok", "late")]]
    breaches: Public[list[BreachJson]]
    late_at: NotRequired[
        Public[Annotated[Time, Meta(description="When the job becomes late if no run starts or ends, or has done so.")]]
    ]
    late_text: NotRequired[Public[Annotated[str, Meta(description="Names the limit of `late_at` for people.")]]]


class ParamJson(TypedDict):
    name: str
    default: str
    choices: NotRequired[list[str]]
    description: NotRequired[str]
    secret: NotRequired[bool]


class WaitingAttemptJson(TypedDict):
    """An attempt that an admission rule delays. It is missed at its deadline."""

    node: Public[str]
    scheduled_at: Public[Time | None]
    attempt: Public[int]
    since: Public[Time | None]
    deadline: Public[Time | None]
    pool: Public[str | None]
    detail: Public[str]


class NodeCountJson(TypedDict):
    """`node` is null unless each node runs the job for itself."""

    node: Public[str | None]
    count: Public[int]


class UndoneJson(TypedDict):
    """What is not done, for a job with `onMissed: run-all` and its descendants. `series` has the oldest 10."""

    count: Public[int]
    series: Public[list[AuditSeriesJson]]


class JobExtrasJson(_Except, total=False):
    """The fields that a job has only where they apply."""

    schedule_resolved: Public[str]
    description: str
    tags: Public[list[str]]
    params: list[ParamJson]
    runner: Public[str]
    priority: Public[str]
    onNodes: Public[list[str]]
    onlyOn: Public[list[str]]
    clusterPolicy: Public[Annotated[str, one_of("Leader", "PreferLeader", "EveryNode")]]
    clusterOwner: Public[str | None]
    concurrencyScope: Public[str]
    slot: Public[SlotJson]
    running_resources: Public[RunningUseJson]
    rebootPending: Public[bool]
    queued: Public[bool]
    sla: Public[SlaJson]
    usual_duration: Public[float]
    slow_after: Public[float]
    removed: Public[OnlyTrue]
    runs_source: Public[RunsSource]
    runs_note: Public[str]
    nodes: Public[list[NodeRunsJson]]
    parents: Public[list[str]]
    hidden_descendants: Public[list[str]]
    paused_ancestors: Public[list[JobsPauseJson]]
    next_after_pause: Public[
        Annotated[int | None, Meta(description="The Unix time of the first run after a pause or window.")]
    ]
    start_on: Public[
        Annotated[list[str], Meta(description="The nodes that can start the job, if this one never leads.")]
    ]
    muted: Public[PauseStateJson]
    maintenance: MaintenanceJson
    postponed: Annotated[PostponedJson, Meta(description="The next start waits for a maintenance window.")]
    pools: Public[list[str]]
    waiting: Public[list[WaitingAttemptJson]]
    retry: Public[RetryJson]
    health: Public[Annotated[str, one_of(*get_args(HealthName))]]
    health_note: Public[str]
    undone: Public[UndoneJson]
    to_repair: Public[int]
    may_have_run: Public[list[NodeCountJson]]
    next_repair: Public[AuditSeriesJson]
    incident: Public[RunJson]
    state: Public[_State]


class JobHeadJson(ZonedJson):
    """A job's fields before its countdown."""

    name: Public[str]
    enabled: Public[bool]
    schedule: Public[str]
    command: Hidden
    captureStdout: Public[bool]
    captureStderr: Public[bool]
    utc: Public[bool]
    running: Public[bool]
    pids: Public[list[int]]
    schedule_words: NotRequired[Public[str]]


class CountdownJson(TypedDict):
    scheduled_in: Public[float | None]
    next_timestamp: NotRequired[Public[int]]


class JobTailJson(RecentRunsJson, JobExtrasJson):
    """A job's fields after its countdown."""

    never_fires: Public[bool]
    schedule_findings: Public[list[FindingJson]]
    paused: Public[PauseStateJson | None]


class JobJson(JobHeadJson, CountdownJson, JobTailJson):
    """A job with its state."""


class JobStatusJson(TypedDict):
    job: Public[str]
    status: Public[Annotated[str, one_of("running", "disabled", "scheduled", "waiting")]]
    pid: NotRequired[Public[list[int]]]
    scheduled_in: NotRequired[Public[float | str | None]]
    never_fires: NotRequired[Public[bool]]
    detail: NotRequired[Public[str]]


JobsJson = NewType("JobsJson", list[JobJson])
StatusJson = NewType("StatusJson", list[JobStatusJson])


class DefinitionJson(TypedDict):
    name: str
    source: Annotated[str, Meta(description="The file and line that define the job.")]
    keys: Annotated[JsonObject, Meta(description="The configuration keys whose values differ from the default.")]
    hidden: Annotated[
        dict[str, str | None], Meta(description="A seal (HMAC) of the masked values under each top-level key.")
    ]


class WindowDefinitionJson(TypedDict):
    """A maintenance window, and the names of the jobs that it covers."""

    keys: JsonObject
    jobs: list[str]


class DefinitionsJson(TypedDict):
    node_name: str
    job_set_id: str
    nonce: str | None
    jobs: list[DefinitionJson]
    calendars: NotRequired[JsonObject]
    maintenance: NotRequired[dict[str, WindowDefinitionJson]]
    limited_to: NotRequired[Annotated[list[str], Meta(description="The `jobs` of the caller's token.")]]
