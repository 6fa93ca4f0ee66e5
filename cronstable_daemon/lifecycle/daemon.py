"""The daemon's life cycle: start, reload and shutdown.

Lifetimes nest as services > runs > election > scheduler, and a shutdown ends them from the inside out. Leadership is
released before the runs have ended, so a long job does not delay the next leader.
"""

import signal
from collections.abc import Sequence

import anyio
from anyio.abc import TaskGroup
from msgspec.structs import asdict

from cronstable import __version__
from cronstable.config import Config, LoadResult
from cronstable.config.format import format_advisories
from cronstable.model.clock import Seconds
from cronstable.model.events import LeaderChanged, QuorumChanged, Reloaded
from cronstable.model.printable import format_count
from cronstable.plugin.contract.host import HostSnapshot
from cronstable_daemon.lifecycle.components.components import Components
from cronstable_daemon.lifecycle.dependencies import Dependencies, Phase
from cronstable_daemon.lifecycle.features import Feature, SnapshotFields
from cronstable_daemon.lifecycle.phases import Phases, Step
from cronstable_daemon.system.signals import RELOAD_SIGNALS, STOP_SIGNALS
from cronstable_daemon.system_cron.owners import UserJobIndex

RESTORE_TIMEOUT: Seconds = 5.0
"""How long the first decisions wait for the state store. A run that is delayed this long still counts as on time."""
DRAIN_LOG_INTERVAL: Seconds = 30.0
FORCED_DRAIN_TIMEOUT: Seconds = 10.0
"""How long the daemon waits for the runs that it has ended."""


