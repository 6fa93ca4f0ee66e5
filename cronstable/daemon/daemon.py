"""The daemon's life cycle: start, reload and shutdown.

Lifetimes nest as services > runs > election > scheduler, and a shutdown ends them from the inside out. Leadership is
released before the runs have ended, so a long job does not delay the next leader.
"""

from __future__ import annotations

import signal
from collections.abc import Mapping
from types import MappingProxyType

import anyio
from anyio.abc import TaskGroup

from cronstable import __version__
from cronstable.config import Config, LoadResult
from cronstable.config.format import format_advisories
from cronstable.daemon.components import Components, Dependencies, Phase
from cronstable.model.clock import Seconds
from cronstable.model.events import LeaderChanged, QuorumChanged, Reloaded
from cronstable.model.job import Job
from cronstable.plugin.contract.host import HostSnapshot

RESTORE_TIMEOUT: Seconds = 5.0
"""How long the first decisions wait for the state store. A run that is delayed this long still counts as on time."""
DRAIN_LOG_INTERVAL: Seconds = 30.0
FORCED_DRAIN_TIMEOUT: Seconds = 10.0
"""How long the daemon waits for killed runs after the second stop signal."""


class Daemon:
    """Starts, reloads and stops the components that ``assemble`` has connected."""

    def __init__(self, config: Config, deps: Dependencies, parts: Components) -> None:
        self.parts = parts
        self._deps = deps
        self._log = deps.log
        self._clock = deps.seams.clock
        self._started_at = self._clock.now().wall
        self._stop = anyio.Event()
        self._forced = False
        self._stop_asked_at = 0.0
        self._drain_wait = anyio.CancelScope()
        self._ready = False
        self._set_config(config)

    def _set_config(self, config: Config) -> None:
        self.config = config
        # The state components need the jobs before the scheduler has loaded them.
        self.jobs: Mapping[str, Job] = MappingProxyType({job.name: job for job in config.jobs})
        self.parts.state.configure(config.state)

    @property
    def node(self) -> str:
        """This node's name in the active cluster section, or else the host name."""
        cluster = self.parts.cluster.wanted or self.config.cluster
        return cluster.node_name if cluster is not None else self._deps.hostname

    async def run(self) -> int:
        """Serve until a stop is requested, and return the exit code."""
        parts = self.parts
        parts.reports.configure(self.config.sections.get("notify"))
        async with parts.service_tasks as services:
            for loop in (*parts.service_loops, self._handle_signals):
                services.start_soon(loop)
            if self._deps.reaper is not None:
                services.start_soon(self._deps.reaper.run_where_needed)
            if self._deps.supervisor is not None:
                services.start_soon(self._deps.supervisor.run, parts)
            await parts.services.reconcile(self.config.settings)
            async with parts.run_tasks as runs:
                async with anyio.create_task_group() as handover:
                    # Runs drain while the election stops, so a hung store does not use up their shutdown time.
                    async with anyio.create_task_group() as drain:
                        async with anyio.create_task_group() as election:
                            parts.cluster.bind(election)
                            await self._schedule(election)
                            drain.start_soon(self._drain, runs.cancel_scope)
                            await self._prepare_release()
                            await parts.cluster.stop("the daemon is stopping")
                            election.cancel_scope.cancel()
                        handover.start_soon(parts.claims.drain)
                    handover.cancel_scope.cancel()
                await parts.claims.leave()
            for flush in parts.flush_steps:
                await flush()
            services.cancel_scope.cancel()
        self._log.info("stopped")
        return 0

    async def _schedule(self, election: TaskGroup) -> None:
        """Start the election, then schedule jobs until a stop is requested."""
        parts = self.parts
        parts.scheduler.load(self.config.jobs)
        parts.metrics.configure(self.config.sections.get("web"), parts.scheduler.jobs)
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(self._cancel_when_stopped, tasks.cancel_scope)
            self._log.info("job set %s, %d jobs, node %s", self.config.job_set_id, len(self.config.jobs), self.node)
            await parts.cluster.reconcile(self.config.cluster)
            await parts.reloader.prime()
            await self._wait_for_state()
            self._ready = True
            parts.reboot.boot(parts.scheduler.jobs)
            election.start_soon(self._follow_cluster)
            election.start_soon(parts.guard.run)
            for loop in (*parts.scheduling_loops, self._reload):
                tasks.start_soon(loop)
            await parts.scheduler.run()
            tasks.cancel_scope.cancel()

    def _announce(self, phase: Phase) -> None:
        if self._deps.supervisor is not None:
            self._deps.supervisor.enter(phase, self.parts)

    async def _wait_for_state(self) -> None:
        with anyio.move_on_after(RESTORE_TIMEOUT):
            if await self.parts.state.wait_first_open(RESTORE_TIMEOUT):
                for wait in self.parts.restore_steps:
                    await wait()

    async def _cancel_when_stopped(self, scope: anyio.CancelScope) -> None:
        await self._stop.wait()
        scope.cancel()

    async def _follow_cluster(self) -> None:
        async for _ in self.parts.bus.subscribe(LeaderChanged, QuorumChanged):
            for wake in self.parts.on_leadership_change:
                wake()

    # -- stopping -----------------------------------------------------------------------------------------------------

    def request_stop(self) -> None:
        """Begin a graceful shutdown. A second call also ends the running jobs."""
        if self.parts.launcher.stopping:
            self._log.warning("second stop signal: ending %d runs", self.parts.launcher.active_count)
            self._end_runs()
            self.parts.cluster.hurry()
            return
        # Record runs that have already ended first, so that their failures are still reported and retried.
        self.parts.launcher.ends.release()
        self._log.info("stopping: no new runs, %d to finish", self.parts.launcher.active_count)
        self._stop_asked_at = self._clock.now().boot
        self.parts.launcher.stopping = True
        self._announce("stopping")
        self.parts.retries.stop()
        self.parts.in_flight.release_adopted(self.parts.guard.must_end_before_release)
        self.parts.durable.leave_all()
        self._stop.set()
        self.parts.scheduler.wake()

    def _end_runs(self) -> None:
        self.parts.launcher.end_all()
        self._forced = True
        self._drain_wait.cancel()

    async def _drain(self, runs: anyio.CancelScope) -> None:
        """Wait for the runs to end, and log regularly which ones remain. A second stop request shortens the wait."""
        grace = self._deps.shutdown_grace
        end = float("inf") if grace is None else self._stop_asked_at + grace
        while self.parts.launcher.active_count:
            forced = self._forced
            timeout = (
                FORCED_DRAIN_TIMEOUT if forced else min(DRAIN_LOG_INTERVAL, max(0.0, end - self._clock.now().boot))
            )
            with anyio.move_on_after(timeout) as self._drain_wait:
                await self.parts.launcher.wait_idle()
            if not self.parts.launcher.active_count:
                return
            waiting = ", ".join(sorted(self.parts.launcher.get_live_runs())[:5])
            if forced:
                self._log.error("giving up on %d runs that did not end (%s)", self.parts.launcher.active_count, waiting)
                runs.cancel()
                return
            if self._clock.now().boot >= end:
                self._log.warning(
                    "the time to stop is over: ending %d runs (%s)", self.parts.launcher.active_count, waiting
                )
                self._end_runs()
                continue
            self._log.info("waiting for %d runs to end (%s)", self.parts.launcher.active_count, waiting)

    async def _handle_signals(self) -> None:
        with anyio.open_signal_receiver(signal.SIGTERM, signal.SIGINT, signal.SIGHUP) as received:
            async for number in received:
                if number == signal.SIGHUP:
                    self._log.info("SIGHUP: reading the configuration again")
                    self._announce("reloading")
                    self.parts.reloader.force()
                else:
                    self.request_stop()

    # -- reloading ----------------------------------------------------------------------------------------------------

    async def _reload(self) -> None:
        """Check for a changed configuration once a minute and on SIGHUP."""
        while True:
            self._announce("ready")  # after the start, and after each reload even if it failed
            result = await self.parts.reloader.wait_and_check()
            if result is not None and result.config is not None:
                await self._apply(result, result.config)
                continue
            if not self.parts.reloader.health.ok:
                self._emit_reloaded()
            await self._retry_failed_starts()

    async def _apply(self, result: LoadResult, config: Config) -> None:
        """Apply a new configuration. The cluster section comes before the jobs, so none runs without its election."""
        self._announce("reloading")
        before = self.config
        self._set_config(config)
        for advisory in format_advisories(result.findings):
            self._log.warning("%s", advisory)
        await self._reconcile_cluster(config)
        self.parts.scheduler.load(config.jobs)
        self.parts.claims.load()
        self.parts.reports.configure(config.sections.get("notify"))
        self.parts.metrics.configure(config.sections.get("web"), self.parts.scheduler.jobs)
        self.parts.retries.drop_changed_jobs()
        await self.parts.services.reconcile(config.settings)
        self._deps.configure_logging(config.logging)
        if config.job_set_id != before.job_set_id:
            self._log.info("reloaded: job set %s, %d jobs", config.job_set_id, len(config.jobs))
        else:
            self._log.info("reloaded: the job set is unchanged")
        self._emit_reloaded()
        self.parts.reboot.wake()

    def _emit_reloaded(self) -> None:
        health = self.parts.reloader.health
        self.parts.bus.emit(Reloaded(health.ok, health.error, self.config.job_set_id, health.at))

    async def _retry_failed_starts(self) -> None:
        """Try again to start an election or service that failed to start."""
        before = self.parts.cluster.postponed
        await self._reconcile_cluster(self.config)
        await self.parts.services.reconcile(self.config.settings)
        if before is not None and self.parts.cluster.postponed is None:
            self._emit_reloaded()

    async def _reconcile_cluster(self, config: Config) -> None:
        await self.parts.cluster.reconcile(config.cluster, self._prepare_release)
        self.parts.reloader.postpone(self.parts.cluster.postponed)

    async def _prepare_release(self) -> None:
        """Stop claiming, and end the runs that must not outlive the lease."""
        await self.parts.claims.stop()
        await self.parts.guard.end_runs_before_release()

    # -- queries ------------------------------------------------------------------------------------------------------

    def snapshot(self) -> HostSnapshot:
        """Return the current state of the daemon."""
        try:
            view, error = self.parts.cluster.view(), self.parts.cluster.error
        except Exception as failure:  # noqa: BLE001 - a plugin's view must not take the API down
            view, error = None, f"the view failed: {type(failure).__name__}"
        return HostSnapshot(
            version=__version__,
            node_name=self.node,
            at=self._clock.now().wall,
            started_at=self._started_at,
            jobs=self.parts.scheduler.jobs,
            live=self.parts.launcher.get_live_runs(),
            next_fires=self.parts.scheduler.next_fires(),
            history=self.parts.launcher.get_history(),
            last_runs=self.parts.launcher.get_last_runs(),
            days=self.parts.launcher.get_daily_counts(),
            job_set_id=self.config.job_set_id,
            reload=self.parts.reloader.health,
            cluster_configured=self.parts.cluster.configured,
            election_configured=self.parts.cluster.elects,
            cluster=view,
            cluster_error=error,
            fleet=next(iter(self.parts.host.fleet.values()), None),
            reboot_pending=self.parts.reboot.pending,
            reboot_ran=self.parts.reboot.ran,
            paused=self.parts.scheduler.pauses,
            retries=self.parts.retries.pending,
            late=self.parts.lateness.late,
            resources=self.parts.resources.live(),
            queued=self.parts.launcher.queued,
            ready=self._ready,
            stopping=self.parts.launcher.stopping,
            state=self.parts.state.status(),
            slots=self.parts.slots.view(),
            tally=self.parts.metrics.view(),
            cluster_runs=self.parts.sharing,
            certificates=self.parts.host.expiries,
        )
