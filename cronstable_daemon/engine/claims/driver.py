"""Runs a ``ClaimWriter`` on the claim log of the current election, and replaces it when the election restarts."""

import logging
from collections import deque
from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import asynccontextmanager
from typing import Final

import anyio
from attrs import define

from cronstable.config.loaded import LoadedConfig
from cronstable.config.validation.queue_capacity import get_backlog_bytes, get_wait_bytes
from cronstable.election.manager import ClusterManager
from cronstable.model.clock import Clock, Seconds, time_until_next_tick
from cronstable.model.job import Json
from cronstable.plugin.contract.lease_store import Claims
from cronstable.plugin.contract.system import Ids
from cronstable_daemon.engine.claims.abandoned import AbandonedClaims
from cronstable_daemon.engine.claims.client import ClaimLogClient
from cronstable_daemon.engine.claims.launch import ClaimLauncher
from cronstable_daemon.engine.claims.open_gaps import OpenGaps
from cronstable_daemon.engine.claims.reports import ClaimReports
from cronstable_daemon.engine.claims.rules import pause_metadata
from cronstable_daemon.engine.claims.rules.handover import Handover
from cronstable_daemon.engine.claims.rules.log import list_unreturned
from cronstable_daemon.engine.claims.rules.pending import Admitter
from cronstable_daemon.engine.claims.rules.session import SWEEP_INTERVAL, Session
from cronstable_daemon.engine.claims.rules.sweep import CatchUpMode, compute_auto_window
from cronstable_daemon.engine.claims.rules.types import Spawned, TermPhase
from cronstable_daemon.engine.claims.writer import ClaimWriter
from cronstable_daemon.engine.gate.gate import Gate
from cronstable_daemon.engine.gate.pauses import PauseTracker
from cronstable_daemon.engine.memory.active import ActiveRuns
from cronstable_daemon.engine.memory.observer import Observers, RunObserver
from cronstable_daemon.engine.recorder import RunRecorder
from cronstable_daemon.engine.runs.runner_factories import RunnerFactories

IDLE_INTERVAL: Final[Seconds] = 30.0
"""How long the loop sleeps when there is no claim log. A change of leadership wakes it earlier."""
STOP_TIMEOUT: Final[Seconds] = 3.0
ROUND_POLL_INTERVAL: Final[Seconds] = 0.02


