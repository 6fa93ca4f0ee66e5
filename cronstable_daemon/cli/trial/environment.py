"""Replaces the caller's environment by that of a service."""

import os
import pwd
import re
from collections.abc import Mapping, Sequence, Set
from contextlib import suppress
from dataclasses import replace
from typing import Final

import click

from cronstable.config.crontabs.reader import CAPTURE_STDOUT, LIKE_CRON
from cronstable.config.envfile import read_env_file
from cronstable.model.job import Job
from cronstable.process.clean_environment import STANDARD_PATH

_SERVICE: Final = {"PATH": STANDARD_PATH, "LANG": "C.UTF-8"}
SERVICE_UMASK: Final = 0o022
_KEPT: Final = ("TZ", "TZDIR", LIKE_CRON, CAPTURE_STDOUT)
"""The variables that decide how the configuration is read. ``next`` follows them too."""
_SET_BY_SHELL: Final = frozenset({"PWD", "OLDPWD", "SHLVL", "IFS", "_"})
_OF_LOGIN: Final = re.compile(
    r"(XDG|LC|SUDO|DBUS|GNOME|GTK|QT|KDE|VSCODE|BASH|MOTD|CRONSTABLE)_.*|(TERM|LESS|TMUX|HIST|VIRTUAL_ENV)\w*"
    r"|SSH_(CLIENT|CONNECTION|TTY)|\w*(COLORS?|COLORTERM|DISPLAY|EDITOR|PAGER)|PS\d|HOSTNAME|MAIL|LANGUAGE|VISUAL"
)


def parse_variables(context: click.Context, option: click.Parameter, texts: Sequence[str]) -> dict[str, str]:
    """Return the variables of ``-e``. A name alone stands for the caller's value."""
    variables = {}
    for name, equals, value in (text.partition("=") for text in texts):
        if not name:
            raise click.BadParameter("write NAME or NAME=VALUE")
        if not equals and name not in os.environ:
            raise click.BadParameter(f"{name} is not set here; export it, or write -e {name}=VALUE")
        variables[name] = value if equals else os.environ[name]
    return variables


def build_environment(passed: Mapping[str, str]) -> dict[str, str]:
    """Return what systemd gives to a service of this user, the caller's zone, and the ``passed`` variables."""
    account = {}
    with suppress(KeyError):  # The user of a container may have no account.
        entry = pwd.getpwuid(os.geteuid())
        account = {"HOME": entry.pw_dir, "LOGNAME": entry.pw_name, "USER": entry.pw_name, "SHELL": entry.pw_shell}
    kept = {name: os.environ[name] for name in _KEPT if name in os.environ}
    return {**_SERVICE, **account, **kept, **passed}


def list_withheld(callers: Mapping[str, str], environ: Mapping[str, str]) -> set[str]:
    """Return the names of the caller's variables that have a value, and that ``environ`` lacks."""
    return {name for name, value in callers.items() if value and name not in environ}


def list_own(job: Job) -> set[str]:
    """Return the names of the variables that the job or its shell sets."""
    options = job.options
    own = {*dict(options.environment), *dict(options.secret_files)}
    if options.env_file is not None:
        with suppress(OSError, ValueError):  # The start reports it.
            own.update(read_env_file(options.env_file))
    return own | _SET_BY_SHELL


def list_notable(names: Set[str]) -> list[str]:
    """Return the names without those that every login or desktop has."""
    return sorted(name for name in names if not _OF_LOGIN.fullmatch(name))


def override_variables(job: Job, passed: Mapping[str, str]) -> Job:
    """Let the ``passed`` variables win over the job's own, so that a test database replaces the real one.

    A runner gets only those that its job sets, because it never passes the daemon's environment on.
    """
    options = job.options
    own = dict(options.environment) | dict.fromkeys(dict(options.secret_files))
    given = dict(passed)
    if job.runner is not None:
        given = {name: value for name, value in passed.items() if name in own}
    if replaced := [name for name, value in given.items() if own.get(name, value) != value]:
        click.echo(f"cronstable: -e replaces the job's own {', '.join(replaced)}", err=True)
    if kept_here := [name for name in passed if name not in given]:
        click.echo(f"cronstable: not in the job's `environment`, so not sent along: {', '.join(kept_here)}", err=True)
    files = tuple(pair for pair in options.secret_files if pair[0] not in given)
    environment = tuple((dict(options.environment) | given).items())
    return replace(job, options=replace(options, environment=environment, secret_files=files))


def swap_environment(environ: Mapping[str, str]) -> dict[str, str]:
    """Make ``environ`` that of this process, where runners look for their settings. Return the former one."""
    former = dict(os.environ)
    os.environ.clear()
    os.environ.update(environ)
    return former
