"""The bodies of POST requests. The web server checks each body by its type, and publishes the types' schemas.

Each field has an ``IfWrong`` with its refusal. A limit in ``extra_json_schema`` is checked by the command instead.
"""

from typing import Annotated, Final, NotRequired, TypedDict

from msgspec import Meta

from cronstable_daemon.http_api.common import JsonObject, Time
from cronstable_daemon.http_api.field_refusals import (
    MAX_PAUSE_SECONDS,
    IfWrong,
    must_be,
    refuse_end,
    refuse_length,
    refuse_time,
)
from cronstable_daemon.http_api.refusal_codes import Refusal

MAX_NOTE_LENGTH: Final = 500
MAX_NAME_LENGTH: Final = 100
PARAMS_EXAMPLE: Final = '{"REGION": "us"}'
_WRONG_PARAMS: Final = Refusal(f"params must map names to text, whole numbers, true or false, such as {PARAMS_EXAMPLE}")
_NO_JOB: Final = Refusal("each occurrence needs the name of a job")

_Flag = Annotated[bool, must_be("true or false")]
_Texts = Annotated[list[str], must_be("a list of texts")]
_Time = Annotated[Time | None, IfWrong(refuse_time)]
_NodeName = Annotated[Annotated[str, Meta(min_length=1)] | None, must_be("the name of a node")]
_Note = Annotated[str, Meta(max_length=MAX_NOTE_LENGTH)]
_Name = Annotated[str, Meta(max_length=MAX_NAME_LENGTH)]
_Seconds = Annotated[float, Meta(ge=1, le=MAX_PAUSE_SECONDS)]
_Range = TypedDict("_Range", {"from": _Time, "to": _Time}, total=False)


class ReasonJson(TypedDict, total=False):
    reason: Annotated[
        str | None,
        Meta(description="Why the caller acts. The record of actions keeps 500 characters."),
        must_be("text"),
    ]


class StartJson(ReasonJson, total=False):
    scheduledAt: _Time
    # A fraction is refused, because parsing may have changed its digits.
    params: Annotated[
        dict[str, str | int | bool] | None,
        Meta(description="Values for the job's parameters. A job without parameters ignores this."),
        IfWrong(lambda _: _WRONG_PARAMS),
    ]


class CancelRunsJson(ReasonJson):
    runs: Annotated[list[str], Meta(description="The ids of the active runs to cancel."), must_be("a list of run ids")]
    pending: NotRequired[Annotated[_Flag, Meta(description="Also drop the retry and the attempts that wait to start.")]]


class RerunJson(ReasonJson, total=False):
    scheduledAt: _Time
    force: _Flag
    dryRun: _Flag
    node: _NodeName


class RerunOccurrenceJson(TypedDict):
    job: Annotated[str, IfWrong(lambda _: _NO_JOB)]
    scheduledAt: NotRequired[_Time]
    node: NotRequired[_NodeName]


class RerunJobsJson(ReasonJson):
    occurrences: Annotated[
        list[RerunOccurrenceJson],
        Meta(extra_json_schema={"minItems": 1, "maxItems": 200}),
        must_be('a list such as [{"job": "backup"}]'),
    ]
    dryRun: NotRequired[_Flag]


class RerunStepJson(ReasonJson):
    """Begin with `occurrences` and `paused` from GET /audit/repair-plan. Only a node writes a `cursor`."""

    occurrences: Annotated[
        list[RerunOccurrenceJson], Meta(min_length=1, max_length=200), must_be("a list of 1 to 200 occurrences")
    ]
    paused: NotRequired[Annotated[dict[str, list[str]], must_be("that of a step of GET /audit/repair-plan")]]
    cursor: NotRequired[Annotated[JsonObject, must_be("that of an item of `next`")]]


class DismissJson(_Range, total=False):
    """Give `scheduledAt`, or `from` and `to`, or `incident`. Only `dryRun` and `succeeded` need no `reason`."""

    scheduledAt: _Time
    reason: Annotated[str, Meta(extra_json_schema={"maxLength": 300}), must_be("text")]
    dryRun: _Flag
    succeeded: _Flag
    onlyUnknown: _Flag
    incident: _Flag
    node: _NodeName


class LengthJson(ReasonJson, total=False):
    durationSeconds: Annotated[_Seconds | None, IfWrong(refuse_length)]
    until: Annotated[Time | None, IfWrong(refuse_end)]
    note: Annotated[_Note | None, must_be(f"text of at most {MAX_NOTE_LENGTH} characters")]
    by: Annotated[_Name | None, must_be(f"text of at most {MAX_NAME_LENGTH} characters")]


class PauseJson(LengthJson, total=False):
    """Give `durationSeconds` or `until`, but not both. Without them, the pause lasts an hour."""

    protect: Annotated[_Flag, Meta(description="Only a token without `jobs` may then shorten or resume the pause.")]


class ResumeJobsJson(ReasonJson, total=False):
    """Give `jobs` and `patterns`, or else `all`."""

    jobs: _Texts
    patterns: _Texts
    all: _Flag
    tags: Annotated[_Texts, Meta(description="Only the jobs that now have one of these tags. It may stand alone.")]
    dryRun: _Flag
    keepOthers: Annotated[_Flag, Meta(description="With `all`: a job keeps its own pause or mute.")]


class PauseJobsJson(ResumeJobsJson, PauseJson):
    """Give `jobs` and `patterns`, or else `all`. Give `durationSeconds` or `until`, or neither for an hour."""


class MuteJobsJson(ResumeJobsJson, LengthJson):
    """Give `jobs` and `patterns`, or else `all`. Give `durationSeconds` or `until`, or neither for an hour."""


class DrainJson(ReasonJson, total=False):
    force: _Flag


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
