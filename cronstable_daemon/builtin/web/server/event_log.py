"""Keeps this node's recent events with sequence numbers, so that clients of GET /events can resume."""

from collections import deque
from collections.abc import AsyncIterator, Mapping
from dataclasses import replace
from itertools import islice
from typing import Final

import anyio
from msgspec import Struct

from cronstable.api import (
    Decided,
    Event,
    Host,
    LeaderChanged,
    PeerStatus,
    QuorumChanged,
    Reloaded,
    RunFinished,
    RunStarted,
    Seconds,
    Verdict,
)
from cronstable_daemon.builtin.web.documents.cluster import SPREAD
from cronstable_daemon.builtin.web.documents.events import describe_event
from cronstable_daemon.builtin.web.limits.details import hide_details
from cronstable_daemon.builtin.web.limits.job_limit import JobLimit, hide_error
from cronstable_daemon.builtin.web.server.streams import encode_event
from cronstable_daemon.http_api.common import Answer
from cronstable_daemon.http_api.events import (
    ClusterEventJson,
    DecidedEventJson,
    FinishedEventJson,
    HelloJson,
    LeadershipEventJson,
    QuorumEventJson,
    ReloadedEventJson,
    RemoteEventJson,
    ResetJson,
    StartedEventJson,
)

MAX_EVENTS: Final = 2_000
"""Number of events kept for clients that reconnect or fall behind."""
EVENTS_PER_CHUNK: Final = 100
"""Maximum number of events in one write, which bounds the memory used per client."""
KINDS: Final[Mapping[str, type]] = {
    "started": StartedEventJson,
    "finished": FinishedEventJson,
    "skipped": DecidedEventJson,
    "decided": DecidedEventJson,
    "leadership": LeadershipEventJson,
    "quorum": QuorumEventJson,
    "cluster": ClusterEventJson,
    "reloaded": ReloadedEventJson,
    "remote": RemoteEventJson,
}
"""The events that a client can choose, each with the type of its data."""
CLUSTER_POLL_INTERVAL: Final[Seconds] = 0.1
"""Seconds between checks of the cluster view while a client is connected."""
REMOTE_POLL_INTERVAL: Final[Seconds] = 0.5
"""Seconds between checks for other nodes' runs while a client is connected."""


class RemoteChange(Struct, frozen=True):
    """A run of ``job`` has started or ended on another node."""

    job: str
    node: str


class ClusterState(Struct, frozen=True):
    """The parts of the cluster view whose change causes a ``cluster`` event."""

    leader: str | None = None
    is_leader: bool = False
    quorate: bool = False
    conflict: bool = False
    peers: tuple[tuple[str, PeerStatus], ...] = ()


class _NumberedEvent(Struct, eq=False):
    """An event with its sequence number. Each encoding is filled in when the first client needs it."""

    number: int
    kind: str
    event: Event | ClusterState | RemoteChange
    encoded: bytes = b""
    for_strangers: bytes = b""


