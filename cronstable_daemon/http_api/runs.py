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
from cronstable_daemon.http_api.stand_ins import KNOWN_FACTS, FailReason, FailureText, ShortFailureText
from cronstable_daemon.http_api.strangers import Public

OutcomeName = Annotated[str, one_of("success", "failure", "cancelled", "unknown", "skipped")]


class MissedJson(TypedDict, total=False):
    missed: Public[Annotated[OnlyTrue, Meta(description="The skip counts as missed.")]]


class ConfirmedJson(TypedDict, total=False):
    confirmed: Public[Annotated[OnlyTrue, Meta(description="The success is a confirmation. Nothing ran for it.")]]


class FailTextJson(TypedDict, total=False):
    fail_text: Annotated[FailureText, Meta(description="The fail_reason in plain words.")]


class WordJson(TypedDict, total=False):
    word: Public[Annotated[str, Meta(description="The word that people see for it. A release may add words.")]]


class ExplanationJson(WordJson, total=False):
    """What people see of a row beside its word. The wording may change."""

    explanation: Annotated[FailureText, Meta(description="Why the run has ended without a success.")]
    short_explanation: Annotated[ShortFailureText, Meta(description="Takes the place of `word` in a narrow column.")]


class ResourceUseJson(TypedDict):
    cpu_user_seconds: Public[float]
    cpu_system_seconds: Public[float]
    cpu_total_seconds: Public[float]
    max_rss_bytes: Public[int]
    samples: Public[int]
    series: NotRequired[Public[list[list[float]]]]


class ManualStartJson(TypedDict, total=False):
    """The fields that only a manual run and its retries have."""

    params: dict[str, str]
    started_by: Public[str]


class RunKeyJson(ManualStartJson):
    run_id: Public[str]
    scheduled_at: Public[Time | None]
    attempt: Public[int]
    trigger: Public[str]


class ActiveRunJson(RunKeyJson):
    node: Public[str]
    started_at: Public[Time]
    handle: NotRequired[str]


class RunResultJson(ExplanationJson, FailTextJson, MissedJson, ConfirmedJson, ManualStartJson):
    outcome: Public[OutcomeName]
    exit_code: Public[int | None]
    started_at: Public[Time | None]
    finished_at: Public[Time | None]
    duration: Public[float | None]
    fail_reason: FailReason
    skip_reason: Public[str | None]
    resources: Public[ResourceUseJson | None]
    ranAt: Public[Time | None]
    skip_detail: NotRequired[
        Public[Annotated[str, Meta(description="An admission rule's words for a skip, such as `orders failed`.")]]
    ]
    skip_cause: NotRequired[
        Public[
            Annotated[
                str,
                one_of("parent-not-ok", "parent-succeeded", "nothing-to-do", "in-cron", "in-rollout", "overtaken"),
                Meta(description="The code for `skip_detail`."),
            ]
        ]
    ]
    handle: NotRequired[str]
    skipped_until: NotRequired[Public[Annotated[Time | None, Meta(description="The last scheduled time of a gap.")]]]
    skipped_count: NotRequired[Public[Annotated[int, Meta(ge=1, description="The number of occurrences in a gap.")]]]
    param_values: NotRequired[
        Annotated[dict[str, str], Meta(description="All parameters as the run had them, including the defaults.")]
    ]
    cancelled_by: NotRequired[Public[str]]


class RunJson(RunResultJson, total=False):
    """A finished run or a skipped occurrence."""

    run_id: Public[str | None]
    scheduled_at: Public[Time | None]
    node: Public[str | None]


class RowKeyJson(ManualStartJson):
    """Identifies a row of a history. A skip has only its scheduled time."""

    run_id: Public[str | None]
    scheduled_at: Public[Time | None]
    attempt: Public[int | None]
    trigger: Public[Annotated[str, one_of("schedule", "reboot", "manual", "retry", "catchup")] | None]


class RunRowJson(RunResultJson, RowKeyJson):
    node: Public[str]


class StatsJson(TypedDict):
    """Run statistics. Skips and confirmations are ignored, and cancelled runs do not count towards success_rate."""

    total: Public[int]
    success: Public[int]
    failure: Public[int]
    cancelled: Public[int]
    unknown: Public[int]
    success_rate: Public[float | None]
    avg_duration: Public[float | None]
    min_duration: Public[float | None]
    max_duration: Public[float | None]
    last_duration: Public[float | None]
    avg_cpu_seconds: Public[float | None]
    max_cpu_seconds: Public[float | None]
    last_cpu_seconds: Public[float | None]
    avg_rss_bytes: Public[float | None]
    max_rss_bytes: Public[float | None]
    last_rss_bytes: Public[float | None]


class RunsJson(LimitedJson):
    name: Public[str]
    runs: Public[list[RunRowJson]]
    stats: Public[StatsJson]


class ListedRunJson(RunRowJson, ZonedJson):
    job: Public[str]


class ListedActiveRunJson(ActiveRunJson, ZonedJson):
    job: Public[str]
    usual_duration: Public[float | None]


class RunListJson(TaggedJson):
    runs: Public[list[ListedRunJson]]
    running: Public[list[ListedActiveRunJson]]
    next: Public[str | None]
    problems: Public[list[str]]
    generated_at: Public[Time]


class DecisionJson(MissedJson, WordJson):
    """Only a skip has a `word`."""

    node: Public[str]
    scheduled_at: Public[Time | None]
    decided_at: Public[Time | None]
    verdict: Public[Annotated[str, one_of("run", "skip", "defer")]]
    reason: Public[str]
    evidence: Annotated[JsonObject, KNOWN_FACTS]
    run_id: Public[str | None]
    provisional: Public[bool]


class NodeAskedJson(TypedDict):
    node: Public[str | None]
    host: Public[str | None]
    self: Public[bool]
    answered: Public[bool]
    count: Public[int]
    problem: Public[str | None]


class DecisionsJson(LimitedJson):
    job: Public[str]
    decisions: Public[list[DecisionJson]]
    channel: NotRequired[Public[str]]
    nodes: NotRequired[Public[list[NodeAskedJson]]]
