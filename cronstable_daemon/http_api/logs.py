"""Pages and searches of the output of runs."""

from typing import NotRequired, TypedDict

from cronstable_daemon.http_api.common import Time


class OutputLineJson(TypedDict):
    number: int
    stream: str
    text: str
    at: float


class OutputPageJson(TypedDict):
    lines: list[OutputLineJson]
    saved: bool
    done: bool
    problem: str | None
    total: NotRequired[int | None]
    kept: NotRequired[int]
    active: NotRequired[bool]
    is_complete: NotRequired[bool]
    detail: NotRequired[str | None]
    unfinished: NotRequired[list[OutputLineJson]]
    is_absent: NotRequired[bool]


class LineTextJson(TypedDict):
    stream: str
    line: str


class LogLineJson(LineTextJson):
    number: int
    at: Time
    cut: NotRequired[str]


class LogOriginJson(TypedDict):
    run_id: str | None
    node: str | None
    started_at: Time | None


class LogPageJson(LogOriginJson):
    lines: list[LogLineJson]
    total: int
    active: bool
    saved: bool
    hint: str | None
    detail: str | None
    unfinished: NotRequired[list[LogLineJson]]
    error_line: NotRequired[str]


class LogMatchJson(LogOriginJson, LogLineJson):
    """A line that has the text, with its run."""


class UnsearchedJson(TypedDict):
    run_id: str | None
    detail: str | None
    failed: bool


class LogSearchJson(TypedDict):
    matches: list[LogMatchJson]
    searched: int
    unsearched: list[UnsearchedJson]
    next: str | None
    hint: str | None