@define(kw_only=True, eq=False, repr=False, slots=False)
class ClaimsDriver:
    """The task that writes the claim log. It stays idle on a backend without one.

    ``take_over`` is called before each round. It adopts or leaves durable runs, and returns the jobs that must wait.
    ``on_append`` receives the duration and result of each append.
    """

    _loaded: LoadedConfig
    _cluster: ClusterManager
    _claims: ClaimLogClient
    _open_gaps: OpenGaps
    _launch: ClaimLauncher
    _abandoned: AbandonedClaims
    _admissions: Admitter
    _take_over: Callable[[], frozenset[str]]
    _gate: Gate
    _pauses: PauseTracker
    _runners: RunnerFactories
    _active: ActiveRuns
    _recorder: RunRecorder
    _observers: Observers
    _on_append: Callable[[Seconds, str], None]
    _clock: Clock
    _ids: Ids
    _log: logging.Logger

    def __attrs_post_init__(self) -> None:
        self._reports = ClaimReports(
            gate=self._gate,
            recorder=self._recorder,
            abandoned=self._abandoned,
            record_append=self._on_append,
            clock=self._clock,
            log=self._log,
        )
        self._writer: ClaimWriter | None = None
        self._started_unlogged: tuple[str, ...] = ()
        """Runs that an earlier session started but did not log. The next session must not treat them as lost."""
        self._gaps: tuple[object, object] = ((), {})
        self._tokens: deque[str] = deque(maxlen=100)
        self._synced: tuple[object, object] = (None, None)  # the log metadata and the pause set when they last agreed
        self._in_round = False

    def load(self) -> None:
        """Claim the occurrences of the gate's jobs from now on."""
        if self._writer is not None:
            self._load_jobs(self._writer.session)
        self._claims.wake()

    def _load_jobs(self, session: Session) -> None:
        jobs = self._gate.jobs.values()
        session.load(jobs, self._clock.now(), (job.name for job in jobs if self._runners.is_durable(job)))

    # -- the loop -----------------------------------------------------------------------------------------------------

    async def run(self) -> None:
        """Claim and launch until cancelled."""
        if (claims := self._cluster.claims) is not None:
            await self._abandoned.adopt_survivors(claims)
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(self._abandoned.run)
            await self._claim_forever()

    async def _claim_forever(self) -> None:
        while True:
            self._claims.woken.clear()
            try:
                writer = self._sync_log()
                again = writer is not None and await self._run_round(writer)
                self._announce_gaps()
            except Exception:  # noqa: BLE001 - a bug may lose claimed runs, but must not stop the daemon
                self._log.exception("cluster: internal error in the claims driver; the log is read again")
                self._end_session()
                self._claims.defer_requested()
                writer = None
                again = False
                await self._clock.sleep(SWEEP_INTERVAL)
                self._claims.wake()
            if not again:
                await self._claims.woken.wait(self._compute_delay(writer))

    async def _run_round(self, writer: ClaimWriter) -> bool:
        self._in_round = True
        again = False
        try:
            again = await writer.run_round()
            return again
        finally:
            self._in_round = False
            left = writer.session.left
            has_more_starts = again and bool(left.starts or left.later)
            if not has_more_starts:
                self._launch.end_burst()

    def _announce_gaps(self) -> None:
        """Notify the observers if the gaps or the backlog have changed, or a reload has left occurrences undecided."""
        before = self._gaps
        self._gaps = (self._open_gaps.ready, self._open_gaps.backlog)
        has_leftovers = self._writer is not None and bool(self._writer.session.withdrawn_jobs.leftovers)
        if self._gaps != before or has_leftovers:
            self._observers.notify(RunObserver.on_gap)

    def _compute_delay(self, writer: ClaimWriter | None) -> Seconds:
        if writer is None:
            return time_until_next_tick(IDLE_INTERVAL, self._clock.now())
        return writer.session.compute_sleep(self._clock.now(), may_work=self._claims.may_work(writer.session))

    def _sync_log(self) -> ClaimWriter | None:
        """Return the writer for the log of the running election. Create it if the election is new."""
        claims = self._cluster.claims
        now = self._clock.now()
        if claims is None:
            self._end_session()
            self._claims.defer_requested()
            return None
        writer = self._writer
        if writer is None or writer.log is not claims:
            self._end_session()
            writer = self._writer = self._open_log(claims)
            for run_id in self._started_unlogged:
                writer.session.feed(Spawned(run_id), now)
            self._load_jobs(writer.session)
        return writer

    def _make_session(self, claims: Claims, token: str) -> Session:
        """Return a new session with the settings of ``cluster.catchUp``."""
        settings = self._cluster.catch_up
        window = settings.get("window", "auto")
        limit = settings.get("limit", 100)
        cluster = self._loaded.config.cluster
        capabilities = () if cluster is None else cluster.backend.capabilities
        return Session(
            self._loaded.node,
            token,
            Handover(token, claims.ttl, self._tokens, self._loaded.names),
            window=float(window) if isinstance(window, int | float) else compute_auto_window(claims.worst_handover),
            mode=CatchUpMode(str(settings.get("mode", "all"))),
            late_starts_at_once=limit if isinstance(limit, int) else 100,
            wait_bytes=get_wait_bytes(capabilities),
            backlog_bytes=get_backlog_bytes(capabilities),
            runs=self._claims.runs,
        )

    def _open_log(self, claims: Claims) -> ClaimWriter:
        token = self._ids.token(6)
        session = self._make_session(claims, token)
        self._tokens.append(token)
        self._claims.log = claims
        self._claims.session = session
        entry = self._claims.open_entry(claims)
        return ClaimWriter(
            log=claims,
            entries=entry,
            session=session,
            claims=self._claims,
            launch=self._launch,
            active=self._active,
            admissions=self._admissions,
            is_paused=self._pauses.covers,
            sync_pauses=self._sync_pauses,
            take_over=self._take_over,
            check_abandoned=self._check_abandoned,
            reports=self._reports,
            clock=self._clock,
            ids=self._ids,
        )

    def _sync_pauses(self, session: Session) -> Mapping[str, Json]:
        """Apply the pauses in the log. Return the metadata changes for the pauses and resumes that the log lacks."""
        term, ledger = session.state.term, session.state.ledger
        if term is None or term.phase not in (TermPhase.OPENING, TermPhase.OPEN):
            return {}
        synced_metadata, synced_pauses = self._synced
        if synced_metadata is ledger.metadata and synced_pauses is self._pauses.pause_set:
            return {}
        self._pauses.merge(pause_metadata.read_pause_set(ledger))
        changes = pause_metadata.plan_changes(ledger, self._pauses.pause_set)
        if not changes:
            self._synced = (ledger.metadata, self._pauses.pause_set)
        # A full log needs a small record, which lets old ones be trimmed.
        return {} if session.state.full else changes

    def _check_abandoned(self, session: Session) -> None:
        self._abandoned.check(session)
        for key, entry in session.runs.outbox.inherit(session.state.ledger, session.handover).items():
            if isinstance(entry, dict):
                self._observers.notify(RunObserver.on_inherited, key, entry)

    def _end_session(self) -> None:
        if self._writer is not None:
            state = self._writer.session.state
            self._started_unlogged = (*state.spawned, *state.spawning)
            self._writer = None
            self._claims.log = self._claims.session = self._claims.entry = None

    # -- stopping -----------------------------------------------------------------------------------------------------

    async def stop(self) -> None:
        """Resolve the pending append, log the started runs, and return unstarted claims to the next leader."""
        writer, entry = self._writer, self._claims.entry
        if writer is None or entry is None:
            return
        with anyio.move_on_after(STOP_TIMEOUT, shield=True):
            await writer.close()
            await entry.close()
        self._return_claims(writer)

    @asynccontextmanager
    async def hand_over(self) -> AsyncIterator[None]:
        """Leave the log as ``stop`` does. The caller gives up the term inside the context. Later terms claim again."""
        writer = self._writer
        if writer is None:
            yield
            return
        writer.session.closing = True
        with anyio.move_on_after(STOP_TIMEOUT):
            while self._in_round:
                await self._clock.sleep(ROUND_POLL_INTERVAL)
            await writer.close()
        self._return_claims(writer)
        try:
            yield
        finally:
            writer.session.follow_term(None, self._clock.now())
            writer.session.closing = self._loaded.stopping
            self._claims.wake()

    def _return_claims(self, writer: ClaimWriter) -> None:
        unreturned = list_unreturned(writer.session.state)
        returned = writer.return_claims()
        if writer.session.term is None:
            return  # A former leader has returned its claims when it lost the lease.
        for job, at in unreturned:
            self._reports.warn_unreturned(job, at)
        if returned and not unreturned:
            self._log.info("cluster: %d claimed runs are returned for the next leader", returned)

    async def drain(self) -> None:
        """Keep the handover note up to date while runs or outbox entries are left, until cancelled."""
        if self._writer is not None and self._writer.session.must_hand_over:
            await self._writer.notes.drain()

    async def publish(self) -> None:
        """Write the handover note now, after the last run."""
        if self._writer is not None and self._writer.session.must_hand_over:
            with anyio.move_on_after(STOP_TIMEOUT, shield=True):
                await self._writer.notes.publish()

    async def leave(self) -> None:
        """Leave the unfinished outbox entries to the next leader, in the final handover note."""
        self._claims.runs.outbox.release_all()
        if not self._claims.runs.outbox.is_idle:
            await self.publish()
