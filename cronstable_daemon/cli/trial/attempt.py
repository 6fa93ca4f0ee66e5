"""Runs one attempt with the components that the daemon uses, and without its stores, reporters and retries."""

import os
import signal
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from contextlib import asynccontextmanager
from dataclasses import replace
from functools import partial
from typing import Final, cast

import anyio
from anyio.abc import TaskStatus
from msgspec import structs

from cronstable.config import Config
from cronstable.model.end_cause import CANCELLED
from cronstable.model.job import MASK, Job, reads_stdout
from cronstable.model.job_names import JobNames
from cronstable.model.rows import make_unstarted_row
from cronstable.model.runs import Outcome, Params, RunKey, RunRecord, Trigger
from cronstable.model.secret_names import is_secret_variable
from cronstable.plugin.contract.runner import read_no_site
from cronstable.plugin.manager import Plugins
from cronstable.process.process_scan import create_scanner
from cronstable.process.spawn import PosixSpawner
from cronstable_daemon.cli.trial.output import TerminalSink
from cronstable_daemon.engine.memory.active import ActiveRun, ActiveRuns
from cronstable_daemon.engine.memory.deferred_ends import DeferredEnds
from cronstable_daemon.engine.memory.observer import Observers, RunObserver
from cronstable_daemon.engine.memory.request import FORCED_KILL_GRACE, RunRequest, build_variables
from cronstable_daemon.engine.occurrences.ids import make_start_id
from cronstable_daemon.engine.recovery.durable_runs import DurableRuns
from cronstable_daemon.engine.runs.command import RunTools
from cronstable_daemon.engine.runs.executor import RunExecutor
from cronstable_daemon.engine.runs.launcher import judge_cancellation
from cronstable_daemon.engine.runs.masking import SecretReader
from cronstable_daemon.engine.runs.prepare import add_date, prepare, select_inherited
from cronstable_daemon.engine.runs.remote_run import RemoteRuns
from cronstable_daemon.engine.runs.runner_factories import RunnerFactories
from cronstable_daemon.lifecycle.plugin_observers import DaemonContext, PluginObservers
from cronstable_daemon.offline_reports.idle_host import IdleHost
lazy from cronstable_daemon.builtin.http.runner import HttpRunner

_JUDGES: Final = ("memory-limit",)
"""The observers that can fail a run. The others send messages."""
_STOP_SIGNALS: Final = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP, signal.SIGQUIT)


class _Untracked:
    """Takes the place of ``DurableRuns``, because no other daemon may find or adopt the run."""

    async def track(self, request: RunRequest, start: Callable[[], Awaitable[RunRecord]]) -> RunRecord:
        return await start()


