"""Reads the statuses of the other nodes, and publishes this node's. See ``rules/node_status.py``."""

import heapq
import logging
import math
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from functools import cached_property

import anyio
from attrs import define
from msgspec import to_builtins
from msgspec.structs import replace

from cronstable.config.loaded import LoadedConfig
from cronstable.election.manager import ClusterManager
from cronstable.model.clock import Clock, Seconds, time_until_next_tick
from cronstable.model.job import Json
from cronstable.model.runs import PendingRetry
from cronstable.plugin.contract.cluster_runs import PeerExchange
from cronstable.plugin.contract.system import Ids
from cronstable.system.wakeup import EventWakeup
from cronstable_daemon.engine.claims.client import ClaimLogClient
from cronstable_daemon.engine.gate.pauses import PauseTracker
from cronstable_daemon.engine.gate.rules.pause_set import PauseSet
from cronstable_daemon.engine.state.client import StateClient
from cronstable_daemon.features.cluster_view.rules import node_status as statuses
from cronstable_daemon.features.cluster_view.rules.node_status import (
    ANNOUNCE_FOR,
    DIFFERENT_JOBS,
    MAX_LISTED,
    POLL_INTERVAL,
    QUICK_FOR,
    QUICK_INTERVAL,
    VALID_FOR,
    Duties,
    HostZone,
    NodeStatus,
    Notice,
    ReceivedStatus,
    SharedAlert,
    Silences,
    compute_pause_digest,
)
from cronstable_daemon.features.cluster_view.statuses.differences import DifferenceFinder
from cronstable_daemon.features.cluster_view.statuses.transports import (
    EntryTransport,
    PeerTransport,
    StatusMessage,
    StoreTransport,
    Transport,
)
from cronstable_daemon.features.cluster_view.statuses.zones import ZoneComparison
from cronstable_daemon.model.decoding import decode_as
from cronstable_daemon.system.background_tasks import FINISH_TIMEOUT


