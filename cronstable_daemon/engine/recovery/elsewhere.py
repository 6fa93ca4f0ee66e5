"""Finds the run that a job's former owner still has, where no claim log shows it."""

import math
from typing import Final

import anyio
from anyio.abc import TaskGroup
from attrs import define
from msgspec import Struct
from msgspec.structs import replace

from cronstable.config.loaded import LoadedConfig
from cronstable.model.clock import Clock, Seconds, time_until_next_tick
from cronstable.model.job import Job
from cronstable.model.policies import ConcurrencyPolicy
from cronstable_daemon.engine.admission.controller import AdmissionController
from cronstable_daemon.engine.admission.rules.elsewhere import RunsElsewhere, Sighting
from cronstable_daemon.engine.advisers import Advisers
from cronstable_daemon.engine.memory.active import ActiveRuns
from cronstable_daemon.engine.recovery.claimed_runs import ADOPTION_WAIT
from cronstable_daemon.engine.recovery.listed_runs import ListedRuns
from cronstable_daemon.engine.runs.runner_factories import RunnerFactories
from cronstable_daemon.engine.scope import JobScopes
from cronstable_daemon.engine.state import slots
from cronstable_daemon.engine.state.client import StateClient
from cronstable_daemon.engine.state.run_lists import DEAD_AFTER, REFRESH_INTERVAL, RunLists
from cronstable_daemon.model.open_run import OpenRun
from cronstable_daemon.system.shared_read import SharedRead

TAKEOVER_WAIT: Final[Seconds] = 3 * DEAD_AFTER
"""How long a ``Forbid`` or ``Replace`` job waits for the takeover. After that, the run's daemon is evidently alive."""
REPLACE_INTERVAL: Final[Seconds] = 0.5
"""The time between two looks for a run that is being replaced."""


class _Listing(Struct, frozen=True):
    """Another daemon's run, the version of its run list, and the boot time of the read."""

    run: OpenRun
    version: str
    read_at: float


class _Listed(Sighting, frozen=True):
    """A sighting in the run lists. ``first`` is the first listing that the waiting attempts have seen."""

    first: _Listing | None = None


@define(kw_only=True, eq=False, repr=False, slots=False)
class UnclaimedRuns(RunsElsewhere):
    """The runs of other nodes that have no claim: durable runs in the run lists, and the runs of gossip peers.

    This class only looks. The admission queue decides whether an attempt waits or is skipped.
    """

    _tasks: TaskGroup
    _loaded: LoadedConfig
    _state: StateClient
    _scopes: JobScopes
    _lists: RunLists
    _listed: ListedRuns
    _advisers: Advisers
    _runners: RunnerFactories
    _admissions: AdmissionController
    _active: ActiveRuns
    _clock: Clock

    def __attrs_post_init__(self) -> None:
        self._listings = SharedRead(self._read_listings)
        self._looking: set[str] = set()  # job names

    def may_run(self, job: Job) -> bool:
        return self._may_be_listed(job) or self._advisers.overlap.may_run(job)

    def look(self, job: Job, before: Sighting | None) -> None:
        if job.name not in self._looking:
            self._looking.add(job.name)
            self._tasks.start_soon(self._look, job, before)

    def replace(self, run: OpenRun) -> None:
        self._advisers.overlap.replace(run)

    async def _look(self, job: Job, before: Sighting | None) -> None:
        if before is not None:
            is_replaced = job.options.concurrency_policy is ConcurrencyPolicy.REPLACE
            interval = REPLACE_INTERVAL if is_replaced and not isinstance(before, _Listed) else REFRESH_INTERVAL
            await self._clock.sleep(time_until_next_tick(interval, self._clock.now()))
        # A run that stays with its node is not taken over, so only that node can end it.
        found = await self._ask_peers(job) if self._runners.is_node_local(job) else None
        if found is None and self._may_be_listed(job):
            found = await self._search_lists(job, before.first if isinstance(before, _Listed) else None)
        found = found or await self._ask_peers(job)
        if found is None and before is not None:
            await self._wait_for_adopted(job, before)
        self._looking.remove(job.name)
        self._admissions.show(job.name, found or Sighting())

    async def _ask_peers(self, job: Job) -> Sighting | None:
        """Return a peer's run. ``Forbid`` waits only for one that is ``left``, because that may have ended."""
        if (run := await self._advisers.overlap.fetch(job)) is None:
            return None
        if run.left:
            return Sighting(run, TAKEOVER_WAIT)
        is_replaced = job.options.concurrency_policy is ConcurrencyPolicy.REPLACE
        return Sighting(run, job.options.kill_timeout + DEAD_AFTER if is_replaced else 0.0)

    # -- the run lists ------------------------------------------------------------------------------------------------

    def _may_be_listed(self, job: Job) -> bool:
        """Return True if another node may list a run of the job that this one must not overlap."""
        return (
            self._runners.is_durable(job)
            and job.options.concurrency_policy is not ConcurrencyPolicy.ALLOW
            and self._scopes.is_cluster_wide(job)
        )

    async def _read_listings(self) -> dict[str, _Listing] | None:
        """Return the other daemons' scheduled runs without a claim, by job, or None if the store did not answer."""
        if (lists := await self._lists.read_others()) is None:
            return None
        boot = self._clock.now().boot
        listings = {}
        for stored in lists:
            for run in stored.runs:
                if run.key.scheduled_at is None or run.claimed or self._listed.has_moved(run):
                    continue
                name = self._loaded.names.get_present(run.key.job)
                listings[name] = _Listing(run, stored.version, boot)
        return listings

    async def _search_lists(self, job: Job, first: _Listing | None) -> Sighting | None:
        """Return a run that another daemon lists. It may have ended, so an occurrence waits for its takeover."""
        listings = await self._listings.get()
        doubted = first if job.options.concurrency_policy is ConcurrencyPolicy.FORBID else None
        if listings is None:
            return _Listed(is_unreadable=True, first=first) if self._state.fail_closed or doubted else None
        if (listing := listings.get(job.name)) is not None:
            self._lists.request_scan()
            return _judge_listing(job, listing, first or listing)
        return None

    async def _wait_for_adopted(self, job: Job, before: Sighting) -> None:
        """If this node has adopted the awaited run, give its engine a moment to say whether it has ended."""
        run = before.first.run if isinstance(before, _Listed) and before.first else before.run
        adopted = None if run is None else self._active.find(job.name, run.key.run_id)
        if adopted is not None and job.options.concurrency_policy is ConcurrencyPolicy.FORBID:
            with anyio.move_on_after(ADOPTION_WAIT):
                await adopted.wait_finished()


def _judge_listing(job: Job, listing: _Listing, first: _Listing) -> Sighting | None:
    """Return a listed run with the time for which the job's attempts wait for it, or None if they need not wait."""
    policy = job.options.concurrency_policy
    found = _Listed(listing.run, TAKEOVER_WAIT, first=first)
    if policy is ConcurrencyPolicy.FORBID and listing.version != first.version:
        return replace(found, patience=0.0)  # A list that changes shows that its daemon is alive.
    if policy is ConcurrencyPolicy.QUEUE or not slots.is_shared(job):
        return found
    # After the wait, the cluster-wide slot decides. For Replace, it asks the other daemon to end its run.
    return replace(found, patience=math.inf) if listing.read_at < first.read_at + TAKEOVER_WAIT else None
