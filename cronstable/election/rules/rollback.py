"""Recognises a store that went back in time, from the order of the lease's writes.

Fences order the terms. Within a term, the count at the end of each nonce orders the writes.
"""

import re
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from cronstable.model.clock import Seconds
from cronstable.model.lease import Grant, Held, LeaseRecord, Observation, Seen, Vacant

LAG_LIMIT: Final[Seconds] = 3.0
"""Seconds for which reads may show an older write because of a cache."""
WARN_FOR: Final[Seconds] = 600.0
"""Seconds for which the cluster view shows the warning."""
WARNING: Final = (
    "the store went back in time, as after a failover to a lagging replica or a restore: "
    "occurrences that it forgot may have run, so check `cronstable audit --to-repair`"
)

_COUNTED_NONCE: Final = re.compile(r"[0-9a-f]+\.([0-9]{1,18})")


def make_nonce(random: str, count: int) -> str:
    """Return a nonce from hexadecimal digits and a count that grows within the process."""
    return f"{random}.{count}"


def _read_count(nonce: str) -> int | None:
    counted = _COUNTED_NONCE.fullmatch(nonce)
    return int(counted[1]) if counted else None


class Version(Struct, frozen=True):
    """The position of one write of the lease. ``count`` is None for a release and for a nonce without one."""

    fence: int
    token: str = ""
    count: int | None = None

    @classmethod
    def of(cls, write: Grant | LeaseRecord) -> Version:
        """Return the position of a granted or stored write."""
        return cls(write.fence, write.holder.token, _read_count(write.nonce))

    def has_term_of(self, other: Version) -> bool:
        """Return True if both writes belong to one term. A vacancy has no token, so only its fence counts."""
        if self.token and other.token:
            return (self.fence, self.token) == (other.fence, other.token)
        return self.fence == other.fence

    def precedes(self, other: Version) -> bool:
        """Return True if this write was certainly made before ``other``."""
        if not self.has_term_of(other) or self.count is None or other.count is None:
            return self.fence < other.fence
        return self.count < other.count


class RollbackWatch(Struct, frozen=True):
    """The newest write that this node has seen, and what it knows of a rollback. Times are boot times."""

    newest: Version | None = None
    is_recalled: bool = False  # an earlier election saw `newest`, perhaps in another cluster's store
    is_own: bool = False  # this election wrote `newest`
    older_since: float | None = None  # since when reads show an older write
    found_at: float | None = None  # the last rollback
    is_settled: bool = True  # a leader has renewed its lease since then, so a restart need not find it again
    forgot_until: float | None = None  # the store may lack claims up to this time; once settled, only the leader has it

    def get_warning(self, boot: float) -> str | None:
        """Return the warning while the last rollback is recent."""
        return WARNING if self.found_at is not None and boot < self.found_at + WARN_FOR else None

    def apply(self, observation: Observation | None, boot: float, *, renewing: bool) -> RollbackWatch:
        """Return the state after an answer of the store.

        An older write in the answer to a renewal proves a rollback. A read may merely lag, so it proves one only after
        ``LAG_LIMIT``, or if another term follows it: a holder gives up a term whose writes were lost.
        """
        match observation:
            case Held(grant):
                return self._hold(Version.of(grant), boot)
            case Seen(record, is_copy=True) if self.newest is None:
                # The original may have been used for longer. A renewal would show that the holder has lost nothing.
                return self._go_back(Version.of(record), boot, found_at=None)
            case Seen(record) if record.holder.token:
                version = Version.of(record)
            case Vacant(fence, nonce=nonce) if fence:
                version = self._locate_vacancy(fence, _read_count(nonce or ""))
            case Seen() | Vacant():
                # The lease was deleted, or written by another program. Later fences need not continue the old ones.
                return replace(self, newest=None, older_since=None)
            case _:
                return self
        if self.newest is None or not version.precedes(self.newest):
            return self._advance(version, boot)
        since = boot if self.older_since is None else self.older_since
        if self.is_recalled:
            # The next write decides. It is a renewal if the node has joined another cluster.
            return self._go_back(version, since, found_at=None)
        if not renewing and boot < since + LAG_LIMIT:
            return replace(self, older_since=since)
        return self._go_back(version, since, found_at=boot)

    def _hold(self, version: Version, boot: float) -> RollbackWatch:
        """Return the state after a write of this election."""
        watch = replace(self._advance(version, boot), is_own=True)
        if self.newest is not None and version.has_term_of(self.newest):
            # A renewal can come before the claim log is read, as it does after an unanswered acquisition.
            return replace(watch, forgot_until=self.forgot_until)
        return watch

    @property
    def _unsettled_until(self) -> float | None:
        """The ``forgot_until`` that a later term inherits."""
        return None if self.is_settled else self.forgot_until

    def _locate_vacancy(self, fence: int, count: int | None) -> Version:
        """Return the position of the last write before a vacancy."""
        if self.newest is None or self.newest.fence != fence:
            return Version(fence, count=count)
        if count is None:
            return self.newest  # A release follows all other writes of its term.
        return replace(self.newest, count=count)

    def _advance(self, version: Version, boot: float) -> RollbackWatch:
        """Return the state after a write that is not older than the newest."""
        if version == self.newest:
            return replace(self, older_since=None)
        if self.newest is not None and (version.fence, version.token) == (self.newest.fence, self.newest.token):
            return RollbackWatch(version, is_own=self.is_own, found_at=self.found_at)
        if self.older_since is not None:
            return self._go_back(version, self.older_since, found_at=boot)
        found_at = boot if self.found_at is None and not self.is_settled else self.found_at
        return RollbackWatch(version, found_at=found_at, is_settled=self.is_settled, forgot_until=self._unsettled_until)

    def _go_back(self, version: Version, since: float, *, found_at: float | None) -> RollbackWatch:
        # The last leader knows its own claims. Any other node cannot tell how long the lost store was in use.
        forgot_until = self._unsettled_until if self.is_own else since
        return RollbackWatch(version, found_at=found_at, is_settled=False, forgot_until=forgot_until)
