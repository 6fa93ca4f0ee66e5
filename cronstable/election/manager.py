"""Runs the configured election, replaces it on reload, and publishes changes of leadership and quorum."""

import logging
import math
from collections.abc import Awaitable, Callable, Mapping

import anyio
import anyio.lowlevel
from anyio.abc import TaskGroup
from msgspec import Struct, field
from msgspec.structs import replace

from cronstable.config import ClusterConfig
from cronstable.config.loaded import LoadedConfig
from cronstable.election.quorum_loss import explain_quorum_loss
from cronstable.model.clock import Clock, Seconds
from cronstable.model.cluster_view import ClusterView
from cronstable.model.events import LeaderChanged, QuorumChanged
from cronstable.model.job import Json
from cronstable.model.lease import StoreUnavailable
from cronstable.plugin.bugs import Bug, describe_bug, unwrap_group
from cronstable.plugin.contract.election import (
    Adjustable,
    Election,
    ElectionContext,
    Observable,
    RebootLedger,
    Refreshable,
    SupportsDrain,
    SupportsFastStop,
    SupportsPreflight,
)
from cronstable.plugin.contract.host import Host
from cronstable.plugin.contract.lease_store import Claims, HasClaimLog
from cronstable.plugin.errors import InvalidSettings, PluginError
from cronstable.system.event_bus import EventBus
from cronstable.system.wakeup import EventWakeup

STOP_DEADLINE: Seconds = 15.0
"""How long a stopping election may take to release leadership before it is abandoned."""
START_DEADLINE: Seconds = 60.0
FILE_CHECK_TIMEOUT: Seconds = 30.0
"""How long an election may take to load the files that an edited section names."""
VIEW_CHANGED = "the view changed"
"""The reason of a transition whose cause the view does not show."""
POLL_INTERVAL: Seconds = 0.25
"""How often the view of an election is polled for changes."""

FALLBACK_POLL_INTERVAL: Seconds = 5.0
"""The fallback poll interval for an election that announces all its changes."""

MakeElection = Callable[[ClusterConfig, ElectionContext, Host], Election]


class StartFailed(Exception):
    """The election backend could not be started. The reason is the plugin's exception in ``__cause__``, or the text."""


def _describe(error: BaseException) -> Bug:
    """Describe an election's error. An outage or a wrong setting is no bug, and keeps its plain words."""
    member = unwrap_group(error)
    if isinstance(member, StartFailed | StoreUnavailable | InvalidSettings | PluginError | OSError):
        return Bug(str(member) or type(member).__name__, place=None)
    return describe_bug(error)


class _RunningElection(Struct, eq=False):
    """One election and the task that runs it."""

    config: ClusterConfig
    election: Election
    scope: anyio.CancelScope
    ended: anyio.Event
    with_claims: HasClaimLog | None  # `election`, if it has this protocol; a check per occurrence would be slow
    is_leader: bool = False
    quorate: bool = False
    leaseless: bool = False
    last_view: ClusterView | None = None
    job_sets: tuple[str | None, ...] = ()  # of this node and its peers in `last_view`, if it has peers
    logged_bugs: set[str] = field(default_factory=set)


class _ActiveSection(Struct):
    """Holds the cluster section for a manager without a daemon's ``LoadedConfig``."""

    cluster: ClusterConfig | None = None