class Trial:
    """One attempt of ``job`` for the Unix time ``at``. Use it inside ``open``.

    ``variables`` has the run's parameters and ``CRONSTABLE_*`` variables. ``is_interrupted`` is True after Ctrl-C.
    """

    def __init__(self, config: Config, plugins: Plugins, job: Job, at: int | None, params: Params) -> None:
        self._config = config
        self._plugins = plugins
        self._job = _capture_all(job)
        host = self._host = IdleHost(config)
        # A manual start has its own identity in an engine, even if it names the time of another run.
        key = RunKey(host.ids.token(8), job.name, None, trigger=Trigger.MANUAL, requested_for=at, params=params)
        self._run = ActiveRun(self._job, key, host.clock.now().wall, None)
        self.node = host.snapshot().node_name
        self.is_interrupted = False
        variables = self.variables = build_variables(job, key, self.node, first_run_id=None, fence=None)
        # A receiver would otherwise drop the cluster's run as a duplicate of this one.
        variables["CRONSTABLE_OCCURRENCE_ID"] = make_start_id(key.run_id)
        self._request = RunRequest(key, self._job, self._run.cancellation, variables, only_shown=_list_uncaptured(job))
        self._sink = TerminalSink()
        self._observers = Observers(host.log)
        self._active = ActiveRuns(self._observers, DeferredEnds(host.clock), JobNames())

    @asynccontextmanager
    async def open(self) -> AsyncIterator[None]:
        """Build the components, and end their tasks afterwards."""
        host = self._host
        async with anyio.create_task_group() as self._tasks:
            self._secrets = SecretReader(
                list_sources=lambda: self._config.secret_sources,
                environ=os.environ,
                threads=host.threads,
                start=self._tasks.start_soon,
                clock=host.clock,
            )
            self._factories = RunnerFactories(tasks=self._tasks, backends=self._plugins.runners, host=host)
            self._remote = RemoteRuns(
                factories=self._factories,
                active=self._active,
                host=host,
                sink=self._sink,
                secrets=self._secrets,
                read_site=read_no_site,
            )
            yield
            self._tasks.cancel_scope.cancel()
        with anyio.move_on_after(5):
            await host.http.close()
        self._sink.close()

    async def describe(self, account: Mapping[str, str]) -> tuple[Callable[[str], str], dict[str, str]]:
        """Return the run's mask and its masked variables. ``account`` has the variables of the job's user.

        Raise ``SpawnFailed`` or ``PluginError``. Neither the directory nor the right to become that user is needed.
        """
        request, options = self._request, self._job.options
        if self._job.runner is None:
            # The account's variables are in `environ`, so `prepare` must not look any up.
            raw = {**options.raw, "inheritEnvironment": True}
            job = replace(self._job, options=replace(options, user=None, group=None, working_directory=None, raw=raw))
            environ = add_date({**select_inherited(options, os.environ), **account}, request)
            variables = (await prepare(job, request.variables, environ=environ, threads=self._host.threads)).env
        else:
            variables = (await self._remote.prepare_start(request)).request.variables
        mask = self._secrets.open(structs.replace(request, variables=variables))
        await mask.refresh()
        # The mask passes over short values, which would hide too much of the output.
        declared = {*options.secret_params, *options.masked_variables, *dict(options.secret_files)}
        masked = {}
        for name, value in variables.items():
            is_secret = name in declared or is_secret_variable(name, value)
            masked[name] = MASK if is_secret else mask.apply(value)
        return mask.apply, masked

    async def preview_request(self) -> str | None:
        """Return the masked request of an HTTP job, or None for any other job. Raise ``StartRefused``."""
        job = self._job
        if job.runner != "http":
            return None

        runner = await self._factories.create(job.runner, job.runner_settings)
        assert isinstance(runner, HttpRunner)
        remote = await self._remote.prepare_start(self._request)
        return await runner.preview(remote.request.to_start_request())

    async def run(self) -> RunRecord:
        """Execute the attempt, and return its record."""
        host, run = self._host, self._run
        spawner = PosixSpawner(create_scanner(host.threads, host.clock))
        tools = RunTools(
            spawner=spawner,
            clock=host.clock,
            threads=host.threads,
            sink=self._sink,
            secrets=self._secrets,
            log=host.log,
            environ=os.environ,
            streams=(),
            on_stuck=self._active.set_stuck,
            render_uncaptured=None,
            relay_tasks=None,
        )
        durable = cast(DurableRuns, _Untracked())
        runners = RunExecutor(tools=tools, factories=self._factories, remote=self._remote, durable=durable)
        judges = {name: each for name, each in self._plugins.observers.items() if name in _JUDGES}
        context = DaemonContext(host, os.environ, self._tasks, self._active)
        await PluginObservers(tasks=self._tasks, providers=judges, context=context, observers=self._observers).start()
        self._active.add(run)
        # This row stays if a third signal ends the wait.
        record = make_unstarted_row(run.key, Outcome.UNKNOWN, at=run.at, reason="the run may still be going")
        with anyio.CancelScope() as waiting:
            await self._tasks.start(self._stop_on_signals, waiting)
            record = await runners.plan(self._request)(partial(self._active.set_started, run), lambda: None)
            self._observers.notify(RunObserver.on_ended, run.job, run.key, record)
            if (remote := self._remote.take(run.key.run_id)) is not None and remote.handle and not remote.is_lost:
                await remote.runner.discard_output(remote.handle)
        return judge_cancellation(run, record)

    async def _stop_on_signals(self, waiting: anyio.CancelScope, *, task_status: TaskStatus[None]) -> None:
        """End the run at the first signal, kill it at the second, and stop waiting for it at the third."""
        numbers = list(_STOP_SIGNALS)
        if signal.getsignal(signal.SIGHUP) == signal.SIG_IGN:  # Under nohup, SIGHUP stays ignored.
            numbers.remove(signal.SIGHUP)
        with anyio.open_signal_receiver(*numbers) as signals:
            task_status.started()
            for grace, text in (None, "ending the run; Ctrl-C kills it"), (FORCED_KILL_GRACE, "killing the run"):
                if await anext(signals) == signal.SIGINT:
                    self.is_interrupted = True
                self._run.cancellation.request(CANCELLED, grace=grace)
                self._host.log.info(text)
            async for _ in signals:
                waiting.cancel()


def _capture_all(job: Job) -> Job:
    """Capture both streams, so that all output is shown and masked."""
    return replace(job, options=replace(job.options, capture_stdout=True, capture_stderr=True))


def _list_uncaptured(job: Job) -> frozenset[str]:
    """Return the streams that a daemon would not capture, and so would not judge."""
    is_captured = {"stdout": reads_stdout(job.options), "stderr": job.options.capture_stderr}
    return frozenset(stream for stream in is_captured if not is_captured[stream])
