"""The bodies of POST requests, for the OpenAPI document. The handlers check them, and name the remedy of a mistake."""

from typing import Annotated, NotRequired, TypedDict

from msgspec import Meta

from cronstable_builtin.answers.common import Time

_NodeName = Annotated[str, Meta(min_length=1)]
_Range = TypedDict("_Range", {"from": Time, "to": Time}, total=False)


class ReasonJson(TypedDict, total=False):
    reason: Annotated[str, Meta(description="Why the caller acts. The record of actions keeps 500 characters.")]


class StartJson(ReasonJson, total=False):
    scheduledAt: Time | None
    params: Annotated[
        dict[str, str | int | bool] | None,
        Meta(description="Values for the job's parameters. A job without parameters ignores this."),
    ]


class RerunJson(ReasonJson, total=False):
    scheduledAt: Time | None
    force: bool
    dryRun: bool
    node: _NodeName | None


class RerunOccurrenceJson(TypedDict):
    job: str
    scheduledAt: NotRequired[Time | None]
    node: NotRequired[_NodeName | None]


class RerunJobsJson(ReasonJson):
    occurrences: Annotated[list[RerunOccurrenceJson], Meta(min_length=1, max_length=200)]
    dryRun: NotRequired[bool]


class DismissJson(_Range, total=False):
    scheduledAt: Time
    reason: Annotated[str, Meta(max_length=300)]
    dryRun: bool
    succeeded: bool
    incident: bool
    node: _NodeName | None


class PauseJson(ReasonJson, total=False):
    durationSeconds: Annotated[float, Meta(ge=1, le=2_592_000, extra_json_schema={"default": 3600})]
    until: Time
    note: Annotated[str, Meta(max_length=500)]
    by: Annotated[str, Meta(max_length=100)]


class ResumeJobsJson(ReasonJson, total=False):
    jobs: list[str]
    patterns: list[str]
    all: bool


class PauseJobsJson(ResumeJobsJson, PauseJson):
    """A selection of jobs, and their pause."""


class DrainJson(ReasonJson, total=False):
    force: bool
