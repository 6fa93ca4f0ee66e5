"""Lease stores with one deliberate bug each. The project's tests check that the contract suites catch them all."""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from types import MappingProxyType
from typing import Final

import anyio.lowlevel

from cronstable.model.clock import Seconds
from cronstable.model.lease import (
    Appended,
    Grant,
    Held,
    Holder,
    Observation,
    Seen,
    StoreUnavailable,
    Taken,
    Unreadable,
    Vacant,
    Won,
)
from cronstable.testing.memory import MemoryLeaseStore


def _collect_bugs(*known: str) -> Mapping[str, type[MemoryLeaseStore]]:
    """Return by name the stores that this module has defined so far, except those in ``known``."""
    stores = (cls for cls in MemoryLeaseStore.__subclasses__() if cls.__module__ == __name__)
    return MappingProxyType({cls.__name__: cls for cls in stores if cls.__name__ not in known})


class RenewsAnything(MemoryLeaseStore):
    """Deliberate bug: a renewal overwrites the record without checking its holder."""

    def commit_renew(self, grant: Grant, nonce: str) -> Observation:
        return self._hold(grant.holder, grant.fence, grant.ttl, nonce)


class RenewsByName(MemoryLeaseStore):
    """Deliberate bug: a renewal checks only the holder's name."""

    def commit_renew(self, grant: Grant, nonce: str) -> Observation:
        current = self.lease.look()
        if not isinstance(current, Seen) or current.record.holder.name != grant.holder.name:
            return current
        return self._hold(grant.holder, grant.fence, grant.ttl, nonce)


class RenewsWithoutNonce(MemoryLeaseStore):
    """Deliberate bug: a renewal ignores the nonce, so a cloned machine goes unnoticed."""

    def commit_renew(self, grant: Grant, nonce: str) -> Observation:
        current = self.lease.look()
        if (
            not isinstance(current, Seen)
            or current.record.holder != grant.holder
            or current.record.fence != grant.fence
        ):
            return current
        return self._hold(grant.holder, grant.fence, grant.ttl, nonce)


class ForgetsTriedNonces(MemoryLeaseStore):
    """Deliberate bug: a renewal whose answer was lost makes the next one fail."""

    def commit_renew(self, grant: Grant, nonce: str) -> Observation:
        return super().commit_renew(replace(grant, tried=()), nonce)


class RenewsAfterRelease(MemoryLeaseStore):
    """Deliberate bug: a late renewal revives a released lease."""

    def commit_renew(self, grant: Grant, nonce: str) -> Observation:
        record = self.lease.record
        if self.lease.released and record is not None and grant.owns(record):
            return self._hold(grant.holder, grant.fence, grant.ttl, nonce)
        return super().commit_renew(grant, nonce)


class RecreatesADeletedLease(MemoryLeaseStore):
    """Deliberate bug: a renewal recreates a deleted lease."""

    def commit_renew(self, grant: Grant, nonce: str) -> Observation:
        if self.lease.record is None and self.lease.garbage is None:
            return self._hold(grant.holder, grant.fence, grant.ttl, nonce)
        return super().commit_renew(grant, nonce)


class NeedsItsOwnMemory(MemoryLeaseStore):
    """Deliberate bug: a grant that was rebuilt from the record, after a lost answer, cannot be renewed."""

    def commit_acquire(self, me: Holder, ttl: Seconds, nonce: str, over: Seen | None) -> Observation:
        answer = super().commit_acquire(me, ttl, nonce, over)
        return Held(replace(answer.grant, data="mine")) if isinstance(answer, Held) else answer

    def commit_renew(self, grant: Grant, nonce: str) -> Observation:
        if grant.data is None:
            return self.lease.look()
        answer = super().commit_renew(grant, nonce)
        return Held(replace(answer.grant, data="mine")) if isinstance(answer, Held) else answer


class KeepsTheOldNonce(MemoryLeaseStore):
    """Deliberate bug: a renewal extends the lease but does not store the new nonce."""

    def commit_renew(self, grant: Grant, nonce: str) -> Observation:
        answer = super().commit_renew(grant, nonce)
        if isinstance(answer, Held) and self.lease.record is not None:
            self.lease.record = replace(self.lease.record, nonce=grant.nonce)
        return answer


