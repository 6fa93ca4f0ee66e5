"""The bodies of POST requests, for the OpenAPI document. The handlers check them, and name the remedy of a mistake."""

from typing import Annotated, Final, NotRequired, TypedDict

from msgspec import Meta

from cronstable_daemon.http_api.common import JsonObject, Time

MAX_PAUSE_SECONDS: Final = 2_592_000
MAX_NOTE_LENGTH: Final = 500
MAX_NAME_LENGTH: Final = 100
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


class CancelRunsJson(ReasonJson):
    runs: Annotated[list[str], Meta(description="The ids of the active runs to cancel.")]
    pending: NotRequired[Annotated[bool, Meta(description="Also drop the retry and the attempts that wait to start.")]]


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


class RerunStepJson(ReasonJson):
    """Begin with `occurrences` and `paused` from GET /audit/repair-plan. Only a node writes a `cursor`."""

    occurrences: Annotated[list[RerunOccurrenceJson], Meta(min_length=1, max_length=200)]
    paused: NotRequired[dict[str, list[str]]]
    cursor: NotRequired[JsonObject]


class DismissJson(_Range, total=False):
    """Give `scheduledAt`, or `from` and `to`, or `incident`. Only `dryRun` and `succeeded` need no `reason`."""

    scheduledAt: Time
    reason: Annotated[str, Meta(max_length=300)]
    dryRun: bool
    succeeded: bool
    onlyUnknown: bool
    incident: bool
    node: _NodeName | None


class _LengthJson(ReasonJson, total=False):
    durationSeconds: Annotated[float, Meta(ge=1, le=MAX_PAUSE_SECONDS)]
    until: Time
    note: Annotated[str, Meta(max_length=MAX_NOTE_LENGTH)]
    by: Annotated[str, Meta(max_length=MAX_NAME_LENGTH)]


class PauseJson(_LengthJson, total=False):
    """Give `durationSeconds` or `until`, but not both. Without them, the pause lasts an hour."""

    protect: Annotated[bool, Meta(description="Only a token without `jobs` may then shorten or resume the pause.")]


class ResumeJobsJson(ReasonJson, total=False):
    """Give `jobs` and `patterns`, or else `all`."""

    jobs: list[str]
    patterns: list[str]
    all: bool
    tags: Annotated[list[str], Meta(description="Only the jobs that now have one of these tags. It may stand alone.")]
    dryRun: bool
    keepOthers: Annotated[bool, Meta(description="With `all`: a job keeps its own pause or mute.")]


class PauseJobsJson(ResumeJobsJson, PauseJson):
    """Give `jobs` and `patterns`, or else `all`. Give `durationSeconds` or `until`, or neither for an hour."""


class MuteJobsJson(ResumeJobsJson, _LengthJson):
    """Give `jobs` and `patterns`, or else `all`. Give `durationSeconds` or `until`, or neither for an hour."""


class DrainJson(ReasonJson, total=False):
    force: bool


LENIENT_BODIES: Final = (ReasonJson, StartJson)
"""The bodies whose unknown fields are ignored, because webhooks send their own payloads."""
REQUIRED_BODIES: Final = (
    CancelRunsJson,
    RerunJobsJson,
    RerunStepJson,
    DismissJson,
    ResumeJobsJson,
    PauseJobsJson,
    MuteJobsJson,
)
"""The bodies that cannot be left out."""
