"""Gives each daemon without ``state`` a deployment of its own in the default store, and finds it for commands.

Several daemons can share a state directory. In one deployment, each would take the other's jobs for removed ones. So
each deployment has an owner file, which describes the configuration that uses it. A running daemon locks that file.
``lifecycle/README.md`` has the limits.
"""

import fcntl
import logging
import os
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from itertools import count
from pathlib import Path
from typing import BinaryIO, Final

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from cronstable.config.model import Config, LoadResult, StateConfig
from cronstable.system.directory_names import has_taken_names
from cronstable.system.node_files import locate_default_store, open_in_place, try_lock
from cronstable_daemon.lifecycle.identity import hash_variables

FIRST_DEPLOYMENT: Final = "default"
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
        """Return True if both have the same path, and share most of their jobs."""
        return self.path == other.path and 2 * len(self.jobs & other.jobs) > len(self.jobs | other.jobs)


def rank_deployments(owners: Mapping[str, Owner], own: Owner) -> list[str]:
    """Return the deployments that a configuration may have used before an edit or a move, the likeliest first."""
    has_tenants = sum(map(own.resembles, owners.values())) > 1
    scores = {}
    for name, owner in owners.items():
        is_same_path, shared_jobs = owner.path == own.path, len(owner.jobs & own.jobs)
        has_same_variables = owner.variables == own.variables
        is_other_tenant = has_tenants and not has_same_variables
        is_unknown = not owner.path
        if is_unknown or ((is_same_path or shared_jobs) and not is_other_tenant):
            scores[name] = (is_same_path, shared_jobs, has_same_variables, owner.jobs == own.jobs)
    return sorted(scores, key=scores.__getitem__, reverse=True)


def _list_candidates(owners: Mapping[str, Owner], own: Owner, *, skips_first: bool) -> Iterator[str]:
    """Yield the deployments that a daemon may have used, and then new ones without end."""
    yield from rank_deployments(owners, own)
    if FIRST_DEPLOYMENT not in owners and not skips_first:
        yield FIRST_DEPLOYMENT
    for number in count(2):
        if (name := f"{FIRST_DEPLOYMENT}-{number}") not in owners:
            yield name


def read_owners(state: StateConfig) -> dict[str, Owner]:
    """Return the owner of each deployment. A file that cannot be read gives an empty one."""
    owners = {}
    for file in sorted(_get_directory(state).glob(f"*{_SUFFIX}")):
        try:
            owners[file.stem] = msgspec.json.decode(file.read_bytes(), type=Owner)
        except OSError, msgspec.DecodeError:
            owners[file.stem] = Owner()
    return owners


def select_deployment(state: StateConfig, name: str) -> StateConfig:
    """Return the default store with this ``deploymentId``."""
    if name == FIRST_DEPLOYMENT:
        return state
    section = {**state.section, "deploymentId": name}
    return replace(state, section=section, settings=state.backend.parse(section) if state.backend.parse else section)


def _get_directory(state: StateConfig) -> Path:
    return Path(str(state.section["path"]))


class DefaultStore:
    """The default store of one daemon. Its methods block. The deployment stays the same until the daemon exits."""

    def __init__(self, config_path: str, environ: Mapping[str, str], log: logging.Logger) -> None:
        self._config_path = config_path
        self._environ = environ
        self._log = log
        self._deployment: str | None = None
        self._file: BinaryIO | None = None  # the owner file, which holds the lock
        self._recorded: Owner | None = None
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
            return result
        own = Owner.of(config, self._config_path, self._environ)
        if self._deployment is None:
            self._deployment = self._choose(config.state, own)
        if self._deployment is None:
            return read()  # This load says which keys lack the store.
        is_incomplete = config.lacks_jobs and self._recorded is not None
        if not is_incomplete:
            self._record(own)
        return replace(result, config=replace(config, state=select_deployment(config.state, self._deployment)))

    def _choose(self, state: StateConfig, own: Owner) -> str | None:
        """Return the deployment, or None if the daemon must do without the store."""
        directory = _get_directory(state)
        name = FIRST_DEPLOYMENT
        try:
            directory.mkdir(0o700, parents=True, exist_ok=True)
            owners = read_owners(state)
            # A daemon with a written `state` has no owner file, but holds names against a second daemon.
            has_neighbour = not self._has_had_section and has_taken_names(directory)
            for name in _list_candidates(owners, own, skips_first=has_neighbour):
                if self._take(directory / f"{name}{_SUFFIX}", owners.get(name), own):
                    break
        except OSError as error:
            # A store with data has a fault, which it reports itself until somebody mends it.
            if not os.path.isdir(directory / name):
                self._give_up(f"user {os.geteuid()} cannot write {directory} ({error.strerror})")
                return None
        return name

    def _take(self, path: Path, owner: Owner | None, own: Owner) -> bool:
        """Lock an owner file. Return False if its deployment is in use by a daemon that this one does not replace."""
        file = open(path, "wb", buffering=0, opener=open_in_place)  # noqa: SIM115 - holds the lock
        # A new container may start before the old one has stopped.
        is_replacement = owner is not None and own.resembles(owner) and own.variables == owner.variables
        if not (try_lock(file, fcntl.LOCK_EX) or is_replacement):
            file.close()
            return False
        try_lock(file, fcntl.LOCK_SH)
        self._file, self._recorded = file, owner
        return True

    def _record(self, own: Owner) -> None:
        if self._file is None or own == self._recorded:
            return
        with suppress(OSError):  # The store reports a full disk, and the next load tries again.
            self._file.seek(0)
            self._file.write(msgspec.json.encode(own))
            self._file.truncate()
            os.fsync(self._file.fileno())
            self._recorded = own

    def _give_up(self, cause: str) -> None:
        self._is_given_up = True
        self._log.warning(
            "this daemon has no state store, so a restart forgets pauses, retries and history: %s; restart it with a "
            "writable directory in STATE_DIRECTORY, or write `state: {backend: memory}` to do without",
            cause,
        )
