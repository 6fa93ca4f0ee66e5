"""Watches the daemon's stdout and stderr, and reports the runs that hang on them."""

import logging
from collections.abc import Iterable, Sequence
from typing import Final

import anyio
from attrs import define
from msgspec import Struct

from cronstable.config.loaded import LoadedConfig
from cronstable.model.clock import Clock, Seconds, time_until_next_tick
from cronstable.model.cluster_runs import MIN_STUCK_SECONDS, STUCK_FACTOR
from cronstable.model.decision import STUCK
from cronstable.model.job import Job, reads_stdout
from cronstable.model.printable import format_count, format_names
from cronstable.model.rows import make_skipped_row
from cronstable.plugin.contract.cluster_runs import ClusterRuns
from cronstable.process.spawn import Stream
from cronstable_daemon.engine.advisers import StreamAdviser
from cronstable_daemon.engine.memory.active import ActiveRun, ActiveRuns
from cronstable_daemon.engine.reporting.alerts import AlertSender
from cronstable_daemon.engine.reporting.rules.outages import CHECK_INTERVAL
from cronstable_daemon.model.log_fields import about_run
from cronstable_daemon.system.console import Console
from cronstable_daemon.system.standard_stream import STALLED, StandardStream

NAMED_JOBS: Final = 3
LOSS_SHOWN_FOR: Final[Seconds] = 86_400.0


class _Fault(Struct, frozen=True):
    """A stream's fault, and the wall time at which the stream stopped being passed to new runs."""

    text: str
    since: float


@define(kw_only=True, eq=False, repr=False, slots=False)
class StreamWatch(StreamAdviser):
    """Checks each stream every few seconds. A run that hangs on one counts as stuck."""

    _streams: Sequence[StandardStream]
    _stdout: Console
    _are_inherited: bool
    _loaded: LoadedConfig
    _active: ActiveRuns
    _cluster_runs: ClusterRuns
    _alerts: AlertSender
    _clock: Clock
    _log: logging.Logger

    def __attrs_post_init__(self) -> None:
        self._faults: dict[Stream, _Fault] = {}
        self._hanging: dict[str, Stream] = {}  # by run id, until the stall is over
        self._lost_at: dict[str, float] = {}  # by job: the boot time at which its lines were last dropped

    def is_hanging(self, run_id: str) -> bool:
        return run_id in self._hanging

    def describe(self) -> dict[str, str]:
        """Return a message for each stream that has a fault, by the stream's name."""
        return {name: self._describe(name, fault) for name, fault in self._faults.items()}

    def describe_losses(self) -> str | None:
        """Name the jobs whose lines were dropped in the last 24 hours, if there are any."""
        return _describe_loss(self._lost_at) if self._lost_at else None

    def _note_losses(self) -> None:
        now = self._clock.now().boot
        self._lost_at = {job: at for job, at in self._lost_at.items() if now < at + LOSS_SHOWN_FOR}
        losses = self._stdout.take_losses()
        if new := losses - self._lost_at.keys():
            self._log.warning("%s", _describe_loss(new))
        self._lost_at |= dict.fromkeys(losses, now)

    def _describe(self, name: Stream, fault: _Fault) -> str:
        effect = ": its reader takes no output" if fault.text == STALLED else ", so output to it is lost"
        text = f"the daemon's {name} {fault.text}{effect}"
        runs = [active for active in self._active.list_all() if self._hanging.get(active.key.run_id) == name]
        if not runs:
            return text
        jobs = sorted({active.job.name for active in runs})
        return f"{text}; it blocks {format_count(len(runs), 'run')} of {format_names(jobs, NAMED_JOBS)}"

    async def run(self) -> None:
        """Check until cancelled."""
        async with anyio.create_task_group() as tasks:
            for stream in self._streams:
                tasks.start_soon(self._watch, stream)
            # The check of a stalled stream takes long, so this is not part of it.
            while self._streams:
                await self._clock.sleep(time_until_next_tick(CHECK_INTERVAL, self._clock.now()))
                self._note_losses()

    async def _watch(self, stream: StandardStream) -> None:
        while True:
            await self._clock.sleep(time_until_next_tick(CHECK_INTERVAL, self._clock.now()))
            before, text = self._faults.get(stream.name), await stream.check(has_runs=not self._active.is_idle)
            if text != (before and before.text):
                self._change(stream.name, text)
            elif before is not None and text == STALLED:
                # Only a second check reports runs, so that a short stall pages no one.
                await self._find_hanging(stream, before.since)

    def _change(self, name: Stream, text: str | None) -> None:
        self._hanging = {run_id: stream for run_id, stream in self._hanging.items() if stream != name}
        if text is None:
            del self._faults[name]
            self._log.info("the daemon's %s takes output again", name)
        else:
            self._faults[name] = _Fault(text, self._clock.now().wall)
            self._log.warning("%s", self._describe(name, self._faults[name]))

    async def _find_hanging(self, stream: StandardStream, since: float) -> None:
        unreported = (each for each in self._active.list_all() if not self.is_hanging(each.key.run_id))
        runs = [each for each in unreported if _inherits(each, stream.name, since)]
        if not runs or not self._are_inherited:
            return
        sessions = await stream.find_blocked_sessions()
        oldest: dict[str, ActiveRun] = {}
        for active in runs:
            is_blocked = sessions is None or active.as_live().pid in sessions or self._is_overdue(active)
            if is_blocked and self._active.find(active.job.name, active.key.run_id) is not None:
                self._hanging[active.key.run_id] = stream.name
                oldest.setdefault(active.job.name, active)
        for active in oldest.values():
            self._report(self._loaded.jobs.get(active.job.name, active.job), active, stream.name)

    def _is_overdue(self, active: ActiveRun) -> bool:
        """Return True if a run lasts far longer than usual. A program such as ssh waits in poll, and not in a write."""
        usual = self._cluster_runs.get_job(active.job).usual_duration
        lasts = self._clock.now().wall - active.as_live().started_at
        return usual is not None and lasts >= max(MIN_STUCK_SECONDS, STUCK_FACTOR * usual)

    def _report(self, job: Job, active: ActiveRun, name: Stream) -> None:
        node = self._loaded.node
        started = active.as_live().started_at
        now = self._clock.now().wall
        detail = f"a run cannot write its output, because the daemon's {name} {STALLED}"
        self._log.warning(
            "job %s: run %s is stuck: %s", job.name, active.key.run_id, detail, extra=about_run(active.key)
        )
        row = make_skipped_row(active.key, at=now, reason=STUCK, detail=detail, node=node, started_at=started)
        self._alerts.count_missed(job, row, 1)


def _describe_loss(jobs: Iterable[str]) -> str:
    return f"lines of {format_names(sorted(jobs), NAMED_JOBS)} were dropped, because nothing read the daemon's stdout"


def _inherits(active: ActiveRun, name: Stream, since: float) -> bool:
    """Return True if a run's command has the stream itself. One that started after ``since`` got a pipe instead."""
    options = active.job.options
    is_captured = reads_stdout(options) if name == "stdout" else options.capture_stderr
    has_pipe = is_captured or bool(options.secret_params)
    return not has_pipe and active.job.runner is None and active.run is not None and active.run.started_at <= since