class EventLog:
    """A ring buffer of events, filled even without clients. ``last`` is the newest sequence number."""

    def __init__(self, host: Host) -> None:
        self._host = host
        self._entries: deque[_NumberedEvent] = deque(maxlen=MAX_EVENTS)
        self.last = 0
        self._added: anyio.Event | None = None  # created by the first reader that waits
        self._client_waiting = anyio.Event()
        self._first_version: int | None = None  # of the cluster's runs, when the first client came
        # Numbers restart with the service. A random prefix distinguishes ids from before a restart.
        self._id_prefix = host.ids.token(4)

    async def run(self) -> None:
        """Record the host's events until cancelled."""
        async for event in self._host.events():
            self._add(_name_event(event), _strip_output(event))

    async def watch_cluster(self) -> None:
        """Record a ``cluster`` event when the cluster view changes. Polls only while a client is waiting."""
        previous = self._read_cluster_state()
        while True:
            await self._wait_for_client()
            await self._host.clock.sleep(CLUSTER_POLL_INTERVAL)
            state = self._read_cluster_state()
            if state != previous:
                self._add("cluster", state)
                previous = state

    async def watch_other_nodes(self) -> None:
        """Record a ``remote`` event when another node's run changes a job. Polls only while a client is waiting."""
        await self._wait_for_client()
        self._note_first_client()
        runs = self._host.snapshot().cluster_runs
        seen = self._first_version or 0
        while runs is not None:
            await runs.refresh()
            changed = runs.list_changed(seen)
            seen = runs.version
            own = self._host.snapshot().node_name
            for job, node in changed:
                if node != own:
                    self._add("remote", RemoteChange(job, node))
            await self._host.clock.sleep(REMOTE_POLL_INTERVAL)
            await self._wait_for_client()

    def _note_first_client(self) -> None:
        """Remember which runs predate the first client, which may start a run as soon as it is greeted."""
        if self._first_version is None and (runs := self._host.snapshot().cluster_runs) is not None:
            self._first_version = runs.version

    async def _wait_for_client(self) -> None:
        if self._added is None or not self._added.statistics().tasks_waiting:
            if self._client_waiting.is_set():
                self._client_waiting = anyio.Event()
            await self._client_waiting.wait()

    def _read_cluster_state(self) -> ClusterState:
        try:
            view = self._host.snapshot().cluster
        except Exception:  # other endpoints report the error; streams stay open
            self._host.log.debug("web: the cluster view could not be read", exc_info=True)
            return ClusterState()
        if view is None:
            return ClusterState()
        single_leader = view.distribution != SPREAD
        peers = tuple((peer.host, peer.status) for peer in view.peers)
        return ClusterState(
            leader=view.leader if single_leader else None,
            is_leader=view.is_leader and single_leader,
            quorate=view.quorate,
            conflict=view.conflict,
            peers=peers,
        )

    def _add(self, kind: str, event: Event | ClusterState | RemoteChange) -> None:
        self.last += 1
        self._entries.append(_NumberedEvent(self.last, kind, event))
        if self._added is not None:
            self._added.set()
        self._added = None

    def open_reader(
        self, last_id: str, kinds: frozenset[str], limit: JobLimit | None = None, *, details: bool = True
    ) -> EventReader:
        """Return a reader of the events after ``last_id`` (default: from now on) of ``kinds`` (default: all)."""
        self._note_first_client()
        if not last_id:
            return EventReader(self, self.last, kinds, limit, reset_reason="", details=details)
        prefix, _, number = last_id.partition(":")
        known = prefix == self._id_prefix and number.isascii() and number.isdigit() and len(number) < 16
        if not known or int(number) > self.last:
            return EventReader(
                self, self.last, kinds, limit, reset_reason="the node or its service restarted", details=details
            )
        return EventReader(self, int(number), kinds, limit, reset_reason="", details=details)

    def format_id(self, number: int) -> str:
        """Return the id that clients see for the event with this sequence number."""
        return f"{self._id_prefix}:{number}"

    def read_after(self, number: int) -> tuple[list[_NumberedEvent], bool]:
        """Return the next chunk of events after ``number``, and whether earlier ones were overwritten."""
        unread = self.last - number
        start = max(0, len(self._entries) - unread)
        has_lost_some = unread > len(self._entries)
        return list(islice(self._entries, start, start + EVENTS_PER_CHUNK)), has_lost_some

    async def wait_after(self, number: int) -> None:
        """Wait until an event with a sequence number above ``number`` exists."""
        while self.last <= number:
            self._client_waiting.set()
            self._added = self._added or anyio.Event()
            await self._added.wait()

    async def follow(self, number: int) -> AsyncIterator[Event]:
        """Yield the host's events after ``number`` as they arrive. Overwritten events are skipped."""
        while True:
            await self.wait_after(number)
            entries, _ = self.read_after(number)
            for entry in entries:
                number = entry.number
                if not isinstance(entry.event, ClusterState | RemoteChange):
                    yield entry.event

    def encode(self, entry: _NumberedEvent) -> bytes:
        """Return the entry encoded as a server-sent event."""
        if not entry.encoded:
            entry.encoded = encode_event(entry.kind, _describe(entry.event), self.format_id(entry.number))
        return entry.encoded

    def encode_for_stranger(self, entry: _NumberedEvent) -> bytes:
        """Act like ``encode``, with only the fields that a caller without ``view`` may see."""
        if not entry.for_strangers:
            data = hide_details(_describe(entry.event), KINDS[entry.kind])
            entry.for_strangers = encode_event(entry.kind, data, self.format_id(entry.number))
        return entry.for_strangers


def _describe(event: Event | ClusterState | RemoteChange) -> Answer:
    match event:
        case ClusterState():
            return _describe_cluster_state(event)
        case RemoteChange(job, node):
            return RemoteEventJson(job=job, node=node)
        case _:
            return describe_event(event)


