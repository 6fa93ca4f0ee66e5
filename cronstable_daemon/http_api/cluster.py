"""The cluster as one node sees it."""

from typing import Annotated, NotRequired, TypedDict

from cronstable_daemon.http_api.common import Json, JsonObject, LimitedJson, OnlyTrue, RunsSource, Time, one_of
from cronstable_daemon.http_api.runs import MissedJson, WordJson
from cronstable_daemon.http_api.strangers import Public
from cronstable_daemon.http_api.summary import ClusterSummaryJson, WithConditionsJson


class LeaseJson(TypedDict):
    """The lease, including the backend's own fields, such as path."""

    identity: Public[str]
    holder: Public[str | None]
    expiry: Public[Time | None]
    fence: NotRequired[Public[int]]
    electionName: NotRequired[Public[Json]]
    leaseId: NotRequired[Public[Json]]
    name: NotRequired[Public[Json]]
    namespace: NotRequired[Public[Json]]
    path: NotRequired[Public[Json]]


class PeerJson(TypedDict):
    host: Public[str]
    status: Public[
        Annotated[
            str, one_of("unknown", "agreed", "syncing", "drifted", "unreachable", "untrusted", "self", "conflict")
        ]
    ]
    node_name: Public[str | None]
    job_set_id: Public[str | None]
    last_seen: Public[Time | None]
    last_error: Public[str | None]
    mismatch_streak: Public[int]
    node_stats: NotRequired[Public[JsonObject | None]]


class ClaimsJson(TypedDict):
    won: Public[int]
    other: Public[int]
    catch_ups: Public[int]


class ClusterJson(ClusterSummaryJson, WithConditionsJson):
    peers: Public[list[PeerJson]]
    error: NotRequired[Public[str]]
    backend: NotRequired[Public[str]]
    node_name: NotRequired[Public[str]]
    job_set_id: NotRequired[Public[str]]
    cluster_size: NotRequired[Public[int]]
    quorum: NotRequired[Public[int]]
    conflict: NotRequired[Public[bool]]
    conflict_names: NotRequired[Public[list[str]]]
    size_conflict: NotRequired[Public[bool]]
    conflicting_sizes: NotRequired[Public[list[int]]]
    policy_conflict: NotRequired[Public[bool]]
    conflicting_policies: NotRequired[Public[list[str]]]
    candidates_truncated: NotRequired[Public[int]]
    lease: NotRequired[Public[LeaseJson]]
    claims: NotRequired[Public[ClaimsJson]]
    node_stats: NotRequired[Public[JsonObject | None]]
    fleet: NotRequired[Public[bool]]


class FleetRunJson(TypedDict, total=False):
    outcome: Public[str]
    finished_at: Public[str | None]
    duration: Public[float | None]
    exit_code: Public[int | None]


class FleetJobJson(TypedDict, total=False):
    running: Public[float]
    enabled: Public[bool]
    last: Public[FleetRunJson | None]
    scheduled_in: Public[float | None]


class FleetNodeJson(TypedDict, total=False):
    """What a node shares about itself. A backend may add fields."""

    node_name: Public[str | None]
    host: Public[str | None]
    self: Public[bool]
    status: Public[str]
    as_of: Public[str | None]
    jobs: Public[dict[str, FleetJobJson] | None]
    truncated: Public[bool]
    node_stats: Public[JsonObject | None]


class FleetJson(TypedDict):
    enabled: Public[bool]
    nodes: Public[list[FleetNodeJson]]
    backend: NotRequired[Public[str]]
    node_name: NotRequired[Public[str]]
    distribution: NotRequired[Public[str]]
    elect_leader: NotRequired[Public[bool]]
    interval: NotRequired[Public[float | None]]


class MemberJson(TypedDict):
    node: Public[str]
    self: Public[bool]
    status: Public[Annotated[str, one_of("up", "silent", "stopped", "unknown")]]
    role: Public[Annotated[str, one_of("leader", "follower", "member")] | None]
    address: Public[str | None]
    version: Public[str | None]
    last_contact: Public[Time | None]
    drained: NotRequired[Public[OnlyTrue]]
    gives_way: NotRequired[Public[OnlyTrue]]
    never_leads: NotRequired[Public[OnlyTrue]]


class MembersJson(TypedDict):
    source: Public[RunsSource]
    note: Public[str | None]
    members: Public[list[MemberJson]]


class LeaderChangeJson(TypedDict):
    at: Public[Time]
    leader: Public[str | None]


class LeadershipJson(TypedDict):
    changes: Public[list[LeaderChangeJson]]


class HandoverItemJson(MissedJson, WordJson):
    """A late start, or skipped occurrences. Only those have a `word`."""

    job: Public[str]
    node: Public[str]
    scheduled_at: Public[Time]
    reason: Public[str]
    count: Public[int]


class HandoverJson(LimitedJson):
    occurrences: Public[list[HandoverItemJson]]
