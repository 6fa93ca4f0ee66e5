"""Remembers that the errors of a start have been told, so that the next try or the next container sends nothing."""

import hashlib
import os
from collections.abc import Mapping
from contextlib import suppress
from typing import Final

import msgspec
from msgspec import Struct

from cronstable.model.clock import Seconds
from cronstable.model.config_faults import drop_positions
from cronstable.system.node_files import NodeFiles, StateDirectoryFiles

REMINDER_AFTER: Final[Seconds] = 86_400.0
MAX_RETRY_DELAY: Final[Seconds] = 3600.0
_KEY: Final = "refused-start"


class _Refusal(Struct, frozen=True):
    """The hash of the errors, when a start first had them, and when the next message is due."""

    errors: str
    since: float
    due_at: float


class RefusalRecord:
    """The last errors of a start, refused or not, in the first of the ``places`` that takes it. Its methods block."""

    def __init__(self, places: list[NodeFiles]) -> None:
        self._places = places

    @classmethod
    def locate(cls, environ: Mapping[str, str], config_path: str) -> RefusalRecord:
        """Use the daemon's state directory, or else a temporary one, as in a container that is read-only."""
        places: list[NodeFiles] = [StateDirectoryFiles(environ, config_path)]
        private = os.path.join(environ.get("TMPDIR") or "/tmp", f"cronstable-{os.geteuid()}")
        if not os.path.lexists(private) or os.lstat(private).st_uid == os.geteuid():
            places.append(StateDirectoryFiles({"STATE_DIRECTORY": private}, config_path))
        return cls(places)

    def is_due(self, errors: str, now: float) -> bool:
        """Return True if a message about these errors should be sent now."""
        last = self._read(errors)
        is_clock_set_back = last is not None and last.due_at > now + REMINDER_AFTER
        return last is None or now >= last.due_at or is_clock_set_back

    def note_attempt(self, errors: str, now: float, *, is_delivered: bool) -> None:
        """Plan the next message. The delay after a failure doubles, because the message may have arrived even so."""
        last = self._read(errors)
        since = now if last is None else min(last.since, now)
        delay = REMINDER_AFTER if is_delivered else min(now - since, MAX_RETRY_DELAY)
        data = msgspec.json.encode(_Refusal(_hash(errors), since, now + delay))
        for place in self._places:
            with suppress(OSError):
                place.write(_KEY, data)
                place.unlock()
                return

    def clear(self) -> None:
        """Forget the errors after their repair, so that they are told again if they come back."""
        for place in self._places:
            with suppress(OSError):
                if place.read(_KEY):
                    place.write(_KEY, b"")
                    place.unlock()

    def _read(self, errors: str) -> _Refusal | None:
        found = []
        for place in self._places:
            with suppress(OSError, msgspec.DecodeError):
                found.append(msgspec.json.decode(place.read(_KEY), type=_Refusal))
        same = (each for each in found if each.errors == _hash(errors))
        return max(same, key=lambda each: each.due_at, default=None)


def _hash(errors: str) -> str:
    return hashlib.sha256(drop_positions(errors).encode("utf-8", "surrogatepass")).hexdigest()
