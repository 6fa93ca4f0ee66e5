"""Recognises a shared state store that went back in time while the election's store did not.

After work, the leader raises a count in the state store, and then logs it. So the stored count is never lower than the
logged one, unless the state store has lost writes. No node needs a file for that.
"""

from typing import Final

from msgspec import Struct, field, to_builtins
from msgspec.structs import replace

from cronstable.model.clock import EpochSeconds
from cronstable_daemon.engine.state.client import Absent, StateClient, Stored
from cronstable_daemon.model.decoding import decode_as

DOCUMENT: Final = "roster/stamp"
COPY_KEY: Final = "isCopy"
MAX_TRIES: Final = 5


class Stamp(Struct, frozen=True, omit_defaults=True):
    """The count, and when it was raised. An empty store has the count 0."""

    count: int = 0
    at: EpochSeconds = 0
    below: int = 0  # a higher count that the log had while this stamp was the newest
    is_copy: bool = field(default=False, name=COPY_KEY)  # `cronstable state` copied it while a leader could go on

    def may_lack_work(self, logged: int) -> bool:
        """Return True if the store may lack work of the cluster whose log has the count ``logged``."""
        if self.is_copy:
            return self.count != logged  # A log with a lower count is new, and cannot show that the copy is complete.
        return self.count < logged


class StoredStamp(Struct, frozen=True):
    """A stamp, and the version of its document."""

    stamp: Stamp
    version: str | None


async def read_stamp(state: StateClient, logged: int) -> StoredStamp | None:
    """Return the stored stamp, or None without a certain answer. Read ``logged`` first."""
    for _ in range(MAX_TRIES):
        found = await _get_stamp(state)
        if found is None or logged <= max(found.stamp.count, found.stamp.below):
            return found
        # A network file system can answer from a cache. Only a write proves that this version is the newest.
        await write_stamp(state, replace(found.stamp, below=logged), found.version)
    return None


async def _get_stamp(state: StateClient) -> StoredStamp | None:
    match await state.get(DOCUMENT):
        case Stored(data, version):
            return StoredStamp(decode_as(Stamp, data) or Stamp(), version)
        case Absent():
            return StoredStamp(Stamp(), None)
        case _:
            return None


async def write_stamp(state: StateClient, stamp: Stamp, version: str | None) -> bool:
    """Replace that version of the document. Return False if the write is not confirmed."""
    return isinstance(await state.put(DOCUMENT, to_builtins(stamp), version), Stored)
