"""What plugin authors import, and all of it: hooks, descriptors, protocols, values, events, errors.

Anything not in ``__all__`` here is private to the host. The version of this surface is ``API_VERSION``.

A name is fetched from its module when it is first asked for: a plugin's hooks need a descriptor or two, and every
command line that reads a configuration pays for what they pull in.
"""

from __future__ import annotations

from importlib import import_module
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from cronstable.cron.describe import describe
    from cronstable.cron.expression import Schedule, ScheduleError
    from cronstable.model.clock import Clock, EpochSeconds, Instant, Seconds
    from cronstable.model.cluster_view import ClusterView, LeaseView, PeerStatus, PeerView
    from cronstable.model.daily_counts import Day
    from cronstable.model.decision import Decision, DecisionRecord, Reason, Verdict
    from cronstable.model.definition import Definition, definitions, seal, sealing_key
    from cronstable.model.events import (
        Decided,
        Event,
        LeaderChanged,
        QuorumChanged,
        Reloaded,
        RunFinished,
        RunStarted,
    )
    from cronstable.model.finding import KeyPath, Problem, Severity
    from cronstable.model.hooks import JobEvent, Lateness
    from cronstable.model.job import ClusterPolicy, ConcurrencyPolicy, FailsWhen, Job, JobOptions, Json
    from cronstable.model.last_run import LastRun
    from cronstable.model.lease import (
        Appended,
        Fenced,
        Full,
        Grant,
        Held,
        HeldTerm,
        Holder,
        LeaseRecord,
        Observation,
        Seen,
        Span,
        StoreUnavailable,
        Taken,
        Unknown,
        Unreadable,
        Vacant,
        Won,
        may_be_record,
    )
    from cronstable.model.metrics import Histogram, JobTally, NotifierTally, Tally
    from cronstable.model.quorum import elect_leader, hrw_owner, quorum_size
    from cronstable.model.reasons import because
    from cronstable.model.runs import (
        Line,
        LiveRun,
        Outcome,
        PendingRetry,
        Resources,
        ResourceSample,
        RunKey,
        RunRecord,
        Trigger,
    )
    from cronstable.plugin.contract.commands import (
        Actor,
        CancelRun,
        Command,
        CommandOutcome,
        Done,
        NoSuchJob,
        Pause,
        Refused,
        Resume,
        Shutdown,
        StartRun,
    )
    from cronstable.plugin.contract.election import (
        Adjustable,
        Election,
        ElectionContext,
        Hasty,
        Observable,
        RebootLedger,
        Refreshable,
        Rehearsable,
    )
    from cronstable.plugin.contract.host import (
        AskDecisions,
        FleetReport,
        Host,
        HostSnapshot,
        NodeDecisions,
        OpCount,
        ReloadHealth,
        Service,
        SlotView,
        StateStatus,
    )
    from cronstable.plugin.contract.lease_store import Claimant, ClaimLog, Claims, LeaseStore, RebootMarks
    from cronstable.plugin.contract.notifier import Bounded, LeaderChange, Message, Notifier, QuorumLoss, Report
    from cronstable.plugin.contract.state_store import (
        Damage,
        Document,
        Inspectable,
        LockCount,
        Locking,
        RecordsUnreadable,
        StateStore,
        StoredRecord,
        StoreInfo,
        Topology,
    )
    from cronstable.plugin.contract.system import (
        FileSystem,
        Http,
        HttpResponse,
        HttpStream,
        HttpStreams,
        Ids,
        ProcessEnd,
        Processes,
        Rng,
        Started,
        Threads,
    )
    from cronstable.plugin.descriptors import (
        API_VERSION,
        Capability,
        CliCommand,
        ConfigFragment,
        Descriptor,
        ElectionBackend,
        JsonSchema,
        NotifierBackend,
        Section,
        ServiceProvider,
        StateStoreBackend,
    )
    from cronstable.plugin.errors import InvalidSettings, NotDelivered, PluginError
    from cronstable.plugin.hookspecs import hookimpl
    from cronstable.plugin.secret import SecretSource
    from cronstable.plugin.variables import template_variables

