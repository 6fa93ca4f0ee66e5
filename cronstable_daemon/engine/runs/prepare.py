"""Resolves a job's user, environment, working directory and arguments before the spawn."""

import os
import re
import stat
from collections.abc import Callable, Mapping
from functools import partial
from pathlib import PurePath
from typing import Final

from cronstable.config.envfile import read_env_file
from cronstable.model.clock import Seconds
from cronstable.model.job import Job, JobOptions, gets_named_variables
from cronstable.model.run_date import compute_date, get_date
from cronstable.plugin.contract.system import Threads
from cronstable.process.clean_environment import make_clean_environment, undo_locale_coercion
from cronstable.process.os_text import to_os_variables
from cronstable.process.spawn import SpawnFailed, SpawnSpec
from cronstable.process.user import ProcessUser, UserSwitchError, read_own_variables, resolve_process_user
from cronstable.system.mounts import FILE_LANE
from cronstable.system.text_files import read_secret_file
from cronstable_daemon.engine.memory.request import RunRequest

LOOKUP_TIMEOUT: Seconds = 10.0
"""The timeout of each file or account lookup before the spawn."""
_SETS_LANG: Final = re.compile(r"(?<![A-Z_])LANG=")


def needs_lookups(options: JobOptions) -> bool:
    """Return True if ``prepare`` may have to wait."""
    has_account = options.user is not None or options.group is not None
    has_paths = bool(options.env_file or options.secret_files or options.working_directory or options.starts_in_home)
    return has_account or has_paths or not options.inherits_environment


def select_inherited(options: JobOptions, environ: Mapping[str, str]) -> Mapping[str, str]:
    """Return the variables that a job starts from, given the daemon's ``environ``."""
    if options.inherits_environment:
        return environ
    inherited = make_clean_environment(environ)
    if gets_named_variables(options):
        inherited.update((name, environ[name]) for name in ("TZ", *options.named_variables) if name in environ)
    return inherited


def add_date(environ: Mapping[str, str], request: RunRequest) -> dict[str, str]:
    """Add the run's date and time zone to ``environ``. Values that the user has set there are kept."""
    date = get_date(request.key) or compute_date(request.job.schedule, request.key.nominal_time)
    # A job may have started this daemon. All runs would then keep that job's date.
    return {**environ, **date.variables} if "CRONSTABLE_RUN_ID" in environ else {**date.variables, **environ}


async def prepare(job: Job, variables: Mapping[str, str], *, environ: Mapping[str, str], threads: Threads) -> SpawnSpec:
    """Build the spawn specification of ``job`` from the run's ``variables`` and the ``environ`` that it inherits.

    Raise ``SpawnFailed`` if the user, the ``env_file``, a secret file or the working directory is unusable.
    """
    options = job.options
    identity = None
    if options.user is not None or options.group is not None:
        identity = await _resolve_user(options.user, options.group, threads)
    # Each source overrides the ones before it.
    env = dict(environ)
    if options.user is None and not options.inherits_environment:
        env.update(await _look_up(threads, read_own_variables, "the account database"))
    if identity is not None:
        env.update(identity.variables)
        identity = identity if identity.needs_switch else None
    of_file = {} if options.env_file is None else await _read_env_file(options.env_file, threads)
    secrets = await read_secret_variables(job, threads) if options.secret_files else {}
    own = dict(to_os_variables((*of_file.items(), *options.environment, *secrets.items(), *variables.items())))
    if "LANG" in own or _SETS_LANG.search(str(job.command)):
        undo_locale_coercion(env)
    env.update(own)
    directory = options.working_directory
    if directory is not None:
        directory = await _expand_home(directory, identity, threads)
    if directory is not None and identity is None:
        # With another user, the exec helper does this check, because that user's access differs from root's.
        await _check_directory(directory, threads)
    if options.starts_in_home:
        directory = await _find_usable_home(env, identity, threads)
    command = job.command
    return SpawnSpec(
        argv=(options.shell or "/bin/sh", "-c", command) if isinstance(command, str) else command,
        env=env,
        cwd=directory,
        capture_stdout=options.capture_stdout,
        capture_stderr=options.capture_stderr,
        identity=identity,
    )


