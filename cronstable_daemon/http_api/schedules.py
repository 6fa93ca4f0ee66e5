"""The answers of the /schedule endpoints."""

from typing import Annotated, NotRequired, TypedDict

from msgspec import Meta

from cronstable_daemon.http_api.common import FindingJson, Time, one_of
from cronstable_daemon.http_api.runs import DecisionJson

_From = TypedDict("_From", {"from": Time})


class OccurrenceJson(TypedDict):
    at: Time
    local: Time
    mark: Annotated[str, one_of("none", "moved", "first pass", "second pass")]


class CalendarEntryJson(TypedDict):
    calendar: str
    label: str
    span: str


class ExcludedJson(TypedDict):
    at: Time
    by: list[CalendarEntryJson]


class PreviewJson(TypedDict):
    expression: str
    resolved: str
    timezone: str
    dayMatch: Annotated[str, one_of("any", "all")]
    words: str
    findings: list[FindingJson]
    never_fires: bool
    uses_seconds: bool
    next: list[OccurrenceJson]
    excluded: NotRequired[list[ExcludedJson]]


class WhyJson(TypedDict):
    job: str
    schedule: str
    words: str
    timezone: str
    at: Time
    local: Time
    fires: bool
    mark: str
    columns: dict[str, bool]
    previous: OccurrenceJson | None
    next: OccurrenceJson | None
    excluded: ExcludedJson | None
    previous_excluded: ExcludedJson | None
    decision: DecisionJson | None


class BusyMinuteJson(TypedDict):
    at: Time
    count: int
    jobs: list[str]


class PressureJson(_From):
    until: Time
    whole: bool
    minutes: Annotated[list[int], Meta(min_length=1440, max_length=1440)]
    busiest: list[BusyMinuteJson]


class DueJobJson(TypedDict):
    name: str
    at: Time


class StartsJson(TypedDict):
    total: int
    jobs: list[DueJobJson]


class DuplicateGroupJson(TypedDict):
    command: str
    jobs: list[str]
    same_schedule: bool


class DuplicatesJson(TypedDict):
    groups: list[DuplicateGroupJson]


class SuggestionJson(TypedDict):
    schedule: str
    load: int


class SuggestionsJson(TypedDict):
    every: Annotated[str, one_of("hour", "day")]
    timezone: str
    whole: bool
    suggestions: list[SuggestionJson]
