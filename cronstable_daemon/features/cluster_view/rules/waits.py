"""Turns a node's waiting attempts and pools into changes, and rebuilds them on another node.

An attempt is sent when its wait begins and when it ends. The reason that a queue shares is sent with the pool.
"""

from collections.abc import Callable, Iterator, Mapping
from itertools import takewhile
from typing import Final

from cronstable.model.admission import MAX_WAITING, PoolUse, WaitingAttempt
from cronstable.model.runs import PendingRetry
from cronstable_daemon.features.cluster_view.rules.messages import (
    WAITS_BYTES,
    Gone,
    Pool,
    SharedWait,
    WaitsUpdate,
    take_page,
)

MAX_GONE: Final = 2 * MAX_WAITING
"""The most ended entries that a log remembers. Then every reader gets all current entries again."""

type Entry = SharedWait | Pool
type View = tuple[Mapping[str, tuple[WaitingAttempt, ...]], Mapping[str, PoolUse], Mapping[str, PendingRetry]]
"""The waiting attempts by job, the pools by name, and the pending retries by job."""


def _identify(entry: Entry) -> Gone:
    """Return the change that removes an entry. It also serves as the entry's key."""
    return Gone(entry.name) if isinstance(entry, Pool) else Gone(entry.job, entry.scheduled_at, entry.attempt)


def _list_entries(view: View) -> Iterator[Entry]:
    """Yield the pools in use, the attempts and the retries. A pool has the reason of its oldest waiting attempt."""
    waiting, pools, retries = view
    attempts = [attempt for of_job in waiting.values() for attempt in of_job]
    attempts.sort(key=lambda attempt: attempt.since)
    reasons = {each.pool: each.reason for each in reversed(attempts) if each.pool in pools}
    for name, use in pools.items():
        if use.active or use.waiting or name in reasons:
            yield Pool(name, use.limit, use.active, use.waiting, reasons.get(name, ""))
    for each in attempts:
        reason = None if each.reason == reasons.get(each.pool) else each.reason
        yield SharedWait(each.job, each.scheduled_at, each.attempt, each.since, reason, each.pool, each.deadline)
    for job, retry in retries.items():
        # The negative number keeps the entry apart from that of the same retry in a pool's queue.
        yield SharedWait(
            job,
            scheduled_at=None,
            attempt=-retry.attempt,
            since=retry.at - retry.delay,
            reason="waits for its retry",
            pool=None,
            deadline=None,
            retry=retry,
        )


class WaitLog:
    """The changes of this node's waiting attempts, pools and retries, by version.

    Each of them is an *entry*. Only its latest change is kept. ``read`` returns their current state.
    """

    def __init__(self, read: Callable[[], View]) -> None:
        self._read = read
        self._view: View = ({}, {}, {})
        self._entries: dict[Gone, Entry] = {}
        self._versions: dict[Gone, int] = {}  # of the current and the ended entries, in ascending order
        self.version = 0
        self._oldest = 0  # A reader before this version has missed removals that the log no longer holds.
        self._announced = 0

    def refresh(self) -> bool:
        """Return True if an entry has changed since the previous call."""
        self._update()
        before, self._announced = self._announced, self.version
        return before != self.version

    def _update(self) -> None:
        if (view := self._read()) == self._view:
            return
        before, self._view = self._entries, view
        self._entries = {_identify(entry): entry for entry in _list_entries(view)}
        changed = [key for key in before | self._entries if before.get(key) != self._entries.get(key)]
        if len(self._versions) - len(before) > MAX_GONE:
            self._oldest = self.version = self.version + 1
            self._versions, changed = {}, [*self._entries]
        for key in changed:
            self.version += 1
            self._versions.pop(key, None)
            self._versions[key] = self.version

    def build(self, since: int) -> WaitsUpdate | None:
        """Return the next page for a reader that has version ``since``, or None if there has never been an entry."""
        self._update()
        if not self._entries:
            return WaitsUpdate(0, self.version) if self.version else None
        if not self._oldest <= since <= self.version:
            since = 0  # The reader must start afresh.
        keys = list(takewhile(lambda key: self._versions[key] > since, reversed(self._versions)))
        keys.reverse()
        if since == 0:
            keys = [key for key in keys if key in self._entries]  # A fresh reader needs no removals.
        # The key of an ended entry is the change that removes the entry.
        changes, more = take_page((self._entries.get(key, key) for key in keys), WAITS_BYTES)
        upto = self._versions[keys[len(changes) - 1]] if more else self.version
        return WaitsUpdate(since, upto, changes, more)


class WaitCopy:
    """A copy of the ``WaitLog`` of the daemon ``instance``, up to ``version``.

    ``has_gap`` is True if changes were lost. The copy is then empty.
    """

    def __init__(self, instance: str) -> None:
        self.instance = instance
        self.version = 0
        self.has_gap = False
        self._entries: dict[Gone, Entry] = {}
        self._view: View | None = None

    def apply(self, waits: WaitsUpdate) -> set[str]:
        """Merge a page, unless it is old. Return the jobs of the attempts that it has added, changed or removed."""
        if waits.upto <= self.version:
            return set()
        self.has_gap = waits.since > self.version
        self.version, self._view = 0 if self.has_gap else waits.upto, None
        changed: list[Gone] = []
        if self.has_gap or not waits.since:
            changed, self._entries = [*self._entries], {}
        if not self.has_gap:
            for change in waits.changes:
                if isinstance(change, Gone):
                    changed.append(change)
                    self._entries.pop(change, None)
                else:
                    key = _identify(change)
                    changed.append(key)
                    self._entries[key] = change
        return {key.name for key in changed if key.attempt is not None}

    def get_view(self) -> View:
        """Return the attempts, pools and retries. The result is reused until they change."""
        if self._view is None:
            pools = {each.name: each for each in self._entries.values() if isinstance(each, Pool)}
            shared_waits = [each for each in self._entries.values() if isinstance(each, SharedWait)]
            waits = (each for each in shared_waits if each.retry is None)
            waiting: dict[str, list[WaitingAttempt]] = {}
            for each in sorted(waits, key=lambda each: (each.since, each.scheduled_at or 0)):
                # A pool may come on a later page than its attempts.
                shared = pools[each.pool].reason if each.pool in pools else f"waits for pool {each.pool}"
                reason = shared if each.reason is None else each.reason
                waiting.setdefault(each.job, []).append(
                    WaitingAttempt(
                        each.job, each.scheduled_at, each.attempt, each.since, reason, each.pool, each.deadline
                    )
                )
            attempts = {job: tuple(found) for job, found in waiting.items()}
            uses = {name: PoolUse(each.limit, each.active, each.waiting) for name, each in pools.items()}
            retries = {each.job: each.retry for each in shared_waits if each.retry is not None}
            self._view = (attempts, uses, retries)
        return self._view