class ClusterManager:
    """Holds at most one running election.

    The configuration is recorded before the election starts, so Leader jobs stay blocked if the start fails. Call all
    methods on the daemon's event loop.

    Pass either ``current``, a daemon's configuration, or ``job_set_id``, a function that returns the job-set ID.
    """

    def __init__(
        self,
        *,
        make: MakeElection,
        host: Host,
        bus: EventBus,
        clock: Clock,
        log: logging.Logger,
        current: LoadedConfig | None = None,
        job_set_id: Callable[[], str] | None = None,
    ) -> None:
        if job_set_id is not None:
            self._job_set_id = job_set_id
        elif current is not None:
            self._job_set_id = lambda: current.config.job_set_id
        else:
            raise TypeError("ClusterManager needs the argument current or job_set_id")
        self._make = make
        self._host = host
        self._bus = bus
        self._clock = clock
        self._log = log
        self._loaded = current or _ActiveSection()
        self._tasks: TaskGroup | None = None
        self._running: _RunningElection | None = None
        self._starting: _RunningElection | None = None
        self._leaving: _RunningElection | None = None
        self._error: str | None = None
        self._postponed: str | None = None
        self._memories: dict[str, dict[str, str]] = {}
        self.is_drained = False
        """Whether this node stays out of the election. A reload keeps this setting, and a restart clears it."""
        self._gives_way = False  # this node stays out of the election for now, because it cannot run a job
        self.edited_at = -math.inf
        """The boot time at which this node last saw a job set appear or change, among peers that elect."""
        self._edited = EventWakeup()
        self._has_peers = False
        self.leader_transitions = 0
        self.quorum_transitions = 0

    @property
    def configured(self) -> bool:
        """True if the configuration has a cluster section."""
        return self._loaded.cluster is not None

    @property
    def elects(self) -> bool:
        """True if the configuration enables leader election."""
        return self._loaded.cluster is not None and self._loaded.cluster.elect_leader

    @property
    def error(self) -> str | None:
        """The reason why the configured election is not running, or None."""
        return self._error

    @property
    def postponed(self) -> str | None:
        """The reason why an edited cluster section has not been applied yet, or None."""
        return self._postponed

    @property
    def wanted(self) -> ClusterConfig | None:
        """The active cluster section, even if its election failed to start."""
        return self._loaded.cluster

    def view(self) -> ClusterView | None:
        """Return the current cluster view, or None if no election is running."""
        return self._read_view(self._running) if self._running is not None else None

    def _read_view(self, running: _RunningElection) -> ClusterView:
        view = running.election.view()
        self._has_peers = bool(view.peers) and view.lease is None and running.config.elect_leader
        if self._has_peers and view is not running.last_view:
            job_sets = (view.job_set_id, *(peer.job_set_id for peer in view.peers))
            if job_sets != running.job_sets:
                self.edited_at = self._clock.now().boot
                self._edited.set()
                self._edited.clear()
            running.last_view = view
            running.job_sets = job_sets
        return view

    @property
    def has_peers(self) -> bool:
        """True if the nodes elect among themselves, without a lease. It stays True after that election has stopped."""
        return self._has_peers

    @property
    def has_other_job_set(self) -> bool:
        """True if one of those peers was last seen with another job set than this node's."""
        return self._running is not None and len(set(self._running.job_sets) - {None}) > 1

    async def wait_for_edit(self, after: float) -> float:
        """Wait until ``edited_at`` is later than ``after``, and return it."""
        while self.edited_at <= after:
            await self._edited.wait()
        return self.edited_at

    async def refresh(self) -> None:
        """Ask the election to refresh its view, for at most ``connectTimeout`` seconds. Never raises."""
        running = self._running
        if running is None or not isinstance(running.election, Refreshable):
            return
        try:
            with anyio.move_on_after(running.config.connect_timeout):
                await running.election.refresh()
        except Exception:  # noqa: BLE001 - after a plugin's error the view stays stale
            self._log.exception("cluster: the %s election failed to refresh", running.config.backend.name)

    @property
    def ledger(self) -> RebootLedger | None:
        """The running election's record of @reboot runs, if it keeps one."""
        if self._running is not None and isinstance(self._running.election, RebootLedger):
            return self._running.election
        return None

    @property
    def claims(self) -> Claims | None:
        """The running election's claim log, if it has one."""
        election = None if self._running is None else self._running.with_claims
        return None if election is None else election.claims

    @property
    def catch_up(self) -> Mapping[str, Json]:
        """The active ``cluster.catchUp`` section."""
        section = self._running.config.section.get("catchUp") if self._running is not None else None
        return section if isinstance(section, Mapping) else {}

    @property
    def is_running(self) -> bool:
        """True if the configured election has started."""
        return self._running is not None

    @property
    def is_quorate(self) -> bool:
        """True if the election had a quorum when it was last observed."""
        return self._running is not None and self._running.quorate

    @property
    def can_drain(self) -> bool:
        """True if the running election supports draining this node."""
        return self._running is not None and isinstance(self._running.election, SupportsDrain)

    @property
    def is_candidate(self) -> bool:
        """True if this node is in contact with its election and would accept leadership."""
        return self.elects and self.is_quorate and not (self.is_drained or self._never_leads)

    @property
    def _never_leads(self) -> bool:
        """True if the cluster section in force has ``neverLead``."""
        return self._loaded.cluster is not None and self._loaded.cluster.never_leads

    def set_drained(self, is_drained: bool) -> None:
        """Take this node out of the election, or let it compete again."""
        if is_drained != self.is_drained:
            self._log.info("cluster: this node %s", "is drained" if is_drained else "is a candidate again")
        self.is_drained = is_drained
        self._tell_elections()

    def set_gives_way(self, gives_way: bool) -> None:
        """Act like ``set_drained``, but keep the node a candidate."""
        if gives_way != self._gives_way:
            self._gives_way = gives_way
            self._tell_elections()

    @property
    def _stays_out(self) -> bool:
        return self.is_drained or self._gives_way or self._never_leads

    def _tell_elections(self) -> None:
        for running in (self._starting, self._running):
            if running is not None and isinstance(running.election, SupportsDrain):
                running.election.set_drained(self._stays_out)

    def bind(self, tasks: TaskGroup) -> None:
        """Set the task group that runs elections. Call this once, before the first ``reconcile``."""
        self._tasks = tasks

    async def reconcile(
        self, config: ClusterConfig | None, before_stop: Callable[[], Awaitable[None]] | None = None
    ) -> None:
        """Keep, stop, start or rebuild the election to match ``config``.

        The next call retries a failed start, or an edit whose files did not load. ``before_stop`` is awaited before an
        election stops. A backend's failure is never raised.
        """
        if self._running is not None and config is not None and self.keeps(config):
            self._keep(self._running, config)
            self._postponed = None
            return
        election = self._create(config) if self._running is not None and config is not None else None
        if not await self._check_files(election):
            return
        if self._running is not None:
            if before_stop is not None:
                await before_stop()
            await self.stop("the cluster section changed" if config is not None else "the cluster section was removed")
        self._loaded.cluster = config
        self._error = self._postponed = None
        self._has_peers &= self.elects
        if config is None:
            self.set_drained(False)
            return
        try:
            await self._start(config, election if election is not None else self._create(config))
        except StartFailed as error:
            reason = _describe(error.__cause__ or error)
            self._error = reason.summary
            self._log.error("cluster: the %s backend did not start: %s", config.backend.name, reason)

    def keeps(self, config: ClusterConfig | None) -> bool:
        """Return True if ``reconcile(config)`` would not stop a running election."""
        if self._running is None:
            return True
        return (
            config is not None
            and replace(config, service_sections=self._running.config.service_sections) == self._running.config
        )

    def _keep(self, running: _RunningElection, config: ClusterConfig) -> None:
        """Keep the election running, and pass it any changed service settings of the cluster section."""
        if running.config.service_sections != config.service_sections and isinstance(running.election, Adjustable):
            running.election.adjust(config.service_sections)
        running.config = self._loaded.cluster = config

    async def _check_files(self, election: object) -> bool:
        """Return False if the new election cannot load its files.

        This keeps a half-written certificate from ending the running election.
        """
        if not isinstance(election, SupportsPreflight):
            return True
        try:
            with anyio.fail_after(FILE_CHECK_TIMEOUT):
                await election.rehearse()
        except Exception as error:  # noqa: BLE001 - after any plugin error, keep the running election
            why = f"the edited cluster section is not in force, the old one stays: {_describe(error)}"
            if why != self._postponed:
                self._log.warning("cluster: %s (retrying every minute)", why)
            self._postponed = why
            return False
        return True

    def _create(self, config: ClusterConfig) -> Election | StartFailed:
        context = ElectionContext(
            backend=config.backend.name,
            node_name=config.node_name,
            settings=config.settings,
            cluster=config.section,
            job_set_id=self._job_set_id,
            connect_timeout=config.connect_timeout,
            elect_leader=config.elect_leader,
            distribution=config.distribution,
            beside=config.service_sections,
            memory=self._memories.setdefault(config.backend.name, {}),
        )
        try:
            return self._make(config, context, self._host)
        except Exception as error:  # noqa: BLE001 - a plugin factory's error is reported by _start
            failed = StartFailed()
            failed.__cause__ = error
            return failed

    async def _start(self, config: ClusterConfig, election: Election | StartFailed) -> None:
        assert self._tasks is not None, "call bind() first"
        if isinstance(election, StartFailed):
            raise election
        if config.never_leads and not isinstance(election, SupportsDrain):
            raise StartFailed("it cannot keep a node from leading; remove `cluster.neverLead`")
        with_claims = election if isinstance(election, HasClaimLog) else None
        running = self._starting = _RunningElection(config, election, anyio.CancelScope(), anyio.Event(), with_claims)
        if self._stays_out:
            self.set_drained(self.is_drained and isinstance(election, SupportsDrain))
        with anyio.move_on_after(START_DEADLINE):
            try:
                await self._tasks.start(self._run, running)
            finally:
                self._starting = None
            self._running = running
            self._observe(running, "elected at start")
            self._tasks.start_soon(self._watch, running)
            return
        running.scope.cancel()
        raise StartFailed(f"no first round within {START_DEADLINE:g} s")

    async def _run(self, running: _RunningElection, *, task_status: anyio.abc.TaskStatus[None]) -> None:
        ready = _ReadyStatus(task_status)
        try:
            with running.scope:
                await running.election.run(self._host, task_status=ready)
            if not ready.done:
                raise StartFailed("it ended before it was ready")
        except StartFailed:
            raise
        except Exception as error:
            if not ready.done:
                raise StartFailed() from error
            self._log.exception("cluster: the %s election failed", running.config.backend.name)
        finally:
            running.ended.set()
        if self._running is running and not running.scope.cancel_called:
            # The election ended by itself. Leadership is lost, and the next reconcile starts a new one.
            self._publish_changes(running, leader=False, quorate=False, name=None, reason="the election ended")
            self._running = None
            self._error = "the election ended unexpectedly; it is rebuilt within a minute"

    async def stop(self, reason: str) -> None:
        """Stop the running election and let it release; lost leadership and quorum count as transitions."""
        running = self._running
        self._running = None
        if running is None:
            return
        self._leaving = running
        self._observe(running, reason)
        running.scope.cancel()
        with anyio.CancelScope(shield=True), anyio.move_on_after(STOP_DEADLINE) as late:
            await running.ended.wait()
        if late.cancelled_caught:
            self._log.warning("cluster: the election did not stop within %g s", STOP_DEADLINE)
        self._leaving = None
        self._publish_changes(running, leader=False, quorate=False, name=None, reason=reason)

    def hurry(self) -> None:
        """Ask the election to cut its shutdown short. Never raises."""
        for running in (self._starting, self._running, self._leaving):
            if running is not None and isinstance(running.election, SupportsFastStop):
                try:
                    running.election.hurry()
                except Exception as error:  # noqa: BLE001 - a plugin's bug must not interrupt the shutdown
                    self._log_bug_once(running, "hurry() failed, so the daemon waits for a normal stop", error)

    async def _watch(self, running: _RunningElection) -> None:
        """Turn changes of the view into events: at once where the election announces them, else by polling."""
        observable = running.election if isinstance(running.election, Observable) else None
        while self._running is running and not running.ended.is_set():
            # A lease can expire without an announcement, so its view is polled often.
            announces_all = observable is not None and running.leaseless
            with anyio.move_on_after(FALLBACK_POLL_INTERVAL if announces_all else POLL_INTERVAL):
                if observable is not None:
                    try:
                        await observable.wait_change()
                    except Exception as error:  # noqa: BLE001 - a plugin's bug must not stop the daemon
                        self._log_bug_once(running, "wait_change() failed, so its view is polled", error)
                        observable = None
                    # Yield, in case the plugin returns without ever waiting.
                    await anyio.lowlevel.checkpoint()
                else:
                    await running.ended.wait()
            if self._running is running:
                self._observe(running, VIEW_CHANGED)

    def _observe(self, running: _RunningElection, reason: str) -> None:
        try:
            view = self._read_view(running)
        except Exception as error:  # noqa: BLE001 - a plugin's bug must cost leadership, never the daemon
            self._log_bug_once(running, "view() failed, so this node does not lead", error)
            self._publish_changes(running, leader=False, quorate=False, name=None, reason="the view failed")
            return
        running.leaseless = view.lease is None
        if view.stale:
            # A stale view is not yet a loss of leadership. Jobs are deferred until it is refreshed.
            return
        # A failing store ends leadership before it ends quorum, so name the store's error in both cases.
        lost_quorum = running.quorate and not view.quorate
        lost_leadership = running.is_leader and not view.is_leader
        if lost_quorum or (lost_leadership and view.store_error):
            reason = explain_quorum_loss(view) or reason
        self._publish_changes(running, leader=view.is_leader, quorate=view.quorate, name=view.leader, reason=reason)

    def _log_bug_once(self, running: _RunningElection, what: str, error: Exception) -> None:
        if what not in running.logged_bugs:
            running.logged_bugs.add(what)
            self._log.error("cluster: a bug in the %s election: %s", running.config.backend.name, what, exc_info=error)

    def _publish_changes(
        self, running: _RunningElection, *, leader: bool, quorate: bool, name: str | None, reason: str
    ) -> None:
        if running.leaseless:
            self._log_changes(running, leader=leader, quorate=quorate, name=name, reason=reason)
        wall = self._clock.now().wall
        node = running.config.node_name
        if quorate != running.quorate:
            running.quorate = quorate
            if running.config.elect_leader:
                self.quorum_transitions += 1
            self._bus.emit(QuorumChanged(quorate, reason, wall, node))
        if leader != running.is_leader:
            running.is_leader = leader
            self.leader_transitions += 1
            self._bus.emit(LeaderChanged(leader, name, reason, wall, node))

    def _log_changes(
        self, running: _RunningElection, *, leader: bool, quorate: bool, name: str | None, reason: str
    ) -> None:
        """Log the transitions of an election without a lease. The lease driver logs its own, with more detail."""
        backend, stopping = running.config.backend.name, running.scope.cancel_called
        if quorate and not running.quorate:
            self._log.info("cluster: quorum reached (%s)", backend)
        elif running.quorate and not quorate and not stopping:
            effect = ": Leader jobs stop here" if running.config.elect_leader else ""
            cause = "" if reason == VIEW_CHANGED else f"; {reason}"
            self._log.warning("cluster: quorum lost (%s)%s%s", backend, effect, cause)
        if leader and not running.is_leader:
            self._log.info("cluster: this node is the leader (%s)", backend)
        elif running.is_leader and stopping:
            self._log.info("cluster: leadership lost: stopping")
        elif running.is_leader and not leader:
            cause = "no quorum" if not quorate else f"{name} is elected" if name else reason
            self._log.warning("cluster: leadership lost: %s", cause)


class _ReadyStatus:
    """A task status that records the call of ``started()`` and ignores further calls."""

    def __init__(self, status: anyio.abc.TaskStatus[None]) -> None:
        self._status = status
        self.done = False

    def started(self, value: None = None) -> None:
        if not self.done:
            self.done = True
            self._status.started(value)