class FenceStandsStill(MemoryLeaseStore):
    """Deliberate bug: every term has the same fence."""

    def _hold(self, holder: Holder, fence: int, ttl: Seconds, nonce: str) -> Held:
        return super()._hold(holder, 1, ttl, nonce)


class FenceStartsOverAfterDeletion(MemoryLeaseStore):
    """Deliberate bug: the fence counter is lost when the record is deleted."""

    def commit_acquire(self, me: Holder, ttl: Seconds, nonce: str, over: Seen | None) -> Observation:
        self.lease.last_fence = self.lease.record.fence if self.lease.record is not None else 0
        return super().commit_acquire(me, ttl, nonce, over)


class ReleasesByDeletion(MemoryLeaseStore):
    """Deliberate bug: a release removes the record, and its fence with it."""

    def commit_release(self, grant: Grant, returned: tuple[str, ...]) -> None:
        if self.lease.record is not None and grant.owns(self.lease.record):
            self.lease.delete()


class ReleasesAnybodysLease(MemoryLeaseStore):
    """Deliberate bug: a release is not checked against the record."""

    def commit_release(self, grant: Grant, returned: tuple[str, ...]) -> None:
        self.lease.released, self.lease.returned = True, returned


class LosesReturnedRuns(MemoryLeaseStore):
    """Deliberate bug: run ids handed back with a release are dropped."""

    def commit_release(self, grant: Grant, returned: tuple[str, ...]) -> None:
        super().commit_release(grant, ())


class TakesOverBlindly(MemoryLeaseStore):
    """Deliberate bug: a takeover succeeds even if the record was renewed after it was observed."""

    def commit_acquire(self, me: Holder, ttl: Seconds, nonce: str, over: Seen | None) -> Observation:
        if over is not None and isinstance(self.lease.look(), Seen):
            return self._hold(me, self.lease.last_fence + 1, ttl, nonce)
        return super().commit_acquire(me, ttl, nonce, over)


class TakesOverWhatIsGone(MemoryLeaseStore):
    """Deliberate bug: a takeover succeeds even if the lease was released after it was observed."""

    def commit_acquire(self, me: Holder, ttl: Seconds, nonce: str, over: Seen | None) -> Observation:
        return super().commit_acquire(me, ttl, nonce, None if isinstance(self.lease.look(), Vacant) else over)


class GivesAHeldLeaseAway(MemoryLeaseStore):
    """Deliberate bug: an acquisition succeeds even if another node holds the lease."""

    def commit_acquire(self, me: Holder, ttl: Seconds, nonce: str, over: Seen | None) -> Observation:
        current = self.lease.look()
        return super().commit_acquire(me, ttl, nonce, current if isinstance(current, Seen) else over)


class GrantsTheHolderAgain(MemoryLeaseStore):
    """Deliberate bug: a repeated acquisition gives the holder a second term."""

    def commit_acquire(self, me: Holder, ttl: Seconds, nonce: str, over: Seen | None) -> Observation:
        current = self.lease.look()
        own = isinstance(current, Seen) and current.record.holder == me
        return super().commit_acquire(me, ttl, nonce, current if own and isinstance(current, Seen) else over)


class TreatsGarbageAsFree(MemoryLeaseStore):
    """Deliberate bug: an acquisition overwrites an unreadable lease."""

    def commit_acquire(self, me: Holder, ttl: Seconds, nonce: str, over: Seen | None) -> Observation:
        if isinstance(self.lease.look(), Unreadable):
            self.lease.delete()
        return super().commit_acquire(me, ttl, nonce, over)


class ChecksThenWrites(MemoryLeaseStore):
    """Deliberate bug: an acquisition is not atomic, so concurrent ones all succeed."""

    async def acquire(self, me: Holder, ttl: Seconds, *, nonce: str, over: Seen | None = None) -> Observation:
        if over is None and isinstance(self.lease.look(), Vacant):
            await anyio.lowlevel.checkpoint()
            return self._hold(me, self.lease.last_fence + 1, ttl, nonce)
        return await super().acquire(me, ttl, nonce=nonce, over=over)


class GrantsMoreThanItStores(MemoryLeaseStore):
    """Deliberate bug: the grant has a longer ttl than the stored record."""

    def _hold(self, holder: Holder, fence: int, ttl: Seconds, nonce: str) -> Held:
        held = super()._hold(holder, fence, ttl / 2, nonce)
        return Held(replace(held.grant, ttl=ttl))


