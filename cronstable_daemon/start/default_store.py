"""Gives each daemon without ``state`` a deployment of its own in the default store, and finds it for commands.

Several daemons can share a state directory. In one deployment, each would take the other's jobs for removed ones. So
each deployment has an owner file, which describes the configuration that uses it. The daemon locks that file until
it hands over. ``lifecycle/README.md`` has the limits.
"""

import fcntl
import logging
import os
import socket
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from itertools import count
from operator import itemgetter
from pathlib import Path
from typing import BinaryIO, Final

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from cronstable.config.model import Config, LoadResult, StateConfig
from cronstable.model.crontab_lines import is_named_by_line
from cronstable.system.node_files import locate_default_store, open_in_place, try_lock
from cronstable_daemon.lifecycle.identity import DEFAULT_DEPLOYMENT, hash_variables, name_jobs_in_store
from cronstable_daemon.system.directory_names import DirectoryNames, has_taken_names

FIRST_DEPLOYMENT: Final = DEFAULT_DEPLOYMENT
"""A written ``state`` has this deployment too, so it continues the data."""
_SUFFIX: Final = ".owner"


class Owner(Struct, frozen=True):
    """A configuration: its path, the names of its jobs, and a hash of the variables that the jobs use."""

    path: str = ""
    jobs: frozenset[str] = frozenset()
    variables: str = ""

    @classmethod
    def of(cls, config: Config | None, path: str, environ: Mapping[str, str]) -> Owner:
        """Describe the configuration at ``path``. It is None if it has errors."""
        # Links stay unresolved, because each deployment may point them at a new folder.
        path = ascii(os.path.abspath(path))  # JSON cannot hold every file name.
        if config is None:
            return cls(path)
        return cls(path, frozenset(ascii(job.name) for job in config.jobs), hash_variables(config, environ))

    def resembles(self, other: Owner) -> bool:
        """Return True if at least half the jobs of one of them are the other's too."""
        shared = len(self.jobs & other.jobs)
        return shared > 0 and 2 * shared >= min(len(self.jobs), len(other.jobs))


def rank_deployments(owners: Mapping[str, Owner], own: Owner) -> list[str]:
    """Return the deployments that a configuration may have used before an edit or a move, the likeliest first.

    In a tie, the order of ``owners`` decides.
    """
    scores = {}
    for name, owner in owners.items():
        is_same_path = owner.path == own.path
        has_same_variables = owner.variables == own.variables
        shared_jobs = len(owner.jobs & own.jobs)
        # Tenants get an edit one after the other, so another's jobs can be nearer than a tenant's own former ones.
        is_same_tenant = (is_same_path, has_same_variables) if own.resembles(owner) else (False, False)
        is_unknown = not owner.path
        if is_unknown or is_same_path or shared_jobs:
            scores[name] = (owner == own, is_same_tenant, shared_jobs, is_same_path, owner.jobs == own.jobs)
    return sorted(scores, key=scores.__getitem__, reverse=True)


def is_successor(config: Config, own: Owner, owner: Owner) -> bool:
    """Return True if a configuration is the next release of a running daemon's, and not that of another service."""
    if own == owner:
        return True
    for job in config.jobs:
        # Unrelated services often have the same helper for manual starts, or a line with the same number.
        is_telling = job.options.enabled and not job.schedule.manual
        if is_named_by_line(job) and own.path != owner.path:
            continue
        if ascii(job.name) in owner.jobs and (is_telling or own.jobs == owner.jobs):
            return own.resembles(owner)
    return False


def _list_candidates(owners: Mapping[str, Owner], own: Owner, *, skips_first: bool) -> Iterator[str]:
    """Yield the deployments that a daemon may have used, and then new ones without end."""
    yield from rank_deployments(owners, own)
    if FIRST_DEPLOYMENT not in owners and not skips_first:
        yield FIRST_DEPLOYMENT
    for number in count(2):
        if (name := f"{FIRST_DEPLOYMENT}-{number}") not in owners:
            yield name


def read_owners(state: StateConfig) -> dict[str, Owner]:
    """Return the owner of each deployment: those in use first, and then the last used first.

    A file that cannot be read gives an empty owner.
    """
    found = []
    for path in sorted(_get_directory(state).glob(f"*{_SUFFIX}")):
        owner, use = Owner(), (False, 0.0)
        with suppress(OSError, msgspec.DecodeError), open(path, "rb") as file:
            is_in_use = not try_lock(file, fcntl.LOCK_EX)
            use = (is_in_use, os.fstat(file.fileno()).st_mtime)
            owner = msgspec.json.decode(file.read(), type=Owner)
        found.append((use, path.stem, owner))
    found.sort(key=itemgetter(0), reverse=True)
    return {name: owner for _, name, owner in found}


def select_deployment(state: StateConfig, name: str) -> StateConfig:
    """Return the default store with this ``deploymentId``."""
    if name == FIRST_DEPLOYMENT:
        return state
    section = {**state.section, "deploymentId": name}
    return replace(state, section=section, settings=state.backend.parse(section) if state.backend.parse else section)


def _get_directory(state: StateConfig) -> Path:
    return Path(str(state.section["path"]))


