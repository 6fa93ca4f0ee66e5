"""The cluster as one node sees it."""

from typing import Annotated, NotRequired, TypedDict

from cronstable_daemon.http_api.common import JsonObject, LimitedJson, OnlyTrue, RunsSource, Time, one_of
from cronstable_daemon.http_api.runs import MissedJson
from cronstable_daemon.http_api.summary import ClusterSummaryJson, WithConditionsJson


class LeaseJson(TypedDict):
    """The lease, including the backend's own fields, such as path."""

    identity: str
    holder: str | None
    expiry: Time | None
    fence: NotRequired[int]


class PeerJson(TypedDict):
    host: str
    status: Annotated[
        str, one_of("unknown", "agreed", "syncing", "drifted", "unreachable", "untrusted", "self", "conflict")
    ]
    node_name: str | None
    job_set_id: str | None
    last_seen: Time | None
    last_error: str | None
    mismatch_streak: int
    node_stats: NotRequired[JsonObject | None]


class ClaimsJson(TypedDict):
    won: int
    other: int
    catch_ups: int


class ClusterJson(ClusterSummaryJson, WithConditionsJson):
    peers: list[PeerJson]
    error: NotRequired[str]
    backend: NotRequired[str]
    node_name: NotRequired[str]
    job_set_id: NotRequired[str]
    cluster_size: NotRequired[int]
    quorum: NotRequired[int]
    conflict: NotRequired[bool]
    conflict_names: NotRequired[list[str]]
    size_conflict: NotRequired[bool]
    conflicting_sizes: NotRequired[list[int]]
    policy_conflict: NotRequired[bool]
    conflicting_policies: NotRequired[list[str]]
    candidates_truncated: NotRequired[int]
    lease: NotRequired[LeaseJson]
    claims: NotRequired[ClaimsJson]
    node_stats: NotRequired[JsonObject | None]
    fleet: NotRequired[bool]


class FleetJson(TypedDict):
    enabled: bool
    nodes: list[JsonObject]
    backend: NotRequired[str]
    node_name: NotRequired[str]
    distribution: NotRequired[str]
    elect_leader: NotRequired[bool]
    interval: NotRequired[float | None]


class MemberJson(TypedDict):
    node: str
    self: bool
    status: Annotated[str, one_of("up", "silent", "stopped", "unknown")]
    role: Annotated[str, one_of("leader", "follower", "member")] | None
    address: str | None
    version: str | None
    last_contact: Time | None
    drained: NotRequired[OnlyTrue]
    gives_way: NotRequired[OnlyTrue]
    never_leads: NotRequired[OnlyTrue]


class MembersJson(TypedDict):
    source: RunsSource
    note: str | None
    members: list[MemberJson]


class LeaderChangeJson(TypedDict):
    at: Time
    leader: str | None


class LeadershipJson(TypedDict):
    changes: list[LeaderChangeJson]


class HandoverItemJson(MissedJson):
    job: str
    node: str
    scheduled_at: Time
    reason: str
    count: int


class HandoverJson(LimitedJson):
    occurrences: list[HandoverItemJson]
