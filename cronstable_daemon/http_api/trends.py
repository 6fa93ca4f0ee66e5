"""The outcomes and the resource use of jobs over time."""

from typing import Annotated, NotRequired, TypedDict

from msgspec import Meta

from cronstable_daemon.http_api.common import LimitedJson, Time, one_of
from cronstable_daemon.http_api.jobs import CurrentUseJson
from cronstable_daemon.http_api.runs import OutcomeName, RunJson, StatsJson
from cronstable_daemon.http_api.strangers import Public

WindowsJson = TypedDict(
    "WindowsJson",
    {
        "1h": Public[StatsJson],
        "24h": Public[StatsJson],
        "7d": Public[StatsJson],
        "30d": Public[StatsJson],
        "all": Public[StatsJson],
    },
)
_QUARTERS = Meta(
    max_length=96,
    description="The quarter hours of the last 24 hours that have outcomes, oldest first. "
    "Each lists its start in Unix time, then the counts of success, failure, cancelled, unknown and skipped.",
)


class TrendsJson(LimitedJson):
    name: Public[str]
    source: Public[Annotated[str, one_of("durable", "memory")]]
    generated_at: Public[Time]
    windows: Public[WindowsJson]
    since: NotRequired[Public[Annotated[Time | None, Meta(description="The end of the oldest row.")]]]
    partial: NotRequired[
        Public[Annotated[list[str], Meta(description="The windows that begin before the oldest row.")]]
    ]


class LiveUseJson(TypedDict):
    started_at: Public[Time | None]
    pid: Public[int]
    current: Public[CurrentUseJson]
    series: Public[list[list[float]]]


class ResourcesJson(LimitedJson):
    name: Public[str]
    monitored: Public[bool]
    interval: Public[float | None]
    live: Public[list[LiveUseJson]]
    runs: Public[list[RunJson]]


class ActivityRunJson(TypedDict):
    started_at: Public[Time | None]
    finished_at: Public[Time | None]
    outcome: Public[OutcomeName]


class ActivityDayJson(TypedDict):
    since: Public[Annotated[Time, Meta(description="The time from which the counts are complete.")]]
    quarters: Public[Annotated[list[Annotated[list[int], Meta(min_length=6, max_length=6)]], _QUARTERS]]


class ActivityJson(LimitedJson):
    jobs: Public[dict[str, list[ActivityRunJson]]]
    days: Public[dict[str, ActivityDayJson]]