class Daemon:
    """Starts, reloads and stops the components that ``assemble`` has connected."""

    def __init__(self, deps: Dependencies, parts: Components, features: Sequence[Feature], phases: Phases) -> None:
        self.host = parts.daemon_host
        self._deps = deps
        self._parts = parts
        self._phases = phases
        self._features = features
        self._services = parts.service_supervisor
        self._reloader = parts.reloader
        self._loaded = parts.loaded_config
        self._cluster = parts.cluster_manager
        self._state = parts.state_client
        self._active = parts.active_runs
        self._claims_driver = parts.claims_driver
        self._log = deps.log
        self._clock = deps.seams.clock
        self._started_at = self._clock.now().wall
        self._stop = anyio.Event()
        self._forced = False
        self._stop_asked_at = 0.0
        self._drain_wait = anyio.CancelScope()
        self._ready = False
        self._user_jobs = UserJobIndex()

    async def run(self) -> int:
        """Serve until a stop is requested, and return the exit code."""
        async with self._parts.tasks as services:
            services.start_soon(self._handle_signals)
            services.start_soon(self._deps.reaper.run_where_needed)
            if self._deps.supervisor is not None:
                services.start_soon(self._deps.supervisor.run, self._describe)
            if await self._stand_by():
                await self._serve(services)
            services.cancel_scope.cancel()
        if not self._loaded.stopping:
            # A task that ends in a stray cancellation cancels its group without an error.
            self._log.error("stopped, because a plugin or a library has cancelled one of the daemon's tasks")
            return 1
        self._log.info("stopped")
        return 0

    async def _stand_by(self) -> bool:
        """Wait for the daemon that runs the jobs, if there is one. Return False if a stop ends the wait.

        Only the services run meanwhile. The state store stays closed, so the takeover finds it as a restart would.
        """
        if not self._parts.standby_wait.is_waiting:
            return True
        await self._services.reconcile(self._loaded.config.settings)
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(self._cancel_when_stopped, tasks.cancel_scope)
            tasks.start_soon(self._reload_in_standby)
            await self._parts.standby_wait.wait()
            tasks.cancel_scope.cancel()
        return not self._loaded.stopping

    async def _serve(self, services: TaskGroup) -> None:
        """Run the jobs until a stop is requested, and then finish their runs."""
        self._state.configure(self._loaded.config.state)
        # The observers come first, because a service loop may find an interrupted run.
        await self._parts.plugin_observers.start()
        await self._parts.log_stores.reconcile()
        async with self._parts.run_tasks as runs:
            # The runs' task group must be open first, because a service loop may adopt a run at once.
            for loop in self._phases.service_loops:
                services.start_soon(loop)
            await self._services.reconcile(self._loaded.config.settings)
            async with anyio.create_task_group() as handover:
                # Runs drain while the election stops, so a hung store does not use up their shutdown time.
                async with anyio.create_task_group() as drain:
                    async with anyio.create_task_group() as election:
                        self._cluster.bind(election)
                        await self._schedule(election)
                        drain.start_soon(self._drain, runs.cancel_scope)
                        await _run_steps(self._phases.stop_steps)
                        await self._parts.handover.begin(self._phases.handover_steps)
                        await self._prepare_release()
                        await _run_steps(self._phases.leave_steps)
                        await self._cluster.stop("the daemon is stopping")
                        election.cancel_scope.cancel()
                    handover.start_soon(self._claims_driver.drain)
                    handover.start_soon(self._parts.handover.serve_successor)
                handover.cancel_scope.cancel()
            await self._claims_driver.publish()
        await self._flush()

    async def _schedule(self, election: TaskGroup) -> None:
        """Start the election, then schedule jobs until a stop is requested."""
        config = self._loaded.config
        self._load_jobs()
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(self._cancel_when_stopped, tasks.cancel_scope)
            jobs = format_count(len(config.jobs), "job")
            self._log.info("job set %s, %s, node %s", config.job_set_id, jobs, self._loaded.node)
            await self._cluster.reconcile(config.cluster)
            await self._reloader.prime()
            await self._wait_for_state()
            await self._parts.pause_copier.recall()
            self._ready = True
            self._parts.reboot_jobs.boot()
            election.start_soon(self._follow_cluster)
            election.start_soon(self._parts.lease_guard.run)
            for loop in (*self._phases.scheduling_loops, self._reload):
                tasks.start_soon(loop)
            await self._parts.scheduler.run()
            tasks.cancel_scope.cancel()

    def _load_jobs(self) -> None:
        for load in self._phases.on_load:
            load()
        running = (job.name for job in self._active.get_jobs().values())
        self._parts.recent_runs.forget(keep={*self._loaded.jobs, *running})

    def _announce(self, phase: Phase) -> None:
        if self._deps.supervisor is not None:
            self._deps.supervisor.enter(phase, self._describe)

    async def _wait_for_state(self) -> None:
        with anyio.move_on_after(RESTORE_TIMEOUT):
            if await self._state.wait_first_open(RESTORE_TIMEOUT):
                await _run_steps(self._phases.restore_steps)

    async def _cancel_when_stopped(self, scope: anyio.CancelScope) -> None:
        await self._stop.wait()
        scope.cancel()

    async def _follow_cluster(self) -> None:
        async for _ in self._parts.event_bus.subscribe(LeaderChanged, QuorumChanged):
            for wake in self._phases.on_leadership_change:
                wake()

    # -- stopping -----------------------------------------------------------------------------------------------------

    def request_stop(self) -> None:
        """Begin a graceful shutdown. A second call also ends the running jobs."""
        if self._loaded.stopping:
            self._log.warning("second stop signal: ending %s", self._count_runs())
            self._end_runs("the daemon received a second stop signal")
            self._cluster.hurry()
            return
        # Record runs that have already ended first, so that the stop does not count as the cause of their failures.
        self._active.ends.flush_all()
        self._log.info("stopping: no new runs, %d to finish", self._active.count)
        self._stop_asked_at = self._clock.now().boot
        self._loaded.stopping = True
        self._deps.instance_lock.stop()
        self._announce("stopping")
        for stop in self._phases.on_stop:
            stop()
        self._stop.set()

    def _end_runs(self, why: str) -> None:
        self._active.interrupt_all(why, spared=self._parts.durable_runs.abandon_all())
        self._forced = True
        self._drain_wait.cancel()

    async def _drain(self, runs: anyio.CancelScope) -> None:
        """Wait for the runs to end, and log regularly which ones remain. A second stop request shortens the wait."""
        grace = self._deps.shutdown_grace
        end = float("inf") if grace is None else self._stop_asked_at + grace
        while self._active.count:
            forced = self._forced
            if forced:
                timeout = FORCED_DRAIN_TIMEOUT
            else:
                time_left = max(0.0, end - self._clock.now().boot)
                timeout = min(DRAIN_LOG_INTERVAL, time_left)
            with anyio.move_on_after(timeout) as self._drain_wait:
                await self._active.wait_idle()
            if not self._active.count:
                return
            waiting = ", ".join(sorted(self._active.get_live_runs())[:5])
            if forced:
                self._log.error("giving up on %s that did not end (%s)", self._count_runs(), waiting)
                runs.cancel()
                return
            if self._clock.now().boot >= end:
                self._log.warning("the time to stop is over: ending %s (%s)", self._count_runs(), waiting)
                self._end_runs(f"the daemon was stopping, and its grace period of {grace:g} s was over")
                continue
            self._log.info("waiting for %s to end (%s)", self._count_runs(), waiting)

    async def _flush(self) -> None:
        """Deliver the remaining reports and store the remaining records. The next leader inherits unfinished ones."""
        async with anyio.create_task_group() as handover:
            handover.start_soon(self._claims_driver.drain)
            await _run_steps(self._phases.flush_steps)
            handover.cancel_scope.cancel()
        await self._claims_driver.leave()

    async def _handle_signals(self) -> None:
        with anyio.open_signal_receiver(*STOP_SIGNALS, *RELOAD_SIGNALS) as received:
            async for number in received:
                if number in RELOAD_SIGNALS:
                    self.request_reload(number)
                else:
                    self.request_stop()

    # -- reloading ----------------------------------------------------------------------------------------------------

    def request_reload(self, cause: signal.Signals = signal.SIGHUP) -> None:
        """Load the configuration again, even if no file has changed."""
        self._log.info("%s: reading the configuration again", cause.name)
        self._announce("reloading")
        self._reloader.force()

    async def _reload(self) -> None:
        """Check for a changed configuration once a minute and on SIGHUP."""
        while True:
            self._announce("ready")  # after the start, and after each reload even if it failed
            if self._deps.plugin_importer is not None:
                await self._deps.plugin_importer.check(self._loaded.config.plugin_uses)
            result = await self._reloader.wait_and_check()
            if result is not None and result.config is not None:
                await self._apply(result, result.config)
            else:
                if not self._reloader.health.ok:
                    self._emit_reloaded()
                await self._retry_failed_starts()
            await self._deps.instance_lock.follow(self._loaded.config)

    async def _reload_in_standby(self) -> None:
        """Follow the files, so that the daemon takes over with the present ones. An edit can also end the wait."""
        await self._reloader.prime()
        while True:
            self._announce("ready")  # A service manager may stop the old daemon only then.
            result = await self._reloader.wait_and_check()
            if result is not None and (config := result.config) is not None:
                self._loaded.set_config(config)
                self._reloader.report_faults(config)
                self._deps.configure_logging(config.logging)
                # A takeover must not leave a service half started.
                with anyio.CancelScope(shield=True):
                    await self._services.reconcile(config.settings)

    async def _apply(self, result: LoadResult, config: Config) -> None:
        """Apply a new configuration. The cluster section comes before the jobs, so none runs without its election."""
        self._announce("reloading")
        before = self._loaded.config
        self._loaded.set_config(config)
        self._state.configure(config.state)
        for advisory in format_advisories(result.findings):
            self._log.warning("%s", advisory)
        await self._parts.log_stores.reconcile()
        await self._reconcile_cluster(config)
        self._load_jobs()
        await self._services.reconcile(config.settings)
        self._deps.configure_logging(config.logging)
        if config.job_set_id != before.job_set_id:
            self._log.info("reloaded: job set %s, %s", config.job_set_id, format_count(len(config.jobs), "job"))
        else:
            self._log.info("reloaded: the job set is unchanged")
        old = {calendar.name: calendar for calendar in before.calendars}
        for calendar in config.calendars:
            if old.get(calendar.name, calendar) != calendar:
                self._log.info("reloaded: the dates of the calendar %s have changed", calendar.name)
        self._emit_reloaded()

    def _emit_reloaded(self) -> None:
        health = self._reloader.health
        self._parts.event_bus.emit(Reloaded(health.ok, health.error, self._loaded.config.job_set_id, health.at))

    async def _retry_failed_starts(self) -> None:
        """Try again to start an election, a service or a log store that failed to start."""
        before = self._cluster.postponed
        await self._reconcile_cluster(self._loaded.config)
        await self._services.reconcile(self._loaded.config.settings)
        await self._parts.log_stores.reconcile()
        if before is not None and self._cluster.postponed is None:
            self._emit_reloaded()

    async def _reconcile_cluster(self, config: Config) -> None:
        await self._cluster.reconcile(config.cluster, self._prepare_release)
        if self._cluster.postponed:
            self._reloader.postpone(self._cluster.postponed)
        else:
            self._reloader.report_faults(config)

    async def _prepare_release(self) -> None:
        """Stop claiming, and end the runs that must not outlive the lease."""
        await self._claims_driver.stop()
        await self._parts.lease_guard.end_runs_before_release()

    # -- queries ------------------------------------------------------------------------------------------------------

    def _describe(self) -> str:
        """Return the status for a service manager."""
        running = f"{self._active.count} running"
        if self._loaded.stopping:
            return f"stopping, {running}"
        if self._parts.standby_wait.is_waiting:
            return "standing by for another daemon"
        facts = [format_count(len(self._parts.gate.jobs), "job"), running]
        if self._cluster.elects:
            facts.append(self._describe_role())
        if self._reloader.health.faults:
            facts.append("the configuration has errors")
        elif not self._reloader.health.ok:
            facts.append("the last reload failed")
        return ", ".join(facts)

    def _count_runs(self) -> str:
        return format_count(self._active.count, "run")

    def _describe_role(self) -> str:
        try:
            view = self._cluster.view()
        except Exception:  # noqa: BLE001 - a plugin's view must not end the daemon
            return "role unknown"
        if view is None or not view.quorate:
            return "no quorum"
        return "leader" if view.is_leader else "follower"

    def snapshot(self) -> HostSnapshot:
        """Return the current state of the daemon."""
        try:
            view = self._cluster.view()
            error = self._cluster.error
        except Exception as failure:  # noqa: BLE001 - a plugin's view must not take the API down
            view = None
            error = f"the view failed: {type(failure).__name__}"
        parts = self._parts
        recent = self._parts.recent_runs
        transitions = (self._cluster.leader_transitions, self._cluster.quorum_transitions)
        # A stopping node has left its waiting attempts and its pools to the next leader.
        has_left = self._loaded.stopping and self._loaded.config.cluster is not None
        waiting, pools = ({}, {}) if has_left else parts.admission_controller.describe()
        waiting = parts.postponed_times.add_waits(parts.late_start_queue.add_waits(waiting))
        added = SnapshotFields(next_fires=parts.scheduler.next_fires())
        if warning := parts.pause_copier.warning:
            added.warnings = {"pause-warning": warning}
        for feature in reversed(self._features):
            feature.fill_snapshot(added)
        return HostSnapshot(
            version=__version__,
            node_name=self._loaded.node,
            at=self._clock.now().wall,
            started_at=self._started_at,
            jobs=parts.gate.configured,
            live=self._active.get_live_runs(),
            history=recent.get_history(),
            last_runs=recent.get_last_runs(),
            days=recent.get_daily_counts(),
            job_set_id=self._loaded.config.job_set_id,
            calendars=self._loaded.config.calendars,
            reload=self._reloader.health,
            left_out_jobs=parts.job_versions.find_left_out(),
            min_nodes=self._loaded.config.min_nodes,
            cluster_configured=self._cluster.configured,
            election_configured=self._cluster.elects,
            cluster=view,
            cluster_error=error,
            fleet=next(iter(self.host.fleet.values()), None),
            reboot_pending=parts.reboot_jobs.pending,
            reboot_ran=parts.reboot_jobs.ran,
            paused=parts.pause_tracker.in_force,
            muted=parts.mutes.in_force,
            maintenance=parts.mutes.maintenance,
            nodes_muted_until=parts.mutes.nodes_until,
            retries=parts.retry_manager.pending,
            resources=self._active.get_usage(),
            queued=self._active.queued | (frozenset() if has_left else parts.admission_controller.queued),
            ready=self._ready,
            standby=None if self._ready else parts.standby_wait.describe(),
            stopping=self._loaded.stopping,
            state=self._state.status(),
            slots=parts.slot_manager.view(),
            tally=parts.metrics_collector.view(transitions, parts.report_sender.counts),
            blocked=parts.claim_log_client.blocked,
            clock_ahead=parts.claim_log_client.clock_ahead,
            drained=self._cluster.is_drained,
            certificates=self.host.expiries,
            undelivered=parts.report_sender.undelivered,
            plugin_faults=() if self._deps.plugin_importer is None else self._deps.plugin_importer.faults,
            scopes=parts.admission_controller.queue.rules.scopes,
            waiting=waiting,
            pools=pools,
            user_jobs=self._user_jobs.group(self._loaded.jobs, self._loaded.config.own_host),
            **asdict(added),
        )


async def _run_steps(steps: Sequence[Step]) -> None:
    for step in steps:
        await step()
