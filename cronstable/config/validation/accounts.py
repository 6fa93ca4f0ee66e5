"""Checks a job's ``user`` and ``group`` against this host."""

import os
import re
import sys
from collections.abc import Iterator
from functools import cache
from pathlib import Path
from typing import Final
lazy import pwd  # It exists only on POSIX.

from cronstable.config.problems import LookupProblem, SwitchProblem
from cronstable.model.finding import Problem, Severity
from cronstable.model.job import JobOptions

_SWITCH_CAPABILITIES: Final = 1 << 6 | 1 << 7  # CAP_SETGID and CAP_SETUID


def check_accounts(options: JobOptions) -> Iterator[Problem]:
    """Report an unknown user or group, and warn if this process could not switch to it."""
    for kind, name in (("user", options.user), ("group", options.group)):
        if name is None:
            continue
        number = name if isinstance(name, int) else find_account(kind, name)
        subject = f"the {kind} `{name}`"
        if number is None:
            hint = f"correct the name or create the {kind}; validate with --offline if only the server has it"
            if str(name).isdecimal():
                hint = f"write the number without quotes to name a {kind} id"
            yield LookupProblem((kind,), f"unknown {kind} `{name}`", hint=hint, subject=subject)
        elif isinstance(name, int) and name < 0:
            yield Problem((kind,), f"the {kind} id {name} is negative")
        elif options.enabled and (obstacle := _explain_refused_switch(kind, name, number, options)):
            message, remedy = obstacle
            yield SwitchProblem((kind,), message, Severity.ADVISORY, hint=remedy, subject=subject)


def _explain_refused_switch(kind: str, name: str | int, number: int, options: JobOptions) -> tuple[str, str] | None:
    """Return why each run here would fail to get this user or group, and the remedy."""
    if sys.platform == "win32":
        return None
    is_own = number == (os.geteuid() if kind == "user" else os.getegid())
    if kind == "user" and options.group is None:
        primary = _find_primary_group(name)
        if primary is None and (is_own or os.geteuid() == 0):
            return f"uid {name} has no account here, and so no group", "create the account, or add `group`"
        if is_own and os.geteuid() != 0 and primary != os.getegid():
            message = f"this process runs as gid {os.getegid()}, and cannot switch to the group of user `{name}`"
            return message, "remove `user`, or run the daemon in that group"
    if is_own:
        return None
    if os.geteuid() != 0:
        message = f"only root can run a job as {kind} `{name}`, and this process runs as uid {os.geteuid()}"
        return message, f"run the daemon as root, or remove `{kind}`"
    if not _has_switch_capabilities():
        message = f"this process lacks the capabilities to run a job as {kind} `{name}`"
        return message, f"give the daemon CAP_SETUID and CAP_SETGID, or remove `{kind}`"
    return None


def _find_primary_group(user: str | int) -> int | None:
    try:
        return (pwd.getpwuid(user) if isinstance(user, int) else pwd.getpwnam(user)).pw_gid
    except KeyError, OverflowError:
        return None


@cache
def _has_switch_capabilities() -> bool:
    """Return False if a container or a unit has taken from root the right to change its ids."""
    try:
        found = re.search(rb"CapEff:\s*(\w+)", Path("/proc/self/status").read_bytes())
    except OSError:
        return True  # Only Linux has capabilities.
    return found is None or int(found[1], 16) & _SWITCH_CAPABILITIES == _SWITCH_CAPABILITIES


def is_other_user(user: str | int | None) -> bool:
    """Return True if a job's ``user`` is an ordinary user: neither root nor the user of this process."""
    if user is None or sys.platform == "win32":
        return False
    uid = user if isinstance(user, int) else find_account("user", user)
    return uid not in (0, os.geteuid())


def find_account(kind: str, name: str) -> int | None:
    """Return the id of the named ``user`` or ``group``, or None if this host has no such account."""
    try:
        # Imported here, because this module exists only on POSIX.
        from grp import getgrnam

        return pwd.getpwnam(name).pw_uid if kind == "user" else getgrnam(name).gr_gid
    except KeyError, ImportError, ValueError:
        return None
