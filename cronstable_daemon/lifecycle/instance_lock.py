"""Keeps two daemons of this machine from running the same jobs on the same state. The second is refused, or waits."""

import logging
from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import partial
from typing import Final, Protocol

from attrs import define
from msgspec import Struct
from msgspec.structs import replace

from cronstable.config import Config
from cronstable.model.clock import Clock, Seconds
from cronstable.plugin.contract.system import Threads
from cronstable_daemon.lifecycle.identity import DaemonNames
from cronstable_daemon.system.directory_names import DirectoryNames
from cronstable_daemon.system.machine_names import Holder, MachineNames

LOOKUP_TIMEOUT: Final[Seconds] = 2.0
LOCK_TIMEOUT: Final[Seconds] = 10.0
"""A daemon that gives up starts beside the other one, so this allows for a container with little CPU time."""
RETRIES: Final = 10
RETRY_DELAY: Final[Seconds] = 0.1


class OwnerFile(Protocol):
    """The file that says which daemon uses a deployment of the default store."""

    def take(self) -> bool:
        """Lock the file if it is free. Return False if its holder has no names for its jobs. This blocks."""

    def release(self) -> None:
        """Unlock the file. This does not block."""


class Conflict(Struct, frozen=True):
    """Another daemon that holds one of this daemon's names, and the ``job`` that both have, if that is known.

    ``directory`` is the state directory, if this daemon can stand by for the other one.
    """

    holder: Holder
    job: str | None = None
    directory: str | None = None


