"""GET /summary, and the conditions that keep a node from working normally."""

from typing import Annotated, NewType, NotRequired, TypedDict

from msgspec import Meta

from cronstable_daemon.http_api.common import OnlyTrue, RunsSource, Time, one_of
from cronstable_daemon.http_api.stand_ins import ConditionMessage, Hidden, ReloadError
from cronstable_daemon.http_api.strangers import Public


class UndeliveredReportJson(TypedDict):
    job: Public[str | None]
    event: Public[str]
    reporter: Public[str]
    error: Hidden
    retrying: Public[bool]


class JobDifferenceJson(TypedDict):
    node: Public[str]
    only_here: Public[list[str]]
    only_there: Public[list[str]]
    different: Public[list[str]]
    complete: Public[bool]


class ConditionDetailsJson(TypedDict, total=False):
    cause: Public[str]
    remedy: Public[str]
    reports: Public[list[UndeliveredReportJson]]
    nodes: Public[list[JobDifferenceJson]]


class ConditionJson(ConditionDetailsJson):
    reason: Public[str]
    message: ConditionMessage


class TroubleJson(TypedDict):
    """A line of `cronstable status`, and a banner of the dashboard. A `note` needs nobody."""

    reason: Public[str]
    severity: Public[Annotated[str, one_of("error", "warning", "note")]]
    message: ConditionMessage


ConditionsJson = NewType("ConditionsJson", list[ConditionJson])
NextFireJson = TypedDict("NextFireJson", {"job": Public[str], "in": Public[float], "at": Public[Time]})


class WithConditionsJson(TypedDict, total=False):
    conditions: Public[list[ConditionJson]]


class RunningCountsJson(TypedDict):
    running: Public[int]
    active_runs: NotRequired[Public[int]]


class JobCountsJson(RunningCountsJson):
    total: Public[int]
    enabled: Public[int]
    disabled: Public[int]
    paused: Public[int]
    failing: Public[int]
    never_fires: Public[int]
    interrupted: NotRequired[Public[int]]
    waiting: NotRequired[Public[int]]


class RunCountsJson(RunningCountsJson):
    source: Public[RunsSource]
    note: Public[str | None]


class ReloadJson(TypedDict):
    """The result of the last check of the configuration files."""

    ok: Public[bool]
    at: Public[Time | None]
    last_success: Public[Time | None]
    error: ReloadError
    faults: NotRequired[
        Annotated[Hidden, Meta(description="The errors in the files, if the node uses the rest of them.")]
    ]


class ClusterSummaryJson(TypedDict):
    enabled: Public[bool]
    distribution: NotRequired[Public[str]]
    elect_leader: NotRequired[Public[bool]]
    quorate: NotRequired[Public[bool]]
    is_leader: NotRequired[Public[bool]]
    leader: NotRequired[Public[str | None]]
    majority: NotRequired[
        Public[Annotated[list[str], Meta(description="The nodes that have a quorum, if this one has none and knows.")]]
    ]
    never_leads: NotRequired[Public[Annotated[OnlyTrue, Meta(description="This node has `cluster.neverLead`.")]]]
    has_prefer_leader_jobs: NotRequired[
        Public[Annotated[OnlyTrue, Meta(description="Only sent while there is no quorum.")]]
    ]


class PoolUseJson(TypedDict):
    """The use of a pool as one node counts it. The node is null for an idle pool."""

    name: Public[str]
    node: Public[str | None]
    limit: Public[int | None]
    active: Public[list[str]]
    waiting: Public[int]


class SilentNodeJson(TypedDict):
    node: Public[str]
    since: Public[Time | None]


class NodeCountsJson(TypedDict):
    up: Public[int]
    total: Public[int]
    silent: Public[list[SilentNodeJson]]
    drained: Public[list[str]]
    unknown: NotRequired[
        Public[Annotated[list[str], Meta(description="The nodes of which this node can have no news.")]]
    ]
    stopped: NotRequired[Public[Annotated[list[str], Meta(description="The stopped nodes that count in `total`.")]]]
    never_leading: NotRequired[Public[list[str]]]


class SummaryExtrasJson(TypedDict, total=False):
    runs: Public[RunCountsJson]
    health: Public[Annotated[dict[str, int], Meta(description="The number of jobs by their `health`.")]]
    to_repair: Public[int]
    may_have_run: Public[dict[str, int]]
    nodes: Public[NodeCountsJson]
    pools: Public[list[PoolUseJson]]
    troubles: Public[list[TroubleJson]]
    default_store: Public[
        Annotated[str, Meta(description="The directory of the state store, if the files have no `state`.")]
    ]


class SummaryJson(WithConditionsJson, SummaryExtrasJson):
    version: Public[str]
    node_name: Public[str]
    generated_at: Public[Time]
    jobs: Public[JobCountsJson]
    next_fire: Public[NextFireJson | None]
    reload: Public[ReloadJson]
    cluster: Public[ClusterSummaryJson]
