"""The ``data`` of the events in GET /jobs/{name}/logs, and then of those in GET /events."""

from collections.abc import Sequence
from typing import NotRequired, TypedDict

from cronstable_daemon.http_api.common import OnlyTrue, Time
from cronstable_daemon.http_api.logs import LineTextJson
from cronstable_daemon.http_api.runs import DecisionJson, RowKeyJson, RunKeyJson, RunResultJson

_Lines = TypedDict("_Lines", {"from": int, "to": int})


class HintJson(TypedDict, total=False):
    hint: str | None


class LogStartJson(HintJson):
    run_id: str | None
    started_at: Time | None
    node: NotRequired[str | None]
    note: NotRequired[str | None]


class LogGapJson(_Lines, HintJson):
    """The numbers of the first and the last missing line."""


class UnfinishedJson(TypedDict):
    lines: Sequence[LineTextJson]


class LogEndJson(HintJson, total=False):
    reason: str
    detail: str | None
    lost: OnlyTrue


class HelloJson(TypedDict):
    last: int


class ResetJson(TypedDict):
    reason: str


class StartedEventJson(RunKeyJson):
    job: str
    pid: int | None
    started_at: Time


class FinishedEventJson(RunResultJson, RowKeyJson):
    job: str


class DecidedEventJson(DecisionJson):
    job: str


class LeadershipEventJson(TypedDict):
    node: str
    is_leader: bool
    leader: str | None
    reason: str | None
    at: Time


class QuorumEventJson(TypedDict):
    node: str
    quorate: bool
    reason: str | None
    at: Time


class ReloadedEventJson(TypedDict):
    ok: bool
    error: str | None
    job_set_id: str | None
    at: Time


class ClusterEventJson(TypedDict):
    leader: str | None
    is_leader: bool
    quorate: bool
    conflict: bool
    agreed: int


class RemoteEventJson(TypedDict):
    job: str
    node: str
