"""Connects the launcher to the runner: adds the occurrence's variables and routes the job's output."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping

from cronstable.daemon.host import DaemonHost
from cronstable.model.clock import Clock, Seconds
from cronstable.model.occurrence import build_occurrence_env
from cronstable.model.runs import LiveRun, RunRecord, Trigger
from cronstable.process.spawn import Spawner
from cronstable.runs.capture import LineBatch
from cronstable.runs.command import RunTools, run_command
from cronstable.runs.launcher import Execute
from cronstable.runs.recent_output import RecentOutput
from cronstable.runs.request import RunRequest
from cronstable.system.console import Console

STDOUT_TIMEOUT: Seconds = 1.0
"""How long a job is slowed down while the daemon's stdout is blocked. After that, its lines are dropped."""
STDOUT_POLL_INTERVAL: Seconds = 0.02

DEPLOYMENT = "default"


class OutputSink:
    """A ``LineSink`` that writes job output to the daemon's stdout and to the live log."""

    def __init__(
        self,
        console: Console,
        hub: RecentOutput,
        clock: Clock,
        render: Callable[[LineBatch], str] = LineBatch.format_text,
    ) -> None:
        self._console = console
        self._render = render
        self._hub = hub
        self._clock = clock
        self._timed_out = False

    def write(self, batch: LineBatch) -> None:
        self._console.write(self._render(batch).encode("utf-8", "backslashreplace"))
        self._hub.extend(batch.key.run_id, batch)

    async def ready(self) -> None:
        """Wait for at most ``STDOUT_TIMEOUT`` while stdout is congested.

        After one timeout, no job waits again until stdout recovers. A timeout per batch would slow a long output to a
        crawl when stdout is never read.
        """
        deadline = self._clock.now().boot + STDOUT_TIMEOUT
        while self._console.congested and not self._timed_out:
            await self._clock.sleep(STDOUT_POLL_INTERVAL)
            self._timed_out = self._clock.now().boot >= deadline
        if not self._console.congested:
            self._timed_out = False


class LiveLogSink:
    """A ``LineSink`` that writes only to the live log."""

    def __init__(self, hub: RecentOutput) -> None:
        self._hub = hub

    def write(self, batch: LineBatch) -> None:
        self._hub.extend(batch.key.run_id, batch)

    async def ready(self) -> None:
        """Return at once."""


def make_execute(
    console: Console,
    spawner: Spawner,
    environ: Mapping[str, str],
    render: Callable[[LineBatch], str] = LineBatch.format_text,
) -> Callable[[DaemonHost, RecentOutput, Callable[[], str]], Execute]:
    """Return a factory for the function that executes one run.

    The node name is read for each run, because a reload may change it.
    """

    def build(host: DaemonHost, hub: RecentOutput, node: Callable[[], str]) -> Execute:
        tools = RunTools(
            spawner=spawner,
            clock=host.clock,
            threads=host.threads,
            sink=OutputSink(console, hub, host.clock, render),
            log=host.log,
            environ=environ,
        )

        def execute(
            request: RunRequest, on_started: Callable[[LiveRun], None], permit: Callable[[], None]
        ) -> Awaitable[RunRecord]:
            catchup = request.key.trigger is Trigger.CATCHUP
            own = build_occurrence_env(request.key, node(), DEPLOYMENT, catchup, first_run_id=request.first_run_id)
            complete = RunRequest(
                request.key, request.job, request.cancellation, {**request.variables, **own}, request.first_run_id
            )
            return run_command(complete, tools, on_started=on_started, permit=permit)

        return execute

    return build
