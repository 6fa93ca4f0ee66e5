"""Keeps a second daemon from starting on this machine, if it has a job, the node name and the state of the first."""

import logging
from collections.abc import Callable, Mapping
from functools import partial
from typing import Final

from attrs import define
from msgspec import Struct

from cronstable.config import Config
from cronstable.model.clock import Clock, Seconds
from cronstable.plugin.contract.system import Threads
from cronstable.system.directory_names import DirectoryNames
from cronstable.system.machine_names import Holder, MachineNames
from cronstable_daemon.lifecycle.identity import DaemonNames

LOOKUP_TIMEOUT: Final[Seconds] = 2.0
RETRIES: Final = 10
RETRY_DELAY: Final[Seconds] = 0.1


class _Conflict(Struct, frozen=True):
    """Another daemon that holds one of this daemon's names, and the ``job`` that both have, if that is known."""

    holder: Holder
    job: str | None = None


@define(kw_only=True, eq=False, repr=False, slots=False)
class InstanceLock:
    """Holds the daemon's names from its start until it begins to stop. Without them, the daemon runs unprotected.

    ``service_uid`` is the daemon's user if a service manager has started it, and otherwise None.
    """

    _list_names: Callable[[Config], DaemonNames]
    _read_environ: Callable[[int], Mapping[str, str]]
    _machine: MachineNames
    _directory: DirectoryNames
    _service_uid: int | None
    _threads: Threads
    _clock: Clock
    _log: logging.Logger

    def __attrs_post_init__(self) -> None:
        self._names = DaemonNames(())
        self._named: Config | None = None
        self._is_released = False
        self._has_warned = False

    async def acquire(self, config: Config) -> str | None:
        """Take the names at the start. Return why the daemon must not start, or None."""
        conflict = await self._take(config, is_starting=True)
        for _ in range(RETRIES):
            if conflict is not None:
                # The other daemon may have a stop signal that it has not handled yet.
                await self._clock.sleep(RETRY_DELAY)
                conflict = await self._take(config, is_starting=True)
        if conflict is None:
            return None
        if self._service_uid is not None and conflict.holder.uid not in (0, self._service_uid):
            # Any user can take a name, and must not be able to keep the service from starting.
            self._log_conflict(conflict)
            return None
        self.release()
        return (
            f"{_describe(conflict)}, so this one starts nothing. 'cronstable status' shows its jobs, and 'cronstable "
            "try' tests an edited job. To run both, give each a state of its own. Without `state`, you can "
            "instead put a variable that tells them apart into a job's 'environment', with a value like ${TENANT}"
        )

    async def follow(self, config: Config) -> None:
        """Hold the names of the configuration in force. Call this after each check for a reload."""
        if (conflict := await self._take(config, is_starting=False)) is not None:
            self._log_conflict(conflict)

    def release(self) -> None:
        """Let the next daemon start."""
        self._is_released = True
        self._machine.keep_only(())
        self._directory.release()

    async def _take(self, config: Config, *, is_starting: bool) -> _Conflict | None:
        try:
            if config is not self._named:
                call = partial(self._list_names, config)
                self._names = await self._threads.run(call, timeout=LOOKUP_TIMEOUT, lane="instance-lock")
                self._named = config
            if self._is_released:
                return None
            return await self._take_on_machine(is_starting=is_starting) or await self._take_in_directory()
        except OSError as error:
            if not self._has_warned:
                self._log.warning("a second daemon with these jobs would not be noticed: %r", error)
            self._has_warned = True
            return None

    async def _take_on_machine(self, *, is_starting: bool) -> _Conflict | None:
        """Return the first conflict. A running daemon still takes its other names, to keep a third daemon out."""
        taken: set[str] = set()
        conflict = None
        try:
            for name in self._names.on_machine:
                holder = await self._take_numbered(name, taken)
                if self._is_released:  # The stop began during the call.
                    return None
                if holder is None:
                    continue
                conflict = conflict or _Conflict(holder, self._names.jobs.get(name))
                if is_starting:
                    break  # Otherwise two daemons that start together could each get some of the names.
            return conflict
        finally:
            self._machine.keep_only(taken)

    async def _take_numbered(self, name: str, taken: set[str]) -> Holder | None:
        """Add a name to ``taken``, or return its holder.

        Independent daemons each hold the name with another number, so that a duplicate of any of them finds its holder.
        """
        number = 0
        while (holder := self._machine.take(f"{name}-{number}")) is not None:
            if not await self._has_other_variables(holder) or self._is_released:
                return holder
            number += 1
        taken.add(f"{name}-{number}")
        return None

    async def _has_other_variables(self, holder: Holder) -> bool:
        """Return True if a variable of the commands has another value in the holder. Return False if in doubt."""
        ours = self._names.command_variables
        if not ours or holder.pid is None:
            return False
        call = partial(self._read_environ, holder.pid)
        try:
            theirs = await self._threads.run(call, timeout=LOOKUP_TIMEOUT, lane="instance-lock-environ")
        except OSError:
            return False
        # A variable that only one side has does not count, because a shell often lacks the service's variables.
        return any(ours[name] != theirs[name] for name in ours.keys() & theirs.keys())

    async def _take_in_directory(self) -> _Conflict | None:
        if self._names.directory is None:
            self._directory.release()
            return None
        call = partial(self._directory.take, self._names.directory, self._names.in_directory)
        is_taken = await self._threads.run(call, timeout=LOOKUP_TIMEOUT, lane="instance-lock")
        if self._is_released:  # The stop began during the call.
            self._directory.release()
            return None
        return None if is_taken else _Conflict(Holder())

    def _log_conflict(self, conflict: _Conflict) -> None:
        self._log.error("%s; jobs can run twice until you stop one of the two", _describe(conflict))


def _describe(conflict: _Conflict) -> str:
    holder = conflict.holder
    process = "an unknown process, perhaps in another container" if holder.pid is None else f"process {holder.pid}"
    if holder.uid is not None:
        process += f" (uid {holder.uid})"
    jobs = "some of these jobs" if conflict.job is None else f"the job {conflict.job}"
    return f"a daemon with {jobs} and the same node name and state is already running as {process}"