@define(kw_only=True, eq=False, repr=False, slots=False)
class InstanceLock:
    """Holds the daemon's names from its start until it hands over. Without them, the daemon runs unprotected.

    ``service_uid`` is the daemon's user if a service manager has started it, and otherwise None.
    ``is_typed``: a person has started it in a terminal, and would rather see a refusal than wait.
    """

    _list_names: Callable[[Config], DaemonNames]
    _read_environ: Callable[[int], Mapping[str, str]]
    _machine: MachineNames
    _directory: DirectoryNames
    _own_name: DirectoryNames  # held while this daemon finishes its runs after the handover
    _owner_file: OwnerFile
    _service_uid: int | None
    _is_typed: bool
    _threads: Threads
    _clock: Clock
    _log: logging.Logger

    def __attrs_post_init__(self) -> None:
        self._names = DaemonNames(())
        self._named: Config | None = None
        self._is_released = False
        self._has_warned = False
        self._taken_at: float | None = None  # the wall time at which the start got the names in the directory
        self.awaited: Conflict | None = None
        """The daemon for which this one stands by."""

    async def acquire(self, config: Config) -> str | None:
        """Take the names at the start, or set ``awaited``. Return why the daemon must not start, or None."""
        conflict = await self._take(config, is_starting=True)
        for _ in range(RETRIES):
            if conflict is not None and not self._can_wait_for(conflict):
                # The other daemon may have a stop signal that it has not handled yet.
                await self._clock.sleep(RETRY_DELAY)
                conflict = await self._take(config, is_starting=True)
        if conflict is None:
            return None
        if self._can_wait_for(conflict):
            self.awaited = conflict
            return None
        if self._service_uid is not None and conflict.holder.uid not in (0, self._service_uid):
            # Any user can take a name, and must not be able to keep the service from starting.
            self._log_conflict(conflict)
            return None
        self.stop()
        self._release_directory()
        return (
            f"{_describe(conflict)}, so this one starts nothing. 'cronstable status' shows its jobs, and 'cronstable "
            "try' tests an edited job. To run both, give each a state of its own. Without `state`, you can "
            "instead put a variable that tells them apart into a job's 'environment', with a value like ${TENANT}"
        )

    def _can_wait_for(self, conflict: Conflict) -> bool:
        return conflict.directory is not None and not self._is_typed

    async def try_again(self, config: Config) -> None:
        """Take the names in the state directory if they are free now, and then clear ``awaited``."""
        with suppress(OSError):  # This includes the timeout. In doubt, the other daemon is still there.
            await self._update_names(config)
            self.awaited = await self._take_in_directory(is_starting=True)

    async def follow(self, config: Config) -> None:
        """Hold the names of the configuration in force. Call this after each check for a reload."""
        if (conflict := await self._take(config, is_starting=False)) is not None:
            self._log_conflict(conflict)

    def stop(self) -> None:
        """Let the next daemon of this machine start. It stands by until ``hand_over``."""
        self._is_released = True
        self._machine.keep_only(())
        if not self._names.can_stand_by:
            self._release_directory()

    async def hand_over(self, token: str) -> None:
        """Let the next daemon take over. Until this one exits, ``is_finishing`` is True for its ``token``."""
        if self._names.can_stand_by and self._names.directory is not None:
            with suppress(OSError):  # The next daemon then judges the runs by the heartbeat of their list.
                await self._run_in_thread(partial(self._own_name.take, self._names.directory, [token]))
        self._release_directory()

    async def is_finishing(self, token: str) -> bool:
        """Return True if the daemon with this token has handed over, and is still alive. Raise ``OSError`` in doubt."""
        if not self._names.can_stand_by or self._names.directory is None:
            return False
        return await self._run_in_thread(partial(self._directory.find, self._names.directory, [token])) is not None

    def get_alone_since(self, job: str) -> float | None:
        """Return since when no other daemon can start the job on this store, or None if the names do not show that."""
        is_locked = self._names.can_stand_by and self._directory.is_only_holder
        return self._taken_at if is_locked and job in self._names.jobs.values() else None

    def _release_directory(self) -> None:
        self._owner_file.release()
        self._directory.release()

    async def _run_in_thread[T](self, call: Callable[[], T]) -> T:
        return await self._threads.run(call, timeout=LOCK_TIMEOUT, lane="instance-lock")

    async def _update_names(self, config: Config) -> None:
        if config is not self._named:
            self._names = await self._run_in_thread(partial(self._list_names, config))
            self._named = config

    async def _take(self, config: Config, *, is_starting: bool) -> Conflict | None:
        try:
            await self._update_names(config)
            if self._is_released:
                return None
            conflict = await self._take_on_machine(is_starting=is_starting)
            return conflict or await self._take_in_directory(is_starting=is_starting)
        except OSError as error:
            if not self._has_warned:
                self._log.warning("a second daemon with these jobs would not be noticed: %r", error)
            self._has_warned = True
            return None

    async def _take_on_machine(self, *, is_starting: bool) -> Conflict | None:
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
                conflict = conflict or Conflict(holder, self._names.jobs.get(name))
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

    async def _take_in_directory(self, *, is_starting: bool) -> Conflict | None:
        names = self._names
        if names.directory is None:
            self._directory.release()
            return None
        if not is_starting:
            # A running daemon keeps all its names, so that no standby takes over beside it.
            await self._run_in_thread(self._owner_file.take)
            name = await self._run_in_thread(partial(self._directory.take, names.directory, names.in_directory))
            return None if name is None else Conflict(Holder(), names.jobs.get(name))
        conflict = await self._run_in_thread(partial(self._take_if_free, names, names.directory))
        self._taken_at = self._clock.now().wall if conflict is None else None
        return conflict

    def _take_if_free(self, names: DaemonNames, directory: str) -> Conflict | None:
        """Take all names in the directory, or none. This blocks."""
        conflict = Conflict(Holder(), directory=directory if names.can_stand_by else None)
        self._directory.release()  # A call that timed out may have taken them.
        # A name is not even taken for a moment while it has a holder, who would log that as a conflict.
        name = self._directory.find(directory, names.in_directory)
        if name is None and not self._owner_file.take():
            return conflict
        name = name or self._directory.take(directory, names.in_directory)
        if name is None:
            return None
        self._directory.release()
        return replace(conflict, job=names.jobs.get(name))

    def _log_conflict(self, conflict: Conflict) -> None:
        self._log.error("%s; jobs can run twice until you stop one of the two", _describe(conflict))


def _describe(conflict: Conflict) -> str:
    holder = conflict.holder
    process = "an unknown process, perhaps in another container" if holder.pid is None else f"process {holder.pid}"
    if holder.uid is not None:
        process += f" (uid {holder.uid})"
    jobs = "some of these jobs" if conflict.job is None else f"the job {conflict.job}"
    return f"a daemon with {jobs} and the same state is already running as {process}"