class SplitsNamesWrongly(MemoryLeaseStore):
    """Deliberate bug: a holder's name is truncated at the first ``#``."""

    def _hold(self, holder: Holder, fence: int, ttl: Seconds, nonce: str) -> Held:
        name, _, token = str(holder).partition("#")
        held = super()._hold(Holder(name, token), fence, ttl, nonce)
        return Held(replace(held.grant, holder=holder))


class ObservesFromMemory(MemoryLeaseStore):
    """Deliberate bug: ``observe`` caches its first answer forever."""

    _cached: Observation | None = None

    async def observe(self) -> Observation:
        if self._cached is None:
            self._cached = await super().observe()
        return self._cached


class ObservingGrants(MemoryLeaseStore):
    """Deliberate bug: ``observe`` returns ``Held`` instead of ``Seen``."""

    async def observe(self) -> Observation:
        answer = await super().observe()
        if isinstance(answer, Seen):
            record = answer.record
            return Held(Grant(record.holder, record.fence, record.nonce, record.ttl))
        return answer


class MarkStandsStill(MemoryLeaseStore):
    """Deliberate bug: the version mark never changes, so a takeover cannot detect a renewal."""

    def _hold(self, holder: Holder, fence: int, ttl: Seconds, nonce: str) -> Held:
        held = super()._hold(holder, fence, ttl, nonce)
        if self.lease.record is not None:
            self.lease.record = replace(self.lease.record, mark="same")
        return held


class OutageLooksVacant(MemoryLeaseStore):
    """Deliberate bug: a store that cannot be read is reported as free."""

    async def observe(self) -> Observation:
        try:
            return await super().observe()
        except StoreUnavailable:
            return Vacant()


class RaisesItsOwnErrors(MemoryLeaseStore):
    """Deliberate bug: a renewal during an outage raises ``ConnectionError`` instead of ``StoreUnavailable``."""

    async def renew(self, grant: Grant, *, nonce: str) -> Observation:
        try:
            return await super().renew(grant, nonce=nonce)
        except StoreUnavailable as error:
            raise ConnectionError(str(error)) from error


class ReleaseHidesAnOutage(MemoryLeaseStore):
    """Deliberate bug: a release that did not happen is reported as done."""

    async def release(self, grant: Grant, returned: Sequence[str]) -> None:
        try:
            await super().release(grant, returned)
        except StoreUnavailable:
            return


class ChangesTheFenceOnRenewal(MemoryLeaseStore):
    """Deliberate bug: a renewal counts as a new term."""

    def commit_renew(self, grant: Grant, nonce: str) -> Observation:
        answer = super().commit_renew(grant, nonce)
        if isinstance(answer, Held):
            return self._hold(grant.holder, grant.fence + 1, grant.ttl, nonce)
        return answer


PLANTED_BUGS: Final = _collect_bugs()
"""The faulty stores that ``LeaseStoreContract`` must catch, by name."""


class MarksEverythingAgain(MemoryLeaseStore):
    """Deliberate bug: ``mark_reboot`` succeeds even if the job is already marked."""

    async def mark_reboot(self, grant: Grant, job_set_id: str, job: str, *, nonce: str) -> bool:
        await super().mark_reboot(grant, job_set_id, job, nonce=nonce)
        return True


class MarksWithoutScope(MemoryLeaseStore):
    """Deliberate bug: @reboot marks ignore the job-set ID."""

    async def reboot_marks(self, job_set_id: str) -> frozenset[str]:
        await super().reboot_marks(job_set_id)
        return frozenset(job for _, job in self.lease.marks)


class MarksAfterItsTerm(MemoryLeaseStore):
    """Deliberate bug: a leader that was replaced can still mark an @reboot job as run."""

    async def mark_reboot(self, grant: Grant, job_set_id: str, job: str, *, nonce: str) -> bool:
        await super().mark_reboot(grant, job_set_id, job, nonce=nonce)
        return self.lease.marks.setdefault((job_set_id, job), nonce) == nonce


