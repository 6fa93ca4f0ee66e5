"""Passes abandoned claims to the resolver of open runs, without delaying new claims."""

import logging
from contextlib import suppress
from dataclasses import replace
from typing import Final, Protocol

import anyio
from attrs import define

from cronstable.model.clock import Clock, EpochSeconds, Seconds
from cronstable.plugin.contract.lease_store import Claims
from cronstable.system.wakeup import EventWakeup
from cronstable_daemon.engine.claims.client import ClaimLogClient
from cronstable_daemon.engine.claims.rules import open_claims, records
from cronstable_daemon.engine.claims.rules.run_tracker import describe_claim
from cronstable_daemon.engine.claims.rules.session import Session
from cronstable_daemon.engine.claims.rules.types import OpenClaim, Skip
from cronstable_daemon.engine.claims.skips import LoggedSkips
from cronstable_daemon.engine.recorder import RunRecorder
from cronstable_daemon.model.open_run import Fate, OpenRun
from cronstable_daemon.system.bounded_dict import BoundedDict

STARTUP_TIMEOUT: Final[Seconds] = 5.0
ERROR_DELAY: Final[Seconds] = 10.0
REVIEW_DELAY: Final[Seconds] = 2.0
"""The delay after which a review is repeated, if the state store did not answer."""
RUNS_REMEMBERED: Final = 10_000
"""The number of interrupted runs for which a late result is still accepted."""


class Resolver(Protocol):
    """The part of ``InterruptionResolver`` that the claims driver uses."""

    async def resolve_claim(self, run: OpenRun) -> Fate: ...
    async def prepare_reviews(self) -> None: ...
    async def review(self, run: OpenRun) -> Fate | None: ...
    async def find_orphans(self) -> frozenset[str]: ...


async def _read_open_claims(log: Claims) -> dict[str, OpenClaim]:
    """Read the whole log, and return the claims that are known to be open, by run id."""
    span = await log.span()
    if span is None:
        return {}
    found: dict[str, OpenClaim] = {}
    for number in range(span.first, span.last + 1):
        answer = await log.read(number)
        data = answer[0] if answer else None
        # A record that cannot be read may have closed any of the claims before it.
        found = {} if data is None else open_claims.apply_record(found, number, records.decode(data))
    return found


@define(kw_only=True, eq=False, repr=False, slots=False)
class AbandonedClaims:
    """Resolves abandoned claims one at a time. At the start of each term, it also calls ``LoggedSkips.check``."""

    _resolver: Resolver
    _skips: LoggedSkips
    _claims: ClaimLogClient
    _recorder: RunRecorder
    _clock: Clock
    _log: logging.Logger

    def __attrs_post_init__(self) -> None:
        self._term = ""  # nonce of the term whose skips were checked
        self._found = EventWakeup()
        self._expects_reviews = False
        self._presumed: dict[str, OpenRun] = {}
        self._interrupted: dict[str, OpenRun] = BoundedDict(RUNS_REMEMBERED)
        self._unstarted: set[tuple[str, EpochSeconds | None]] = set()

    async def adopt_survivors(self, claims: Claims) -> None:
        """Adopt the processes of this node's last daemon that have an open claim. The log is read only if any exist."""
        with anyio.move_on_after(STARTUP_TIMEOUT), suppress(records.DamagedRecordError):
            orphans = await self._resolver.find_orphans()
            if not orphans:
                return
            found = await _read_open_claims(claims)
            for run_id in sorted(found.keys() & orphans):
                await self._resolver.resolve_claim(describe_claim(run_id, found[run_id], started=True))

    def check(self, session: Session) -> None:
        """Look for abandoned claims, and for late results of runs that were recorded as interrupted."""
        if session.is_open and session.state.ledger.term != self._term:
            self._term = session.state.ledger.term
            self._skips.check(session.state.ledger)
            self._expects_reviews = any(claim.draining for claim in session.state.ledger.open.values())
        presumed = session.runs.find_presumed(session.state, session.handover) if session.is_open else []
        for run in presumed:
            self._presumed[run.key.run_id] = run
            if run.key.job in session.repeat:
                # The claim stays open until the review, because the stop may have interrupted the run.
                session.runs.record_fate(run.key.run_id, Fate.FOLLOWED)
        if self._expects_reviews or presumed or session.find_abandoned():
            self._found.set()
        for run_id in sorted(self._interrupted.keys() & session.handover.results.keys()):
            run = self._interrupted.pop(run_id)
            record = replace(session.handover.results[run_id].make_record(run.key), node=run.node)
            self._recorder.correct_row(record)

    def take_recorded(self, skip: Skip) -> bool:
        """Return True, once, if a logged skip closes a claim that already has its history row."""
        is_recorded = (skip.job, skip.at) in self._unstarted
        self._unstarted.discard((skip.job, skip.at))
        return is_recorded

    async def run(self) -> None:
        """Resolve the claims that ``check`` finds, until cancelled."""
        while True:
            await self._found.wait(REVIEW_DELAY if self._presumed else None)
            self._found.clear()
            try:
                if (session := self._claims.session) is not None:
                    await self._resolve_all(session)
                await self._review_all()
            except Exception:  # noqa: BLE001 - a bug may delay a report, but must not stop the daemon
                self._log.exception("cluster: internal error while resolving an abandoned claim")
                await self._clock.sleep(ERROR_DELAY)

    async def _review_all(self) -> None:
        if self._expects_reviews:
            self._expects_reviews = False
            await self._resolver.prepare_reviews()
        for run_id in tuple(self._presumed):
            fate = await self._resolver.review(self._presumed[run_id])
            run = self._presumed.pop(run_id)
            if fate is None:
                # The state store did not answer. Move this run to the end, so that the next round begins with another.
                self._presumed[run_id] = run
                return
            self._claims.runs.record_fate(run_id, fate)
            self._claims.wake()

    async def _resolve_all(self, session: Session) -> None:
        for run in session.find_abandoned():
            if not self._claims.may_work(session):
                return
            fate = await self._resolver.resolve_claim(run)
            session.runs.record_fate(run.key.run_id, fate)
            if fate in (Fate.INTERRUPTED, Fate.MAY_HAVE_STARTED):
                self._interrupted[run.key.run_id] = run
            is_skipped = run.key.run_id in session.state.ledger.unstarted and run.key.job not in session.repeat
            if fate is Fate.MAY_HAVE_STARTED and is_skipped:
                self._unstarted.add((run.key.job, run.key.scheduled_at))
            self._claims.wake()