class LimitedEvents(Struct, frozen=True):
    """The events that a token with ``jobs`` gets. All tokens share one log, so that each event is kept once."""

    log: EventLog
    limit: JobLimit

    def open_reader(self, last_id: str, kinds: frozenset[str], *, details: bool = True) -> EventReader:
        """Act like ``EventLog.open_reader``."""
        return self.log.open_reader(last_id, kinds, self.limit, details=details)


type EventSource = EventLog | LimitedEvents


def _limit_event(entry: _NumberedEvent, limit: JobLimit) -> _NumberedEvent | None:
    """Return an event as a token with ``jobs`` gets it, if it does. mypy refuses a kind that is missing here."""
    match event := entry.event:
        case RunStarted(run):
            return entry if run.key.job in limit else None
        case RunFinished(row):
            return entry if row.key.job in limit else None
        case Decided(record):
            return entry if record.job in limit else None
        case RemoteChange(job):
            return entry if job in limit else None
        case Reloaded():
            return _NumberedEvent(entry.number, entry.kind, replace(event, error=hide_error(event.error)))
        case LeaderChanged() | QuorumChanged() | ClusterState():
            return entry


class EventReader:
    """The ``StreamSource`` for one client of GET /events."""

    def __init__(
        self,
        log: EventLog,
        after: int,
        kinds: frozenset[str],
        limit: JobLimit | None,
        reset_reason: str,
        *,
        details: bool,
    ) -> None:
        self._details = details
        self._log = log
        self._limit = limit
        self._after = after
        self._kinds = kinds
        self._reset_reason = reset_reason
        self._is_first_chunk = True

    async def take(self) -> bytes | None:
        """Return the next chunk of events. The first chunk carries an id from which the client can resume."""
        chunk = self._encode_reset(self._reset_reason) if self._reset_reason else b""
        self._reset_reason = ""
        if self._is_first_chunk and not chunk:
            chunk = self._encode_own("hello", HelloJson(last=self._after), HelloJson)
        self._is_first_chunk = False
        while not chunk:
            await self._log.wait_after(self._after)
            entries, lost = self._log.read_after(self._after)
            chunk = self._encode_wanted(entries)
            if lost:
                chunk = self._encode_reset("events were missed") + chunk
            self._after = entries[-1].number
        return chunk

    def _encode_wanted(self, entries: list[_NumberedEvent]) -> bytes:
        """Encode the events that the client has asked for, and that its token may see."""
        encoded = []
        for entry in entries:
            if self._kinds and entry.kind not in self._kinds:
                continue
            shown = entry if self._limit is None else _limit_event(entry, self._limit)
            if shown is not None:
                encoded.append(self._log.encode(shown) if self._details else self._log.encode_for_stranger(shown))
        return b"".join(encoded)

    def _encode_reset(self, reason: str) -> bytes:
        """Return a ``reset`` event, which tells the client to fetch its state again."""
        return self._encode_own("reset", ResetJson(reason=reason), ResetJson)

    def _encode_own(self, name: str, data: Answer, kind: type) -> bytes:
        """Encode an event that only this client gets."""
        shown = data if self._details else hide_details(data, kind)
        return encode_event(name, shown, self._log.format_id(self._after))


def _strip_output(event: Event) -> Event:
    """Return the event without a run's output, which the stream never sends."""
    if isinstance(event, RunFinished):
        return RunFinished(replace(event.record, stdout=None, shown_stdout=None, stderr=None, raw_output=()))
    return event


def _describe_cluster_state(state: ClusterState) -> ClusterEventJson:
    return {
        "leader": state.leader,
        "is_leader": state.is_leader,
        "quorate": state.quorate,
        "conflict": state.conflict,
        "agreed": sum(1 for _, status in state.peers if status is PeerStatus.AGREED),
    }


def _name_event(event: Event) -> str:
    """Return the event's name in the stream. Final skips have their own name, so that clients can filter for them."""
    if isinstance(event, Decided):
        final = event.record.decision.verdict is Verdict.SKIP and not event.record.provisional
        return "skipped" if final else "decided"
    names: dict[type[Event], str] = {
        RunStarted: "started",
        RunFinished: "finished",
        LeaderChanged: "leadership",
        QuorumChanged: "quorum",
        Reloaded: "reloaded",
    }
    return names[type(event)]
