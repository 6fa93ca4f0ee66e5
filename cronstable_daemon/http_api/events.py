"""The ``data`` of the events in GET /jobs/{name}/logs, and then of those in GET /events."""

from collections.abc import Sequence
from typing import NotRequired, TypedDict

from cronstable_daemon.http_api.common import OnlyTrue, Time
from cronstable_daemon.http_api.logs import LineTextJson
from cronstable_daemon.http_api.runs import DecisionJson, RowKeyJson, RunKeyJson, RunResultJson
from cronstable_daemon.http_api.stand_ins import ReloadError
from cronstable_daemon.http_api.strangers import Public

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
    last: Public[int]


class ResetJson(TypedDict):
    reason: Public[str]


class StartedEventJson(RunKeyJson):
    job: Public[str]
    pid: Public[int | None]
    started_at: Public[Time]


class FinishedEventJson(RunResultJson, RowKeyJson):
    job: Public[str]


class DecidedEventJson(DecisionJson):
    job: Public[str]


class LeadershipEventJson(TypedDict):
    node: Public[str]
    is_leader: Public[bool]
    leader: Public[str | None]
    reason: Public[str | None]
    at: Public[Time]


class QuorumEventJson(TypedDict):
    node: Public[str]
    quorate: Public[bool]
    reason: Public[str | None]
    at: Public[Time]


class ReloadedEventJson(TypedDict):
    ok: Public[bool]
    error: ReloadError
    job_set_id: Public[str | None]
    at: Public[Time]


class ClusterEventJson(TypedDict):
    leader: Public[str | None]
    is_leader: Public[bool]
    quorate: Public[bool]
    conflict: Public[bool]
    agreed: Public[int]


class RemoteEventJson(TypedDict):
    job: Public[str]
    node: Public[str]
