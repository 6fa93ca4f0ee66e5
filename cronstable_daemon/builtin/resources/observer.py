"""Implements ``monitorResources``: samples the CPU and memory use of runs. It enforces no limit."""

from collections import deque
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager

import anyio
from anyio.abc import TaskGroup
from msgspec import Struct, field
lazy import psutil

from cronstable.api import (
    Job,
    Json,
    LiveRun,
    Observer,
    ObserverContext,
    Resources,
    ResourceSample,
    RunKey,
    RunRecord,
    Seconds,
)
from cronstable_daemon.builtin.resources.process_facts import list_tree, read_sizes

SAMPLE_TIMEOUT: Seconds = 5.0


class Usage(Struct, frozen=True):
    """The CPU seconds used so far and the current resident bytes of a process tree."""

    cpu_user: Seconds
    cpu_system: Seconds
    rss: int


class SamplingSettings(Struct, frozen=True):
    """A job's sampling interval in seconds, and the number of samples to keep."""

    interval: Seconds = 1.0
    history: int = 120


def parse_sampling(keys: Mapping[str, Json]) -> SamplingSettings | None:
    """Parse the ``monitorResources`` key of a job's raw options. Return None if sampling is off."""
    setting = keys.get("monitorResources")
    if setting is True:
        return SamplingSettings()
    if not isinstance(setting, dict) or setting.get("enabled", True) is not True:
        return None
    interval = setting.get("interval", 1.0)
    history = setting.get("history", 120)
    return SamplingSettings(
        float(interval) if isinstance(interval, int | float) else 1.0, history if isinstance(history, int) else 120
    )


def sample_tree(pid: int) -> Usage | None:
    """Measure a process and its descendants. The CPU time of a reaped child counts for its parent."""
    user = system = 0.0
    rss = found = 0
    for member in list_tree(pid):
        if (sizes := read_sizes(member)) is None:
            continue
        try:
            process = psutil.Process(member)
            with process.oneshot():
                if process.status() == psutil.STATUS_ZOMBIE:
                    continue
                times = process.cpu_times()
                rss += sizes.resident
        except psutil.Error:
            continue
        found += 1
        user += times.user + getattr(times, "children_user", 0.0)
        system += times.system + getattr(times, "children_system", 0.0)
    return Usage(user, system, rss) if found else None


class _SampledRun(Struct):
    """A run that is sampled."""

    samples: deque[ResourceSample]
    scope: anyio.CancelScope = field(default_factory=anyio.CancelScope)
    total: Resources | None = None
    last: ResourceSample | None = None


@asynccontextmanager
async def observe(context: ObserverContext) -> AsyncIterator[Observer]:
    """Provide the observer and the task group in which it samples."""
    async with anyio.create_task_group() as tasks:
        yield ResourceMonitor(tasks, context)
        tasks.cancel_scope.cancel()


class ResourceMonitor(Observer):
    """Samples active runs in a worker thread, and adds the totals to their records."""

    def __init__(self, tasks: TaskGroup, context: ObserverContext) -> None:
        self._clock = context.host.clock
        self._threads = context.host.threads
        self._log = context.host.log
        self._tasks = tasks
        self._context = context
        self._watched: dict[str, _SampledRun] = {}

    def on_started(self, job: Job, run: LiveRun) -> None:
        monitoring = parse_sampling(job.options.raw)
        if monitoring is not None and job.runner is None:
            watched = self._watched[run.key.run_id] = _SampledRun(deque(maxlen=monitoring.history))
            self._tasks.start_soon(self._sample_run, run, monitoring, watched)

    def on_ended(self, job: Job, key: RunKey, record: RunRecord | None) -> None:
        if (watched := self._watched.pop(key.run_id, None)) is not None:
            watched.scope.cancel()

    async def _sample_run(self, run: LiveRun, monitoring: SamplingSettings, watched: _SampledRun) -> None:
        with watched.scope:
            while True:
                try:
                    usage = await self._threads.run(
                        lambda: sample_tree(run.pid), timeout=SAMPLE_TIMEOUT, lane="resources"
                    )
                except Exception as error:  # noqa: BLE001 - unexpected content in /proc must not stop the daemon
                    self._log.debug("run %s cannot be sampled: %s", run.key.run_id, type(error).__name__)
                    usage = None
                if usage is not None:
                    self._context.set_usage(run.key, self._add(watched, usage))
                await self._clock.sleep(monitoring.interval)

    def _add(self, watched: _SampledRun, usage: Usage) -> Resources:
        now = ResourceSample(self._clock.now().wall, usage.cpu_user + usage.cpu_system, usage.rss)
        watched.samples.append(now)
        before = watched.total or Resources()
        last = watched.last
        watched.last = now
        percent = 0.0
        if last is not None and now.at > last.at:
            percent = max(0.0, 100 * (now.cpu - last.cpu) / (now.at - last.at))
        # The CPU time of an unreaped child disappears when it exits. Keep the totals from falling.
        watched.total = Resources(
            cpu_user=max(before.cpu_user, usage.cpu_user),
            cpu_system=max(before.cpu_system, usage.cpu_system),
            max_rss=max(before.max_rss, usage.rss),
            rss=usage.rss,
            cpu_percent=percent,
            taken=before.taken + 1,
            samples=tuple(watched.samples),
        )
        return watched.total
