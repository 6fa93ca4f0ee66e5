"""Keeps a few facts of the store in a file beside the node's file, for a daemon that starts while the store is down."""

import json
import logging
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Final, Literal

import anyio
from attrs import define
from msgspec import Struct, to_builtins

from cronstable.config.loaded import LoadedConfig
from cronstable.model.clock import Seconds
from cronstable.plugin.contract.system import Threads
from cronstable.plugin.descriptors import Capability
from cronstable.system.node_files import LANE, NodeFiles
from cronstable.system.wakeup import EventWakeup
from cronstable_daemon.model.decoding import decode_as

TIMEOUT: Final[Seconds] = 5.0
RETRY_DELAY: Final[Seconds] = 15.0


class _Content(Struct, frozen=True):
    """The file. Its ``owner`` is a hash of the node's name and of the places of its stores."""

    version: Literal[1]
    owner: str
    parts: dict[str, object]


@define(kw_only=True, eq=False, repr=False, slots=False)
class NodeCopy:
    """Holds the parts of the copy, and writes the file when one has changed. A daemon without a store has no file."""

    _loaded: LoadedConfig
    _name_owner: Callable[[], str]
    _files: NodeFiles | None
    _threads: Threads
    _log: logging.Logger

    def __attrs_post_init__(self) -> None:
        self._parts: dict[str, object] = {}
        self._written: _Content | None = None
        self._has_failed = False
        self._is_read = False
        self._read_lock = anyio.Lock()
        self._changed = EventWakeup()

    @property
    def has_state_store(self) -> bool:
        """True if the configuration has a state store that outlasts the daemon."""
        state = self._loaded.config.state
        return state is not None and state.backend.name != "memory"

    @property
    def has_claim_log(self) -> bool:
        """True if the configuration has an election with a claim log."""
        cluster = self._loaded.config.cluster
        return cluster is not None and Capability.OCCURRENCE_CLAIMS in cluster.backend.capabilities

    @property
    def _is_used(self) -> bool:
        return self.has_state_store or self.has_claim_log

    async def read(self) -> None:
        """Read what the previous daemon has left. Call this before the first ``put``. Only one call reads."""
        async with self._read_lock:
            if not self._is_read:
                await self._read_file()
                self._is_read = True

    async def _read_file(self) -> None:
        if self._files is None or not self._is_used:
            return
        owner = self._name_owner()
        with suppress(OSError, ValueError):  # The file is absent or damaged.
            data = await self._threads.run(partial(self._files.read_copy, owner), timeout=TIMEOUT, lane=LANE)
            content = decode_as(_Content, json.loads(data))
            if content is not None and content.owner == owner:
                self._written = content
                self._parts = dict(content.parts)

    def get[T: Struct](self, part: str, kind: type[T]) -> T | None:
        """Return a part, or None if it is absent or damaged."""
        found = self._parts.get(part)
        return found if isinstance(found, kind) else decode_as(kind, found)

    def put(self, part: str, value: Struct) -> None:
        """Replace a part, and have ``run`` write the file."""
        if not self._is_used:
            return
        # An equal part stays as it was read from the file, so that `write` sees no change.
        if value != self.get(part, type(value)):
            self._parts[part] = value
        self._changed.set()

    async def run(self) -> None:
        """Write the file after each change, until cancelled."""
        while True:
            await self._changed.wait(RETRY_DELAY if self._has_failed else None)
            self._changed.clear()
            await self.write()

    async def write(self) -> bool:
        """Write the file, unless it is up to date. Return True if it has all parts."""
        if self._files is None or not self._is_used:
            return False
        content = _Content(1, self._name_owner(), dict(self._parts))
        if content == self._written:
            return True
        self._written = None  # A write that fails or is cancelled leaves the file in doubt.
        write = partial(self._files.replace_copy, content.owner, json.dumps(to_builtins(content)).encode())
        try:
            await self._threads.run(write, timeout=TIMEOUT, lane=LANE)
        except OSError as error:
            if not self._has_failed:
                self._log.info(
                    "a start without the store would not know the pauses, because this node cannot write its copy "
                    "(%s); set STATE_DIRECTORY to a writable directory that lasts",
                    str(error) or "the disk does not answer",
                )
            self._has_failed = True
        else:
            self._written = content
            self._has_failed = False
        return not self._has_failed
