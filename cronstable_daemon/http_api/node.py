"""One node: its health, its load, its state store and its API."""

from typing import Annotated, NotRequired, TypedDict

from msgspec import Meta

from cronstable_daemon.http_api.common import ErrorJson, JsonObject, LimitedJson, one_of


class HealthJson(TypedDict):
    status: Annotated[str, one_of("ok", "ready")]
    problems: NotRequired[list[str]]


class ProcessUseJson(TypedDict):
    cpu_seconds: float
    rss_bytes: int
    threads: int


class NodeUseJson(TypedDict):
    source: Annotated[str, one_of("cgroup-v2", "host")]
    cpu_percent: float | None
    cpu_cores: float
    memory_used_bytes: int
    memory_total_bytes: int
    memory_percent: float | None
    load_average: list[float]
    process: ProcessUseJson


class NodeJson(TypedDict):
    node_name: str
    resources: NodeUseJson | None


class LoadHistoryJson(TypedDict):
    enabled: bool
    interval: float
    points: list[Annotated[list[float | None], Meta(min_length=3, max_length=3)]]


class NodeHistoryJson(LoadHistoryJson):
    node_name: str


class OperationsJson(TypedDict):
    count: int
    errors: int
    seconds: float


class ThrottledJson(TypedDict):
    count: int
    seconds: float


class WorkersJson(TypedDict):
    capacity: int
    inflight: int
    peak: int


class StateJson(TypedDict):
    backend: str
    open: bool
    topology: str | None
    location: str | None
    error: str | None
    on_store_unavailable: Annotated[str, one_of("degrade", "fail-closed")]
    pending_writes: int
    dropped_writes: dict[str, int]
    operations: dict[str, OperationsJson]
    throttled: ThrottledJson
    workers: WorkersJson
    max_runs_per_job: NotRequired[int | None]


class DocumentsJson(LimitedJson):
    documents: list[str]
    total: int


class RecordsJson(LimitedJson):
    streams: list[str]
    total: int


class JobSetIdJson(TypedDict):
    job_set_id: str
    jobs: int


class WhoamiJson(TypedDict):
    authenticated: bool
    label: str
    scopes: list[Annotated[str, one_of("control", "start", "state", "view")]]
    allScopes: bool
    jobs: NotRequired[Annotated[list[str], Meta(description="The names and patterns to which the token is limited.")]]
    user: NotRequired[Annotated[str, Meta(description="The person whom a proxy has named in `userHeader`.")]]
    refusal: NotRequired[Annotated[ErrorJson, Meta(description="Why a caller without a token lacks the other scopes.")]]


class OpenApiJson(TypedDict):
    """OpenAPI 3.1."""

    openapi: str
    info: JsonObject
    paths: JsonObject
    components: JsonObject
    security: NotRequired[list[JsonObject]]