class MarksByPresence(MemoryLeaseStore):
    """Deliberate bug: ``mark_reboot`` fails when it is repeated with the same nonce."""

    async def mark_reboot(self, grant: Grant, job_set_id: str, job: str, *, nonce: str) -> bool:
        exists = (job_set_id, job) in self.lease.marks
        return await super().mark_reboot(grant, job_set_id, job, nonce=nonce) and not exists


PLANTED_MARK_BUGS: Final = _collect_bugs(*PLANTED_BUGS)
"""The faulty stores that ``RebootMarksContract`` must catch, by name."""


class AppendsOverOthers(MemoryLeaseStore):
    """Deliberate bug: an append overwrites an existing record with the same number."""

    def commit_append(self, grant: Grant, number: int, record: bytes) -> Appended:
        if self.holds(grant):
            self.lease.records.pop(number, None)
        return super().commit_append(grant, number, record)


class AppendsWithoutTheTerm(MemoryLeaseStore):
    """Deliberate bug: an append succeeds even after its term has ended."""

    def holds(self, grant: Grant) -> bool:
        return True


class AppendsByToken(MemoryLeaseStore):
    """Deliberate bug: an append with an old grant succeeds if the same process holds the lease again."""

    def holds(self, grant: Grant) -> bool:
        current = self.lease.look()
        return isinstance(current, Seen) and current.record.holder == grant.holder


class AppendsByNonce(MemoryLeaseStore):
    """Deliberate bug: an append is fenced if the lease was renewed since its grant."""

    def holds(self, grant: Grant) -> bool:
        current = self.lease.look()
        return isinstance(current, Seen) and grant.owns(current.record)


class AppendsAtTheEnd(MemoryLeaseStore):
    """Deliberate bug: an append ignores the requested record number."""

    def commit_append(self, grant: Grant, number: int, record: bytes) -> Appended:
        return super().commit_append(grant, max(self.lease.records, default=0) + 1, record)


class SaysWonForTaken(MemoryLeaseStore):
    """Deliberate bug: an append to a used number returns ``Won``."""

    def commit_append(self, grant: Grant, number: int, record: bytes) -> Appended:
        answer = super().commit_append(grant, number, record)
        return Won(self.wall()) if number in self.lease.records else answer


class AnswersWithItsOwnRecord(MemoryLeaseStore):
    """Deliberate bug: ``Taken`` carries the rejected record instead of the stored one."""

    def commit_append(self, grant: Grant, number: int, record: bytes) -> Appended:
        answer = super().commit_append(grant, number, record)
        return replace(answer, record=record) if isinstance(answer, Taken) else answer


class FreesTrimmedNumbers(MemoryLeaseStore):
    """Deliberate bug: a trimmed record number can be written again."""

    def commit_trim(self, grant: Grant, first: int) -> None:
        super().commit_trim(grant, first)
        self.lease.low = 0


class TrimsForAnybody(MemoryLeaseStore):
    """Deliberate bug: a replaced leader can still trim the log."""

    def commit_trim(self, grant: Grant, first: int) -> None:
        self.lease.records = {n: record for n, record in self.lease.records.items() if n >= first}


class TrimsTooMuch(MemoryLeaseStore):
    """Deliberate bug: ``trim`` removes one record too many."""

    def commit_trim(self, grant: Grant, first: int) -> None:
        super().commit_trim(grant, first + 1)


class KeepsClaimsInTheLease(MemoryLeaseStore):
    """Deliberate bug: every acquisition empties the claim log."""

    def commit_acquire(self, me: Holder, ttl: Seconds, nonce: str, over: Seen | None) -> Observation:
        self.lease.records = {}
        return super().commit_acquire(me, ttl, nonce, over)


class KnowsNoTime(MemoryLeaseStore):
    """Deliberate bug: an append does not report the store's time."""

    def commit_append(self, grant: Grant, number: int, record: bytes) -> Appended:
        answer = super().commit_append(grant, number, record)
        return Won() if isinstance(answer, Won) else answer


class SharesOneEntry(MemoryLeaseStore):
    """Deliberate bug: all processes store their handover notes in the same entry."""

    async def put_entry(self, entry: bytes) -> None:
        self.lease.entries.clear()
        await super().put_entry(entry)


PLANTED_CLAIM_BUGS: Final = _collect_bugs(*PLANTED_BUGS, *PLANTED_MARK_BUGS)
"""The faulty stores that ``ClaimLogContract`` must catch, by name."""
