"""Recognises a store that went back in time, from the order of the lease's writes.

Fences order the terms. Within a term, the count at the end of each nonce orders the writes.
"""

from __future__ import annotations

import re
from typing import Final

from msgspec import Struct

from cronstable.model.clock import Seconds
from cronstable.model.lease import Grant, Held, LeaseRecord, Observation, Seen, Vacant

LAG_LIMIT: Final[Seconds] = 3.0
"""Seconds for which reads may show an older write because of a cache."""
WARN_FOR: Final[Seconds] = 600.0
"""Seconds for which the cluster view shows the warning."""
WARNING: Final = (
    "the store went back in time, as after a failover to a lagging replica or a restore: "
    "occurrences that it forgot can start again, so check the runs of that time"
)

_COUNTED_NONCE: Final = re.compile(r"[0-9a-f]+\.([0-9]{1,18})")


def make_nonce(random: str, count: int) -> str:
    """Return a nonce from hexadecimal digits and a count that grows within the process."""
    return f"{random}.{count}"


class Version(Struct, frozen=True):
    """The position of one write of the lease. ``count`` is None for a vacancy and for a nonce without one."""

    fence: int
    token: str = ""
    count: int | None = None

    @classmethod
    def of(cls, write: Grant | LeaseRecord) -> Version:
        """Return the position of a granted or stored write."""
        counted = _COUNTED_NONCE.fullmatch(write.nonce)
        return cls(write.fence, write.holder.token, int(counted[1]) if counted else None)

    def precedes(self, other: Version) -> bool:
        """Return True if this write was certainly made before ``other``."""
        if (self.fence, self.token) != (other.fence, other.token) or self.count is None or other.count is None:
            return self.fence < other.fence
        return self.count < other.count


class RollbackWatch(Struct, frozen=True):
    """The newest write that this process has seen.

    ``older_since`` is the boot time since which reads show an older one. ``found_at`` is that of the last rollback.
    """

    newest: Version | None = None
    older_since: float | None = None
    found_at: float | None = None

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
                version = Version.of(grant)
            case Seen(record) if record.holder.token:
                version = Version.of(record)
            case Vacant(fence) if fence:
                version = Version(fence)
            case Seen() | Vacant():
                # The lease was deleted, or written by another program. Later fences need not continue the old ones.
                return RollbackWatch(found_at=self.found_at)
            case _:
                return self
        if self.newest is None:
            return RollbackWatch(version, found_at=self.found_at)
        if version.precedes(self.newest) and not isinstance(observation, Held):
            since = boot if self.older_since is None else self.older_since
            if not renewing and boot < since + LAG_LIMIT:
                return RollbackWatch(self.newest, since, self.found_at)
            return RollbackWatch(version, found_at=boot)
        went_back = self.older_since is not None and version.fence != self.newest.fence
        return RollbackWatch(version, found_at=boot if went_back else self.found_at)