@define(kw_only=True, eq=False, repr=False, slots=False)
class StatusExchange:
    """The task that reads the other nodes' ``NodeStatus``, and publishes this node's.

    It publishes after a change, during a request, or while nodes disagree. Otherwise it only reads.
    """

    _loaded: LoadedConfig
    _cluster: ClusterManager
    _claims: ClaimLogClient
    _state: StateClient
    _exchange: Callable[[], PeerExchange | None]
    _pauses: PauseTracker
    _mutes: PauseTracker
    _differences: DifferenceFinder
    _clock: Clock
    _ids: Ids
    _log: logging.Logger

    def __attrs_post_init__(self) -> None:
        self.peers = PeerTransport(self._exchange, self._receive, self._clock)
        self._store = StoreTransport(self._state, self._receive, self._clock)
        self._zones = ZoneComparison(self._loaded)
        self._zone: HostZone | None = None
        self._woken = EventWakeup()
        self._outlasts_stop = anyio.Event()
        self._received: dict[str, ReceivedStatus] = {}
        self._asks: dict[str, None] = {}
        self._retries: dict[str, PendingRetry] = {}
        self._alerts: tuple[SharedAlert, ...] = ()
        self._breaches: dict[str, dict[str, float]] = {}
        self._faults: dict[str, str] = {}
        self._duties: Duties | None = None
        self._notices: dict[str, Notice | None] = {}
        self._symptoms: dict[str, str] = {}
        self._causes: dict[str, str] = {}
        self._silences: Silences | None = None
        self._known_peers: frozenset[str] = frozenset()
        self._pause_set = PauseSet()
        self._digest = ""
        self._mute_set = PauseSet()
        self._mute_digest = ""
        self._announce_mutes_until = -math.inf
        self._job_set = ""
        self._published: NodeStatus | None = None
        self._count = 0
        self._next_read = anyio.Event()
        self._read_at = self._published_at = self._announce_until = self._announce_pauses_until = (
            self._quick_until
        ) = -math.inf
        self.calls: dict[str, Json] = {}
        self.answers: dict[str, Json] = {}
        """``LeaderCalls`` fills these two fields of this node's status."""
        self.readers: list[Callable[[], None]] = []
        """The functions to call after each read."""
        self._claims.add_status_reader(self._receive)

    @cached_property
    def _token(self) -> str:
        return self._ids.token(6)

    def find_transport(self) -> Transport | None:
        """Return the transport to the other nodes, or None if there is none."""
        if not self._cluster.configured:
            return None
        if self._claims.entry is not None:
            return EntryTransport(self._claims.entry)
        if self._cluster.claims is not None:
            return None  # The claims driver is about to open the log.
        if self.peers.find() is not None:
            return self.peers
        return self._store if self._state.shared else None

    @property
    def is_reading(self) -> bool:
        """True if a recent read has succeeded, so that a node without a status has none to publish."""
        return self._boot() < self._read_at + VALID_FOR

    def list_statuses(self) -> list[NodeStatus]:
        """Return the recent statuses of the other processes."""
        return [each.status for each in self.list_received()]

    def list_received(self) -> list[ReceivedStatus]:
        """Return the recent statuses of the other processes, each with the time at which it last changed."""
        boot = self._boot()
        return [each for each in self._received.values() if boot < each.changed_at + VALID_FOR]

    @contextmanager
    def ask(self, key: str) -> Iterator[None]:
        """Inside the block, ask the other nodes to acknowledge ``key``, and read their statuses more often."""
        self._asks[key] = None
        self.wake()
        try:
            yield
        finally:
            del self._asks[key]
            self.wake()

    async def wait_until(self, is_done: Callable[[], bool], timeout: Seconds, interval: Seconds) -> bool:
        """Poll ``is_done`` until it holds, the time is over or the daemon stops. Return its last result."""
        with anyio.move_on_after(timeout):
            while not (is_done() or self._loaded.stopping):
                await self._clock.sleep(interval)
        return is_done()

    async def refresh(self) -> None:
        """On a follower, read the statuses now, and wait briefly for that."""
        began = self._boot()
        if self.find_transport() is not None and not self._claims.had_lease_last_round:
            self._quick_until = max(self._quick_until, began + 2 * QUICK_INTERVAL)
            self.wake()
            if self._read_at < began and not self._loaded.stopping:
                with anyio.move_on_after(3 * QUICK_INTERVAL):
                    await self._next_read.wait()

    def share_retries(self, pending: Mapping[str, PendingRetry]) -> None:
        """Put the earliest of these retries into this node's status."""
        earliest = dict(heapq.nsmallest(MAX_LISTED, pending.items(), key=lambda pair: pair[1].at))
        if earliest != self._retries:
            self._retries = earliest
            self.wake()

    def share_alerts(self, alerts: tuple[SharedAlert, ...]) -> None:
        """Put these alerts into this node's status."""
        if alerts != self._alerts:
            self._alerts = alerts
            self.wake()

    def share_breaches(self, breaches: dict[str, dict[str, float]]) -> None:
        """Put these ``sla`` breaches into this node's status."""
        if breaches != self._breaches:
            self._breaches = breaches
            self.wake()

    def share_faults(self, faults: dict[str, str]) -> None:
        """Put these faults into this node's status."""
        if faults != self._faults:
            self._faults = faults
            self.wake()

    def share_duties(self, duties: Duties | None) -> None:
        """Put these duties into this node's status."""
        if duties != self._duties:
            self._duties = duties
            self.wake()

    def share_notice(self, topic: str, notice: Notice | None, symptom: str, cause: str = "") -> None:
        """Put a notice and a symptom into this node's status. It is published while any node has a problem."""
        before = self._notices.get(topic), self._symptoms.get(topic, ""), self._causes.get(topic, "")
        if (notice, symptom, cause) != before:
            self._notices[topic], self._symptoms[topic], self._causes[topic] = notice, symptom, cause
            self.wake()

    def share_silences(self, silences: Silences | None) -> None:
        """Put these silent nodes into this node's status."""
        if silences != self._silences:
            self._silences, self._announce_until = silences, self._boot() + ANNOUNCE_FOR
            self.wake()

    def wake(self) -> None:
        """Check now whether this node's status must be published."""
        self._woken.set()

    async def answer(self, message: StatusMessage) -> StatusMessage:
        """Answer a peer's status with this node's."""
        self.peers.receive(message)
        return StatusMessage(self._encode(self._compose()))

    # -- the loop -----------------------------------------------------------------------------------------------------

    async def run(self) -> None:
        """Read and write statuses until cancelled."""
        while True:
            self._woken.clear()
            transport = self.find_transport()
            try:
                await self._read_and_write(transport)
            except Exception:  # noqa: BLE001 - a plugin's view or exchange must not stop the daemon
                self._log.exception("cluster: internal error in the status exchange")
                await self._clock.sleep(POLL_INTERVAL)
            await self._woken.wait(self._compute_delay(transport))

    def stop(self) -> None:
        """Keep this node's status published during the stop if it has calls. They describe runs that go on."""
        if self.calls and self._claims.entry is not None:
            self._claims.entry.keep_status()
            self._outlasts_stop.set()

    async def run_during_stop(self) -> None:
        """Take the place of ``run`` if ``stop`` has kept the status."""
        await self._outlasts_stop.wait()
        await self.run()

    async def finish(self) -> None:
        """Remove a status that was kept during the stop."""
        if self._outlasts_stop.is_set() and self._claims.entry is not None:
            with anyio.move_on_after(FINISH_TIMEOUT):
                await self._claims.entry.release_status()

    async def _read_and_write(self, transport: Transport | None) -> None:
        if isinstance(transport, EntryTransport) and not (self._cluster.is_quorate or self._loaded.stopping):
            transport = None  # Add no load to a store that already fails the election's calls.
        if transport is not None and self._is_read_due():
            await transport.read()
        await self._differences.update(self.list_received())
        if transport is None:
            return
        status = self._compose()
        wanted = status if self._should_publish(status) else None
        interval = transport.refresh_interval
        if any(key in self.calls for key in self._asks):
            # The leader acts only after it has seen the status change, so that must happen while it reads quickly.
            interval = min(interval, QUICK_FOR / 2)
        is_due = wanted is not None and self._boot() >= self._published_at + interval - QUICK_INTERVAL
        if wanted != self._published or is_due:
            self._published, self._published_at = wanted, self._boot()
            await transport.write(None if wanted is None else self._encode(wanted))

    def _is_read_due(self) -> bool:
        boot = self._boot()
        if self._is_quick:
            return boot >= self._read_at + QUICK_INTERVAL / 2
        # A leader's claims driver reads the entries, which makes a second read unnecessary.
        return not self._claims.had_lease_last_round and boot >= self._read_at + POLL_INTERVAL / 2

    @property
    def _is_quick(self) -> bool:
        """True while some node waits for an answer, so that statuses are read more often."""
        return bool(self._asks) or self._boot() < self._quick_until

    def _compute_delay(self, transport: Transport | None) -> Seconds:
        if not self._cluster.configured:
            return math.inf
        if self._is_quick:
            return QUICK_INTERVAL
        delay = time_until_next_tick(POLL_INTERVAL, self._clock.now())
        if transport is None or self._published is None:
            return delay
        return min(delay, max(QUICK_INTERVAL, self._published_at + transport.refresh_interval - self._boot()))

    # -- receiving and publishing -------------------------------------------------------------------------------------

    def _receive(self, found: Sequence[Json]) -> None:
        """Take in the statuses that were just read, and act on each that has changed."""
        boot = self._boot()
        before = self._received
        if boot > self._read_at + ANNOUNCE_FOR:
            # This node may have missed a change. It publishes its status, so that nodes that disagree answer.
            self._announce_until = boot + ANNOUNCE_FOR
            self.wake()
        self._read_at = boot
        self._next_read.set()
        self._next_read = anyio.Event()
        parsed = (decode_as(NodeStatus, each, lenient=("book", "sketch", "missing")) for each in found)
        others = (status for status in filter(None, parsed) if status.token != self._token)
        self._received = statuses.record(before, others, boot)
        for token, received in self._received.items():
            old, status = before.get(token), received.status
            if received is old:
                continue
            if status.pause_set is not None and status.pause_set != self._pauses.pause_set:
                self._pauses.merge(status.pause_set)
                self._claims.wake()
            if status.mute_set is not None and status.mute_set != self._mutes.pause_set:
                self._mutes.merge(status.mute_set)
            has_new_request = not set(status.asks).issubset(() if old is None else old.status.asks)
            if has_new_request and self._may_answer(status):
                self._quick_until = boot + QUICK_FOR
            self.wake()
        for read in self.readers:
            read()

    def _may_answer(self, status: NodeStatus) -> bool:
        """Return True if the requests in ``status`` may be for this node. With a claim log, only the leader answers."""
        if self._claims.open_log is not None:
            return True
        return self._claims.entry is None and bool(status.calls)

    def _compose(self) -> NodeStatus:
        """Return this node's status. A change of the pauses or the jobs, or a new peer, begins an announcement."""
        boot = self._boot()
        others = self.list_statuses()
        pause_set = self._pauses.pause_set
        if pause_set is not self._pause_set:
            self._pause_set, self._digest = pause_set, compute_pause_digest(pause_set)
            self._announce_pauses_until = boot + ANNOUNCE_FOR
        peers = frozenset(self.peers.list_peers())
        job_set = self._loaded.config.job_set_id
        zone = self._zones.own
        if job_set != self._job_set or zone != self._zone or not peers <= self._known_peers:
            self._announce_until = boot + ANNOUNCE_FOR
        self._job_set, self._zone, self._known_peers = job_set, zone, peers
        asked = dict.fromkeys(key for other in others for key in other.asks)
        log = self._claims.open_log
        confirmed = []
        if log is not None and asked:
            confirmed = [each.id for each in pause_set.changes if each.id in asked and log.is_pause_confirmed(each)]
        # Followers that have only learnt of a change leave its announcement to the leader.
        announces = boot < self._announce_pauses_until and (log is not None or self._claims.entry is None)
        sends_pauses = announces or self._asks or any(other.pauses != self._digest for other in others)
        mute_set = self._offer_mutes(others, boot)
        sketch, missing = self._differences.get_details()
        notices = {topic: each for topic, each in self._notices.items() if each}
        jobs_notice = notices.pop(DIFFERENT_JOBS, None)
        symptoms = {topic: each for topic, each in self._symptoms.items() if each}
        return NodeStatus(
            self._loaded.node,
            self._token,
            job_set,
            self._digest,
            is_candidate=self._cluster.is_candidate,
            asks=tuple(self._asks),
            heard=tuple(asked)[:MAX_LISTED],
            confirmed=tuple(confirmed),
            pause_set=pause_set if sends_pauses else None,
            mutes=self._mute_digest,
            mute_set=mute_set,
            sketch=sketch,
            missing=missing,
            duties=self._duties,
            calls=dict(self.calls),
            answers=dict(self.answers),
            retries=self._retries,
            alerts=self._alerts,
            breaches=self._breaches,
            faults=self._faults,
            silences=self._silences,
            notice=jobs_notice,
            notices=notices,
            symptoms=symptoms,
            causes={topic: each for topic, each in self._causes.items() if each},
            zone=zone,
        )

    def _offer_mutes(self, others: Sequence[NodeStatus], boot: float) -> PauseSet | None:
        """Return the mutes if they have just changed, or if another node has different ones."""
        if self._mutes.pause_set != self._mute_set:
            self._mute_set = self._mutes.pause_set
            self._mute_digest = compute_pause_digest(self._mute_set)
            self._announce_mutes_until = boot + ANNOUNCE_FOR
        is_disputed = any(other.mutes != self._mute_digest for other in others)
        return self._mute_set if is_disputed or boot < self._announce_mutes_until else None

    def describe_zones(self) -> str | None:
        """Return the warning about nodes with another time zone, or None."""
        if self._zones.own is None:
            return None
        return self._zones.describe(self.list_statuses())

    def _should_publish(self, status: NodeStatus) -> bool:
        """Return True if the status has something that another node needs."""
        # Only an entry can be withdrawn. Elsewhere, a status without the calls has to replace the last one.
        had_calls = self._claims.entry is None and self._published is not None and bool(self._published.calls)
        has_set = status.pause_set is not None or status.mute_set is not None
        has_details = has_set or status.sketch is not None or bool(status.calls) or had_calls
        announces = self._boot() < max(self._announce_until, self._announce_pauses_until)
        others = self.list_statuses()
        has_problem = any(each.has_problem for each in (status, *others))
        has_items = any((status.heard, status.retries, status.alerts, status.breaches, status.faults))
        has_other_zone = bool(self._zones.find_different(others))
        return has_details or announces or has_problem or has_items or has_other_zone

    def _encode(self, status: NodeStatus) -> Json:
        self._count += 1
        age = round(self._boot() - self._differences.loaded_at, 1)
        encoded: Json = to_builtins(replace(status, count=self._count, age=age))
        return encoded

    def _boot(self) -> float:
        return self._clock.now().boot