async def read_secret_variables(job: Job, threads: Threads) -> dict[str, str]:
    """Return the job's variables that come ``fromFile``. Raise ``SpawnFailed`` if a file is unusable."""
    return {name: await _read_secret(name, path, threads) for name, path in job.options.secret_files}


async def _resolve_user(user: str | int | None, group: str | int | None, threads: Threads) -> ProcessUser:
    try:
        return await _look_up(
            threads,
            lambda: resolve_process_user(user, group, effective_uid=os.geteuid(), effective_gid=os.getegid()),
            "the account database",
        )
    except UserSwitchError as error:
        raise SpawnFailed(str(error)) from error


async def _expand_home(directory: str, user: ProcessUser | None, threads: Threads) -> str:
    """Replace ``~`` or ``~NAME``. A home is looked up for each run, like the job's user."""
    if not directory.startswith("~") or "\0" in directory:
        return directory
    names_no_user = directory.partition("/")[0] == "~"
    if names_no_user and user is not None and user.uid not in (None, os.geteuid()):
        home = dict(user.variables).get("HOME")
        if not home:
            raise SpawnFailed(f"cannot enter the working directory {directory!r}: uid {user.uid} has no home")
        return home + directory[1:]
    return await _look_up(threads, lambda: os.path.expanduser(directory), "the account database")


async def _find_usable_home(env: Mapping[str, str], user: ProcessUser | None, threads: Threads) -> str | None:
    """Return the run's home, or None if it has none that it can enter. Debian's cron also runs such a job."""
    try:
        home = env.get("HOME") or await _expand_home("~", user, threads)
        # A container gives HOME=/ to a user without an account.
        if home == "/" or not os.path.isabs(home):
            return None
        can_enter = await _look_up(threads, partial(_can_enter, home, user), f"the home {home!r}", home)
    except SpawnFailed, OSError, ValueError:
        return None
    return home if can_enter else None


def _can_enter(path: str, user: ProcessUser | None) -> bool:
    """The daemon cannot try it as another user, so the modes of the directory and its parents decide for that user."""
    if not os.path.isdir(path):
        return False
    if user is None or not user.uid:
        return os.access(path, os.X_OK)
    real = PurePath(os.path.realpath(path))
    return all(_may_search(os.stat(each), user) for each in (real, *real.parents))


def _may_search(directory: os.stat_result, user: ProcessUser) -> bool:
    if directory.st_uid == user.uid:
        return bool(directory.st_mode & stat.S_IXUSR)
    if directory.st_gid in (user.gid, *user.groups):
        return bool(directory.st_mode & stat.S_IXGRP)
    return bool(directory.st_mode & stat.S_IXOTH)


async def _read_env_file(path: str, threads: Threads) -> Mapping[str, str]:
    """Read an env file. It is read for each run, so a change needs no reload."""
    try:
        return await _look_up(threads, lambda: read_env_file(path), f"env_file {path!r}", path)
    except (OSError, ValueError) as error:
        reason = getattr(error, "strerror", None) or str(error)
        raise SpawnFailed(f"env_file {path!r} cannot be used: {reason}") from error


async def _read_secret(name: str, path: str, threads: Threads) -> str:
    """Read the value of a variable. It is read for each run, so a rotated secret applies at once."""
    what = f"the file {path!r} of the variable {name}"
    try:
        value = await _look_up(threads, lambda: read_secret_file(path), what, path)
    except OSError as error:
        raise SpawnFailed(f"{what} cannot be read: {error.strerror}") from None
    if not value or "\0" in value:
        raise SpawnFailed(f"{what} {'contains a NUL character' if value else 'is empty'}")
    return value


async def _check_directory(path: str, threads: Threads) -> None:
    try:
        await _look_up(threads, lambda: os.stat(path), f"the working directory {path!r}", path)
    except OSError as error:
        raise SpawnFailed(f"cannot enter the working directory {path!r}: {error.strerror or error}") from error


async def _look_up[T](threads: Threads, call: Callable[[], T], what: str, path: str | None = None) -> T:
    lane = "spawn" if path is None else f"spawn{FILE_LANE}{path}"
    try:
        return await threads.run(call, timeout=LOOKUP_TIMEOUT, lane=lane)
    except TimeoutError:
        raise SpawnFailed(f"{what} did not answer within {LOOKUP_TIMEOUT:g} s") from None
