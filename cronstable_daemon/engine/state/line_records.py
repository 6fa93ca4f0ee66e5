"""Stores which command each name of a crontab job has stood for, so that a restart notices an edit."""

from typing import Final

from msgspec import to_builtins

from cronstable.config.loaded import LoadedConfig
from cronstable.model.clock import Clock
from cronstable.model.crontab_lines import KeyHistory
from cronstable_daemon.engine.state.client import StateClient
from cronstable_daemon.engine.state.rules.records import WriteKind
from cronstable_daemon.model.decoding import decode_as

STREAM: Final = "roster/lines"
MAX_BYTES: Final = 900_000
_BYTES_PER_KEY: Final = 64


class LineRecords:
    """Loads the lines of crontabs into ``LoadedConfig.names``, and keeps their history in the state store."""

    def __init__(self, *, loaded: LoadedConfig, state: StateClient, clock: Clock) -> None:
        self._loaded = loaded
        self._state = state
        self._clock = clock
        self._generation = 0  # of the store that has been read
        self._saved: dict[str, KeyHistory] = {}
        self.load()

    def load(self) -> None:
        """Put the current jobs into force."""
        self._loaded.names.load_lines(self._loaded.jobs, self._clock.now().wall)
        if self._generation:
            self._save()

    async def restore(self, generation: int) -> bool:
        """Read the stored history, once for each ``generation`` of the store. Return False without an answer."""
        may_have_lines = self._loaded.names.lines.keys or self._loaded.config.lacks_jobs
        if generation == self._generation or not may_have_lines:
            return True
        if (newest := await self._state.newest(STREAM)) is None:
            return False
        if generation != self._generation:
            self._generation = generation
            self._saved = decode_as(dict[str, KeyHistory], (newest.record or {}).get("names")) or {}
            self._loaded.names.lines.restore(self._saved)
            self._save()
        return True

    def _save(self) -> None:
        """Store the history if it has changed. If it is too large, the names that were loaded last are kept."""
        names = {}
        size = 0
        for name, keys in sorted(self._loaded.names.lines.history.items(), key=lambda item: -item[1][-1][0]):
            size += len(ascii(name)) + len(keys) * _BYTES_PER_KEY
            if size <= MAX_BYTES:
                names[name] = keys
        if names != self._saved:
            self._saved = names
            record = {"names": names, "at": self._clock.now().wall}
            self._state.write(WriteKind.MANIFEST, STREAM, to_builtins(record), keep=1)
