"""One node: its health, its load, its state store and its API."""

from typing import Annotated, NotRequired, TypedDict

from msgspec import Meta

from cronstable_daemon.http_api.common import ErrorJson, JsonObject, LimitedJson, OnlyTrue, one_of
from cronstable_daemon.http_api.strangers import Public


class HealthJson(TypedDict):
    status: Public[Annotated[str, one_of("ok", "ready")]]
    problems: NotRequired[Public[list[str]]]


class ProcessUseJson(TypedDict):
    cpu_seconds: Public[float]
    rss_bytes: Public[int]
    threads: Public[int]


class NodeUseJson(TypedDict):
    source: Public[Annotated[str, one_of("cgroup-v2", "host")]]
    cpu_percent: Public[float | None]
    cpu_cores: Public[float]
    memory_used_bytes: Public[int]
    memory_total_bytes: Public[int]
    memory_percent: Public[float | None]
    load_average: Public[list[float]]
    process: Public[ProcessUseJson]


class NodeJson(TypedDict):
    node_name: Public[str]
    resources: Public[NodeUseJson | None]


class LoadHistoryJson(TypedDict):
    enabled: Public[bool]
    interval: Public[float]
    points: Public[list[Annotated[list[float | None], Meta(min_length=3, max_length=3)]]]


class NodeHistoryJson(LoadHistoryJson):
    node_name: Public[str]


class OperationsJson(TypedDict):
    count: Public[int]
    errors: Public[int]
    seconds: Public[float]


class ThrottledJson(TypedDict):
    count: Public[int]
    seconds: Public[float]


class WorkersJson(TypedDict):
    capacity: Public[int]
    inflight: Public[int]
    peak: Public[int]


class StateJson(TypedDict):
    backend: Public[str]
    open: Public[bool]
    topology: Public[str | None]
    location: Public[str | None]
    error: Public[str | None]
    on_store_unavailable: Public[Annotated[str, one_of("degrade", "fail-closed")]]
    pending_writes: Public[int]
    dropped_writes: Public[dict[str, int]]
    operations: Public[dict[str, OperationsJson]]
    throttled: Public[ThrottledJson]
    workers: Public[WorkersJson]
    max_runs_per_job: NotRequired[Public[int | None]]


class DocumentsJson(LimitedJson):
    documents: list[str]
    total: int


class RecordsJson(LimitedJson):
    streams: list[str]
    total: int


class JobSetIdJson(TypedDict):
    job_set_id: Public[str]
    jobs: Public[int]


class WhoamiJson(TypedDict):
    authenticated: Public[bool]
    label: Public[str]
    scopes: Public[list[Annotated[str, one_of("control", "start", "state", "view")]]]
    allScopes: Public[bool]
    jobs: NotRequired[
        Public[Annotated[list[str], Meta(description="The names and patterns to which the token is limited.")]]
    ]
    user: NotRequired[Public[Annotated[str, Meta(description="The person whom a proxy has named in `userHeader`.")]]]
    refusal: NotRequired[
        Public[Annotated[ErrorJson, Meta(description="Why a caller without a token lacks the other scopes.")]]
    ]
    noTokens: NotRequired[Public[Annotated[OnlyTrue, Meta(description="No token can lift the `refusal`.")]]]


class OpenApiJson(TypedDict):
    """OpenAPI 3.1."""

    openapi: Public[str]
    info: Public[JsonObject]
    paths: Public[JsonObject]
    components: Public[JsonObject]
    security: NotRequired[Public[list[JsonObject]]]
