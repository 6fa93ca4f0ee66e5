"""The outcomes and the resource use of jobs over time."""

from typing import Annotated, NotRequired, TypedDict

from msgspec import Meta

from cronstable_daemon.http_api.common import LimitedJson, Time, one_of
from cronstable_daemon.http_api.jobs import CurrentUseJson
from cronstable_daemon.http_api.runs import OutcomeName, RunJson, StatsJson

WindowsJson = TypedDict(
    "WindowsJson", {"1h": StatsJson, "24h": StatsJson, "7d": StatsJson, "30d": StatsJson, "all": StatsJson}
)
_QUARTERS = Meta(
    max_length=96,
    description="The quarter hours of the last 24 hours that have outcomes, oldest first. "
    "Each lists its start in Unix time, then the counts of success, failure, cancelled, unknown and skipped.",
)


class TrendsJson(LimitedJson):
    name: str
    source: Annotated[str, one_of("durable", "memory")]
    generated_at: Time
    windows: WindowsJson
    since: NotRequired[Annotated[Time | None, Meta(description="The end of the oldest row.")]]
    partial: NotRequired[Annotated[list[str], Meta(description="The windows that begin before the oldest row.")]]


class LiveUseJson(TypedDict):
    started_at: Time | None
    pid: int
    current: CurrentUseJson
    series: list[list[float]]


class ResourcesJson(LimitedJson):
    name: str
    monitored: bool
    interval: float | None
    live: list[LiveUseJson]
    runs: list[RunJson]


class ActivityRunJson(TypedDict):
    started_at: Time | None
    finished_at: Time | None
    outcome: OutcomeName


class ActivityDayJson(TypedDict):
    since: Annotated[Time, Meta(description="The time from which the counts are complete.")]
    quarters: Annotated[list[Annotated[list[int], Meta(min_length=6, max_length=6)]], _QUARTERS]


class ActivityJson(LimitedJson):
    jobs: dict[str, list[ActivityRunJson]]
    days: dict[str, ActivityDayJson]
