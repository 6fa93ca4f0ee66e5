"""GET /summary, and the conditions that keep a node from working normally."""

from typing import Annotated, NewType, NotRequired, TypedDict

from msgspec import Meta

from cronstable_daemon.http_api.common import OnlyTrue, RunsSource, Time, one_of


class UndeliveredReportJson(TypedDict):
    job: str | None
    event: str
    reporter: str
    error: str
    retrying: bool


class JobDifferenceJson(TypedDict):
    node: str
    only_here: list[str]
    only_there: list[str]
    different: list[str]
    complete: bool


class ConditionDetailsJson(TypedDict, total=False):
    cause: str
    remedy: str
    reports: list[UndeliveredReportJson]
    nodes: list[JobDifferenceJson]


class ConditionJson(ConditionDetailsJson):
    reason: str
    message: str


class TroubleJson(TypedDict):
    """A line of `cronstable status`, and a banner of the dashboard. A `note` needs nobody."""

    reason: str
    severity: Annotated[str, one_of("error", "warning", "note")]
    message: str


ConditionsJson = NewType("ConditionsJson", list[ConditionJson])
NextFireJson = TypedDict("NextFireJson", {"job": str, "in": float, "at": Time})


class WithConditionsJson(TypedDict, total=False):
    conditions: list[ConditionJson]


class RunningCountsJson(TypedDict):
    running: int
    active_runs: NotRequired[int]


class JobCountsJson(RunningCountsJson):
    total: int
    enabled: int
    disabled: int
    paused: int
    failing: int
    never_fires: int
    interrupted: NotRequired[int]
    waiting: NotRequired[int]


class RunCountsJson(RunningCountsJson):
    source: RunsSource
    note: str | None


class ReloadJson(TypedDict):
    """The result of the last check of the configuration files."""

    ok: bool
    at: Time | None
    last_success: Time | None
    error: str | None
    faults: NotRequired[Annotated[str, Meta(description="The errors in the files, if the node uses the rest of them.")]]


class ClusterSummaryJson(TypedDict):
    enabled: bool
    distribution: NotRequired[str]
    elect_leader: NotRequired[bool]
    quorate: NotRequired[bool]
    is_leader: NotRequired[bool]
    leader: NotRequired[str | None]
    never_leads: NotRequired[Annotated[OnlyTrue, Meta(description="This node has `cluster.neverLead`.")]]
    has_prefer_leader_jobs: NotRequired[Annotated[OnlyTrue, Meta(description="Only sent while there is no quorum.")]]


class PoolUseJson(TypedDict):
    """The use of a pool as one node counts it. The node is null for an idle pool."""

    name: str
    node: str | None
    limit: int | None
    active: list[str]
    waiting: int


class SilentNodeJson(TypedDict):
    node: str
    since: Time | None


class NodeCountsJson(TypedDict):
    up: int
    total: int
    silent: list[SilentNodeJson]
    drained: list[str]
    unknown: NotRequired[Annotated[list[str], Meta(description="The nodes of which this node can have no news.")]]
    never_leading: NotRequired[list[str]]


class SummaryExtrasJson(TypedDict, total=False):
    runs: RunCountsJson
    health: Annotated[dict[str, int], Meta(description="The number of jobs by their `health`.")]
    to_repair: int
    may_have_run: dict[str, int]
    nodes: NodeCountsJson
    pools: list[PoolUseJson]
    troubles: list[TroubleJson]
    default_store: Annotated[str, Meta(description="The directory of the state store, if the files have no `state`.")]


class SummaryJson(WithConditionsJson, SummaryExtrasJson):
    version: str
    node_name: str
    generated_at: Time
    jobs: JobCountsJson
    next_fire: NextFireJson | None
    reload: ReloadJson
    cluster: ClusterSummaryJson