__all__ = [
    "API_VERSION",
    "Actor",
    "Adjustable",
    "Appended",
    "AskDecisions",
    "Bounded",
    "CancelRun",
    "Capability",
    "ClaimLog",
    "Claimant",
    "Claims",
    "CliCommand",
    "Clock",
    "ClusterPolicy",
    "ClusterView",
    "Command",
    "CommandOutcome",
    "ConcurrencyPolicy",
    "ConfigFragment",
    "Damage",
    "Day",
    "Decided",
    "Decision",
    "DecisionRecord",
    "Definition",
    "Descriptor",
    "Document",
    "Done",
    "Election",
    "ElectionBackend",
    "ElectionContext",
    "EpochSeconds",
    "Event",
    "FailsWhen",
    "Fenced",
    "FileSystem",
    "FleetReport",
    "Full",
    "Grant",
    "Hasty",
    "Held",
    "HeldTerm",
    "Histogram",
    "Holder",
    "Host",
    "HostSnapshot",
    "Http",
    "HttpResponse",
    "HttpStream",
    "HttpStreams",
    "Ids",
    "Inspectable",
    "Instant",
    "InvalidSettings",
    "Job",
    "JobEvent",
    "JobOptions",
    "JobTally",
    "Json",
    "JsonSchema",
    "KeyPath",
    "LastRun",
    "Lateness",
    "LeaderChange",
    "LeaderChanged",
    "LeaseRecord",
    "LeaseStore",
    "LeaseView",
    "Line",
    "LiveRun",
    "LockCount",
    "Locking",
    "Message",
    "NoSuchJob",
    "NodeDecisions",
    "NotDelivered",
    "Notifier",
    "NotifierBackend",
    "NotifierTally",
    "Observable",
    "Observation",
    "OpCount",
    "Outcome",
    "Pause",
    "PeerStatus",
    "PeerView",
    "PendingRetry",
    "PluginError",
    "Problem",
    "ProcessEnd",
    "Processes",
    "QuorumChanged",
    "QuorumLoss",
    "Reason",
    "RebootLedger",
    "RebootMarks",
    "RecordsUnreadable",
    "Refreshable",
    "Refused",
    "Rehearsable",
    "ReloadHealth",
    "Reloaded",
    "Report",
    "ResourceSample",
    "Resources",
    "Resume",
    "Rng",
    "RunFinished",
    "RunKey",
    "RunRecord",
    "RunStarted",
    "Schedule",
    "ScheduleError",
    "Seconds",
    "SecretSource",
    "Section",
    "Seen",
    "Service",
    "ServiceProvider",
    "Severity",
    "Shutdown",
    "SlotView",
    "Span",
    "StartRun",
    "Started",
    "StateStatus",
    "StateStore",
    "StateStoreBackend",
    "StoreInfo",
    "StoreUnavailable",
    "StoredRecord",
    "Taken",
    "Tally",
    "Threads",
    "Topology",
    "Trigger",
    "Unknown",
    "Unreadable",
    "Vacant",
    "Verdict",
    "Won",
    "because",
    "definitions",
    "describe",
    "elect_leader",
    "hookimpl",
    "hrw_owner",
    "may_be_record",
    "quorum_size",
    "seal",
    "sealing_key",
    "template_variables",
]

_HOMES = {
    "cronstable.model.clock": "Clock EpochSeconds Instant Seconds",
    "cronstable.model.daily_counts": "Day",
    "cronstable.model.decision": "Decision DecisionRecord Reason Verdict",
    "cronstable.model.definition": "Definition definitions seal sealing_key",
    "cronstable.model.events": "Decided Event LeaderChanged QuorumChanged Reloaded RunFinished RunStarted",
    "cronstable.model.finding": "KeyPath Problem Severity",
    "cronstable.model.hooks": "JobEvent Lateness",
    "cronstable.model.job": "ClusterPolicy ConcurrencyPolicy FailsWhen Job JobOptions Json",
    "cronstable.model.last_run": "LastRun",
    "cronstable.model.quorum": "elect_leader hrw_owner quorum_size",
    "cronstable.model.reasons": "because",
    "cronstable.model.runs": "Line LiveRun Outcome PendingRetry ResourceSample Resources RunKey RunRecord Trigger",
    "cronstable.cron.expression": "Schedule ScheduleError",
    "cronstable.model.lease": (
        "Appended Fenced Full Grant Held HeldTerm Holder LeaseRecord Observation Seen Span StoreUnavailable Taken "
        "Unknown Unreadable Vacant Won may_be_record"
    ),
    "cronstable.model.metrics": "Histogram JobTally NotifierTally Tally",
    "cronstable.model.cluster_view": "ClusterView LeaseView PeerStatus PeerView",
    "cronstable.cron.describe": "describe",
    "cronstable.plugin.descriptors": (
        "API_VERSION Capability CliCommand ConfigFragment Descriptor ElectionBackend JsonSchema "
        "NotifierBackend Section ServiceProvider StateStoreBackend"
    ),
    "cronstable.plugin.errors": "InvalidSettings NotDelivered PluginError",
    "cronstable.plugin.hookspecs": "hookimpl",
    "cronstable.plugin.contract.system": (
        "FileSystem Http HttpResponse HttpStream HttpStreams Ids ProcessEnd Processes Rng Started Threads"
    ),
    "cronstable.plugin.contract.commands": (
        "Actor CancelRun Command CommandOutcome Done NoSuchJob Pause Refused Resume Shutdown StartRun"
    ),
    "cronstable.plugin.contract.host": (
        "AskDecisions FleetReport Host HostSnapshot NodeDecisions OpCount ReloadHealth Service SlotView StateStatus"
    ),
    "cronstable.plugin.contract.election": (
        "Adjustable Election ElectionContext Hasty Observable RebootLedger Refreshable Rehearsable"
    ),
    "cronstable.plugin.contract.lease_store": ("ClaimLog Claimant Claims LeaseStore RebootMarks"),
    "cronstable.plugin.contract.notifier": ("Bounded LeaderChange Message Notifier QuorumLoss Report"),
    "cronstable.plugin.secret": "SecretSource",
    "cronstable.plugin.contract.state_store": (
        "Damage Document Inspectable LockCount Locking RecordsUnreadable StateStore StoredRecord StoreInfo Topology"
    ),
    "cronstable.plugin.variables": "template_variables",
}
"""Module to the public names that live there: the imports above, for when the program runs."""

_HOME = {name: module for module, names in _HOMES.items() for name in names.split()}


def __getattr__(name: str) -> object:
    """Fetch a public name from its module and keep it (PEP 562)."""
    if name not in _HOME:
        raise AttributeError(f"module 'cronstable.api' has no attribute {name!r}")
    value = globals()[name] = getattr(import_module(_HOME[name]), name)
    return value


def __dir__() -> list[str]:
    return list(__all__)
