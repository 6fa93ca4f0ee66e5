"""Runs, their statistics, and the decisions about occurrences."""

from typing import Annotated, NotRequired, TypedDict

from msgspec import Meta

from cronstable_daemon.http_api.common import (
    JsonObject,
    LimitedJson,
    OnlyTrue,
    TaggedJson,
    Time,
    ZonedJson,
    one_of,
)

OutcomeName = Annotated[str, one_of("success", "failure", "cancelled", "unknown", "skipped")]


class MissedJson(TypedDict, total=False):
    missed: Annotated[OnlyTrue, Meta(description="The skip counts as missed.")]


class ConfirmedJson(TypedDict, total=False):
    confirmed: Annotated[OnlyTrue, Meta(description="The success is a confirmation. Nothing ran for it.")]


class FailTextJson(TypedDict, total=False):
    fail_text: Annotated[str, Meta(description="The fail_reason in plain words.")]


class ResourceUseJson(TypedDict):
    cpu_user_seconds: float
    cpu_system_seconds: float
    cpu_total_seconds: float
    max_rss_bytes: int
    samples: int
    series: NotRequired[list[list[float]]]


class ManualStartJson(TypedDict, total=False):
    """The fields that only a manual run and its retries have."""

    params: dict[str, str]
    started_by: str


class RunKeyJson(ManualStartJson):
    run_id: str
    scheduled_at: Time | None
    attempt: int
    trigger: str


class ActiveRunJson(RunKeyJson):
    node: str
    started_at: Time
    handle: NotRequired[str]


class RunResultJson(FailTextJson, MissedJson, ConfirmedJson, ManualStartJson):
    outcome: OutcomeName
    exit_code: int | None
    started_at: Time | None
    finished_at: Time | None
    duration: float | None
    fail_reason: str | None
    skip_reason: str | None
    resources: ResourceUseJson | None
    ranAt: Time | None
    skip_detail: NotRequired[
        Annotated[str, Meta(description="An admission rule's words for a skip, such as `orders failed`.")]
    ]
    skip_cause: NotRequired[
        Annotated[
            str,
            one_of("parent-not-ok", "parent-succeeded", "nothing-to-do", "in-cron", "in-rollout", "overtaken"),
            Meta(description="The code for `skip_detail`."),
        ]
    ]
    handle: NotRequired[str]
    skipped_until: NotRequired[Annotated[Time | None, Meta(description="The last scheduled time of a gap.")]]
    skipped_count: NotRequired[Annotated[int, Meta(ge=1, description="The number of occurrences in a gap.")]]
    param_values: NotRequired[
        Annotated[dict[str, str], Meta(description="All parameters as the run had them, including the defaults.")]
    ]
    cancelled_by: NotRequired[str]


class RunJson(RunResultJson, total=False):
    """A finished run or a skipped occurrence."""

    run_id: str | None
    scheduled_at: Time | None
    node: str | None


class RowKeyJson(ManualStartJson):
    """Identifies a row of a history. A skip has only its scheduled time."""

    run_id: str | None
    scheduled_at: Time | None
    attempt: int | None
    trigger: Annotated[str, one_of("schedule", "reboot", "manual", "retry", "catchup")] | None


class RunRowJson(RunResultJson, RowKeyJson):
    node: str


class StatsJson(TypedDict):
    """Run statistics. Skips and confirmations are ignored, and cancelled runs do not count towards success_rate."""

    total: int
    success: int
    failure: int
    cancelled: int
    unknown: int
    success_rate: float | None
    avg_duration: float | None
    min_duration: float | None
    max_duration: float | None
    last_duration: float | None
    avg_cpu_seconds: float | None
    max_cpu_seconds: float | None
    last_cpu_seconds: float | None
    avg_rss_bytes: float | None
    max_rss_bytes: float | None
    last_rss_bytes: float | None


class RunsJson(LimitedJson):
    name: str
    runs: list[RunRowJson]
    stats: StatsJson


class ListedRunJson(RunRowJson, ZonedJson):
    job: str


class ListedActiveRunJson(ActiveRunJson, ZonedJson):
    job: str
    usual_duration: float | None


class RunListJson(TaggedJson):
    runs: list[ListedRunJson]
    running: list[ListedActiveRunJson]
    next: str | None
    problems: list[str]
    generated_at: Time


class DecisionJson(MissedJson):
    node: str
    scheduled_at: Time | None
    decided_at: Time | None
    verdict: Annotated[str, one_of("run", "skip", "defer")]
    reason: str
    evidence: JsonObject
    run_id: str | None
    provisional: bool


class NodeAskedJson(TypedDict):
    node: str | None
    host: str | None
    self: bool
    answered: bool
    count: int
    problem: str | None


class DecisionsJson(LimitedJson):
    job: str
    decisions: list[DecisionJson]
    channel: NotRequired[str]
    nodes: NotRequired[list[NodeAskedJson]]
