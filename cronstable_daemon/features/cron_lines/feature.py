"""Builds the watch over cron's lines, and connects it to the daemon."""

from cronstable_daemon.features.cron_lines.ends import CronEndFinder
from cronstable_daemon.features.cron_lines.skips import CronStartFinder
from cronstable_daemon.features.cron_lines.watch import CrontabWatch
from cronstable_daemon.lifecycle.components.components import Components
from cronstable_daemon.lifecycle.dependencies import Dependencies
from cronstable_daemon.lifecycle.features import Feature, SnapshotFields
from cronstable_daemon.lifecycle.phases import Phases
from cronstable_daemon.system_cron.machine import Machine


class CronLinesFeature(Feature):
    """Tells of changes to moved crontabs, and keeps the daemon from repeating the runs of cron."""

    def __init__(self, core: Components, deps: Dependencies) -> None:
        machine = Machine()
        self.ends = CronEndFinder(
            machine=machine, loaded=core.loaded_config, threads=deps.seams.threads, clock=core.clock, log=core.log
        )
        self.starts = CronStartFinder(
            machine=machine,
            loaded=core.loaded_config,
            scopes=core.job_scopes,
            threads=deps.seams.threads,
            clock=core.clock,
            log=core.log,
        )
        self._watch = CrontabWatch(
            machine=machine,
            loaded=core.loaded_config,
            state=core.state_client,
            mutes=core.mutes,
            reports=core.report_sender,
            threads=deps.seams.threads,
            clock=core.clock,
            log=core.log,
        )

    def list_phases(self) -> Phases:
        return Phases(on_load=[self.starts.load, self._watch.load], scheduling_loops=[self._watch.run])

    def fill_snapshot(self, fields: SnapshotFields) -> None:
        if self._watch.warning:
            fields.warnings = {**fields.warnings, "cron-warning": self._watch.warning}
