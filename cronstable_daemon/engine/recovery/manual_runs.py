"""Passes on durable runs that were started by hand, in a cluster with a claim log and without a shared state store."""

import logging
from collections.abc import Mapping
from typing import Final

from attrs import define
from msgspec import to_builtins
from msgspec.structs import replace

from cronstable.config.loaded import LoadedConfig
from cronstable.model.clock import Clock
from cronstable.model.job import Job, Json
from cronstable.model.policies import ConcurrencyPolicy
from cronstable.model.runs import RunKey, RunRecord
from cronstable_daemon.engine.claims.client import ClaimLogClient
from cronstable_daemon.engine.claims.outbox_store import OutboxStore
from cronstable_daemon.engine.memory.observer import RunObserver
from cronstable_daemon.engine.recovery.durable_runs import DurableRun, DurableRuns
from cronstable_daemon.engine.recovery.interruptions import InterruptionResolver
from cronstable_daemon.engine.runs.launcher import Launcher
from cronstable_daemon.engine.runs.runner_factories import RunnerFactories
from cronstable_daemon.engine.state.client import StateClient
from cronstable_daemon.engine.state.run_lists import RunLists
from cronstable_daemon.model.decoding import decode_as
from cronstable_daemon.model.log_fields import about_run
from cronstable_daemon.model.open_run import OpenRun

PREFIX: Final = "run/"
EXCLUSIVE: Final = (ConcurrencyPolicy.FORBID, ConcurrencyPolicy.REPLACE)


@define(kw_only=True, eq=False, repr=False, slots=False)
class ManualRuns(RunObserver):
    """The durable runs that neither a claim nor a run list shows to other nodes. The leader inherits an outbox entry.

    This is a ``Registry``. That protocol documents the methods which have no docstring here.
    """

    _loaded: LoadedConfig
    _durable_runs: DurableRuns
    _launcher: Launcher
    _interruptions: InterruptionResolver
    _claims: ClaimLogClient
    _outbox_store: OutboxStore
    _state: StateClient
    _lists: RunLists
    _runners: RunnerFactories
    _clock: Clock
    _log: logging.Logger

    def __attrs_post_init__(self) -> None:
        self._entries: dict[str, Mapping[str, Json]] = {}  # by outbox key

    def takes(self, job: Job, key: RunKey) -> bool:
        """Return True if this is the registry of a new durable run."""
        may_be_shared = self._state.configured and (self._state.shared or self._state.info is None)
        has_no_registry = key.scheduled_at is None and not may_be_shared
        return has_no_registry and self._claims.follows_log and not self._runners.is_node_local(job)

    def confirm(self, run_id: str) -> None:
        durable = self._durable_runs.active[run_id]
        key = PREFIX + run_id
        job, live = durable.request.job, durable.live
        if key in self._entries or live is None:
            return
        handle = (job.runner or "", live.handle or "")
        # `claimed` keeps the node's next daemon from taking the run out of a local run list too.
        run = OpenRun(live.key, self._loaded.node, live.started_at, claimed=True, handle=handle)
        run = replace(run, first_run_id=durable.request.first_run_id)
        entry = to_builtins(run)
        if not self._outbox_store.fits_beside_reports(self._entries | {key: entry}):
            return
        self._entries[key] = entry
        if self._lists.get_own(run_id) is not None:
            self._lists.add(run)
        # If this node is only cut off, two daemons follow the run, and both may start its retry.
        if self._runners.is_idempotent(job):
            self._outbox_store.put_in_log(key, entry)

    def on_left(self, job: Job, key: RunKey) -> None:
        if (entry := self._entries.pop(PREFIX + key.run_id, None)) is not None:
            self._outbox_store.release(PREFIX + key.run_id, entry)

    def on_finished(self, job: Job, record: RunRecord) -> None:
        self._remove(record.key.run_id)

    def _remove(self, run_id: str) -> None:
        if self._entries.pop(PREFIX + run_id, None) is not None:
            self._outbox_store.remove(PREFIX + run_id)

    def on_inherited(self, key: str, entry: Mapping[str, Json]) -> None:
        if not key.startswith(PREFIX) or key in self._entries or (run := decode_as(OpenRun, entry)) is None:
            return
        self._entries[key] = entry
        if (job := self._loaded.find_job(run.key.job)) is None:
            self._log.warning(
                "job %s: run %s cannot be followed: no such job", run.key.job, run.key.run_id, extra=about_run(run.key)
            )
            self._remove(run.key.run_id)
        elif self._runners.is_durable(job):
            self._launcher.adopt(self._durable_runs.prepare_adoption(job, run, self))
        else:
            self.give_up(job, run, has_row=False)

    def list_awaiting_takeover(self) -> frozenset[str]:
        """Return the jobs whose occurrences have to wait, because this leader is about to inherit one of their runs."""
        if (log := self._claims.open_log) is None:
            return frozenset()
        boot = self._clock.now().boot
        waiting: set[str] = set()
        for run in filter(None, (decode_as(OpenRun, entry) for entry in self._outbox_store.list_open(PREFIX))):
            job = self._loaded.find_job(run.key.job)
            if job is None or job.options.concurrency_policy not in EXCLUSIVE:
                continue
            if PREFIX + run.key.run_id not in self._entries and not log.runs_elsewhere(job.name, boot):
                waiting.add(job.name)
        return frozenset(waiting)

    def is_findable(self, run: DurableRun) -> bool:
        return PREFIX + run.id in self._entries and self._claims.follows_log

    async def may_record(self, run: DurableRun) -> bool:
        return True

    def give_up(self, job: Job, run: OpenRun, *, has_row: bool) -> None:
        if not has_row:
            self._interruptions.resolve_unlisted(job, run, will_repeat=False)
        self._remove(run.key.run_id)
