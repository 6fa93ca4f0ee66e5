"""The answers of the /schedule endpoints."""

from typing import Annotated, NotRequired, TypedDict

from msgspec import Meta

from cronstable_daemon.http_api.common import FindingJson, Time, ZonedJson, one_of
from cronstable_daemon.http_api.maintenance import PostponedJson
from cronstable_daemon.http_api.runs import DecisionJson
from cronstable_daemon.http_api.strangers import Public

_From = TypedDict("_From", {"from": Public[Time]})


class OccurrenceJson(TypedDict):
    at: Public[Time]
    local: Public[Time]
    mark: Public[Annotated[str, one_of("none", "moved", "first pass", "second pass")]]
    postponed: NotRequired[PostponedJson]


class CalendarEntryJson(TypedDict):
    calendar: Public[str]
    label: Public[str]
    span: Public[str]
    only_on: NotRequired[Public[bool]]


class ExcludedJson(TypedDict):
    at: Public[Time]
    by: Public[list[CalendarEntryJson]]


class PreviewJson(TypedDict):
    expression: Public[str]
    resolved: Public[str]
    timezone: Public[str]
    dayMatch: Public[Annotated[str, one_of("any", "all")]]
    words: Public[str]
    findings: Public[list[FindingJson]]
    never_fires: Public[bool]
    uses_seconds: Public[bool]
    next: Public[list[OccurrenceJson]]
    excluded: NotRequired[Public[list[ExcludedJson]]]


class WhyJson(TypedDict):
    job: Public[str]
    schedule: Public[str]
    words: Public[str]
    timezone: Public[str]
    at: Public[Time]
    local: Public[Time]
    fires: Public[bool]
    mark: Public[str]
    columns: Public[dict[str, bool]]
    previous: Public[OccurrenceJson | None]
    next: Public[OccurrenceJson | None]
    excluded: Public[ExcludedJson | None]
    previous_excluded: Public[ExcludedJson | None]
    decision: Public[DecisionJson | None]


class BusyMinuteJson(TypedDict):
    at: Public[Time]
    count: Public[int]
    jobs: Public[list[str]]


class PressureJson(_From):
    until: Public[Time]
    whole: Public[bool]
    minutes: Public[Annotated[list[int], Meta(min_length=1440, max_length=1440)]]
    busiest: Public[list[BusyMinuteJson]]


class DueJobJson(TypedDict):
    name: Public[str]
    at: Public[Time]


class StartsJson(TypedDict):
    total: Public[int]
    jobs: Public[list[DueJobJson]]


class ComingStartJson(TypedDict):
    """A time at which a job is due. It waits for its `parents`, and is skipped if it has `paused_until`."""

    job: Public[str]
    at: Public[Time]
    paused_until: NotRequired[Public[Time]]
    postponed: NotRequired[PostponedJson]
    parents: NotRequired[Public[list[str]]]
    onNodes: NotRequired[Public[list[str]]]


class ComingStartsJson(_From, ZonedJson):
    """`timezone` is the zone that most of the jobs have."""

    starts: Public[list[ComingStartJson]]
    more: Public[Annotated[bool, Meta(description="True if the period has more than `count` starts.")]]


class DuplicateGroupJson(TypedDict):
    command: str
    jobs: list[str]
    same_schedule: bool


class DuplicatesJson(TypedDict):
    groups: list[DuplicateGroupJson]


class SuggestionJson(TypedDict):
    schedule: Public[str]
    load: Public[int]


class SuggestionsJson(TypedDict):
    every: Public[Annotated[str, one_of("hour", "day")]]
    timezone: Public[str]
    whole: Public[bool]
    suggestions: Public[list[SuggestionJson]]
