"""Remembers which sections a configuration had, for a later start at which a file cannot be opened."""

from collections.abc import Set
from contextlib import suppress
from typing import Final

import msgspec

from cronstable.system.node_files import NodeFiles

_KEY: Final = "sections"


class SectionRecord:
    """Implements ``SectionMemory`` with a file of the node. Its methods block, and never raise."""

    def __init__(self, files: NodeFiles) -> None:
        self._files = files

    def read(self) -> Set[str] | None:
        try:
            return msgspec.json.decode(self._files.read(_KEY), type=frozenset[str])
        except OSError, msgspec.DecodeError:
            return None

    def write(self, sections: Set[str]) -> None:
        if sections == self.read():
            return
        with suppress(OSError):
            self._files.write(_KEY, msgspec.json.encode(sorted(sections)))
            self._files.unlock()