@contextmanager
def _take_turn(directory: Path) -> Iterator[None]:
    """Let one daemon at a time choose. Two that start together would otherwise both find the directory empty."""
    descriptor = os.open(directory, os.O_RDONLY | os.O_DIRECTORY)
    try:
        with suppress(OSError):  # A share may have no locks for directories.
            fcntl.flock(descriptor, fcntl.LOCK_EX)
        yield
    finally:
        os.close(descriptor)


class DefaultStore:
    """The default store of one daemon. Its methods block. The deployment stays the same until the daemon exits.

    This is an ``OwnerFile``. Only the daemon that has locked the file writes it, so a standby leaves no trace.
    """

    def __init__(self, config_path: str, environ: Mapping[str, str], log: logging.Logger) -> None:
        self._config_path = config_path
        self._environ = environ
        self._log = log
        self._deployment: str | None = None
        self._file: BinaryIO | None = None  # the owner file, which holds the lock
        self._is_locked = False
        self._recorded: Owner | None = None
        self._own: Owner | None = None  # what the file is to say, or None with a written `state`
        self._is_given_up = False
        self._has_had_section = False  # A reload may remove a written `state`.

    def locate(self, environ: Mapping[str, str]) -> str | None:
        """Return the store's path for the loader, or None if this daemon has no default store."""
        if self._is_given_up:
            return None
        path = locate_default_store(environ)
        if path is None and environ.get("STATE_DIRECTORY"):
            self._give_up("STATE_DIRECTORY does not begin with an absolute path")
        return path

    def load(self, read: Callable[[], LoadResult]) -> LoadResult:
        """Call ``read``, whose loader uses ``locate``, and put this daemon's deployment into the result."""
        result = read()
        config = result.config
        if config is None or config.state is None:
            return result
        if not config.state.is_default:
            self._has_had_section = True
            self._own = None
            return result
        own = Owner.of(config, self._config_path, self._environ)
        if self._deployment is None:
            self._deployment = self._choose(config, config.state, own)
        if self._deployment is None:
            return read()  # This load says which keys lack the store.
        self._update(config, own)
        return replace(result, config=replace(config, state=select_deployment(config.state, self._deployment)))

    def take(self) -> bool:
        if self._file is None or self._own is None or self._is_locked:
            return True
        if try_lock(self._file, fcntl.LOCK_EX):
            self._is_locked = True
            self._record()
            return True
        # A daemon of release 3.0 has a shared lock until it exits, and no names in the directory.
        has_shared_lock = try_lock(self._file, fcntl.LOCK_SH)
        try_lock(self._file, fcntl.LOCK_UN)
        return not has_shared_lock

    def release(self) -> None:
        if self._file is not None:
            self._is_locked = False
            try_lock(self._file, fcntl.LOCK_UN)

    def _choose(self, config: Config, state: StateConfig, own: Owner) -> str | None:
        """Return the deployment, or None if the daemon must do without the store."""
        directory = _get_directory(state)
        name = FIRST_DEPLOYMENT
        try:
            directory.mkdir(0o700, parents=True, exist_ok=True)
            with _take_turn(directory):
                owners = read_owners(state)
                for name in _list_candidates(owners, own, skips_first=self._has_neighbour(config, directory)):
                    if self._open(directory / f"{name}{_SUFFIX}", config, own, owners.get(name, Owner())):
                        break
        except OSError as error:
            # A store with data has a fault, which it reports itself until somebody mends it.
            if not os.path.isdir(directory / name):
                self._give_up(f"user {os.geteuid()} cannot write {directory} ({error.strerror})")
                return None
        return name

    def _has_neighbour(self, config: Config, directory: Path) -> bool:
        """Return True if a daemon with other jobs uses the directory. A written ``state`` leaves no owner file."""
        if self._has_had_section or not has_taken_names(directory):
            return False
        own_names = name_jobs_in_store(config, config.name_node(socket.gethostname()))
        return DirectoryNames().find(str(directory), list(own_names)) is None

    def _open(self, path: Path, config: Config, own: Owner, owner: Owner) -> bool:
        """Open an owner file. Return False if its deployment is in use by a daemon that this one does not replace."""
        file = open(path, "wb", buffering=0, opener=open_in_place)  # noqa: SIM115 - holds the lock
        self._is_locked = try_lock(file, fcntl.LOCK_EX)
        if not (self._is_locked or is_successor(config, own, owner)):
            file.close()
            return False
        self._file = file
        self._own = owner if owner.path else None
        self._update(config, own)
        return True

    def _update(self, config: Config, own: Owner) -> None:
        is_incomplete = config.lacks_jobs and self._own is not None
        if not is_incomplete:
            self._own = own
        self._record()

    def _record(self) -> None:
        """Write the file if it has changed, and once in any case, because its time shows the last use."""
        if self._file is None or not self._is_locked or self._own == self._recorded:
            return
        with suppress(OSError):  # The store reports a full disk, and the next load tries again.
            self._file.seek(0)
            self._file.write(msgspec.json.encode(self._own))
            self._file.truncate()
            os.fsync(self._file.fileno())
            self._recorded = self._own

    def _give_up(self, cause: str) -> None:
        self._is_given_up = True
        self._log.warning(
            "this daemon has no state store, so a restart forgets pauses, retries and history: %s; restart it with a "
            "writable directory in STATE_DIRECTORY, or write `state: {backend: memory}` to do without",
            cause,
        )
