"""Checks a job's ``user`` and ``group`` against this host."""

import os
import sys
from collections.abc import Iterator

from cronstable.config.problems import LookupProblem, MachineProblem
from cronstable.model.finding import Problem, Severity
from cronstable.model.job import JobOptions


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
        elif options.enabled and not _can_become(kind, number):
            message = f"only root can run a job as {kind} `{name}`, and this process runs as uid {os.geteuid()}"
            hint = f"run the daemon as root, or remove `{kind}`"
            yield MachineProblem((kind,), message, Severity.ADVISORY, hint=hint, subject=subject)


def _can_become(kind: str, number: int) -> bool:
    return sys.platform == "win32" or os.geteuid() == 0 or number == (os.geteuid() if kind == "user" else os.getegid())


def is_other_user(user: str | int | None) -> bool:
    """Return True if a job's ``user`` is an ordinary user: neither root nor the user of this process."""
    if user is None or sys.platform == "win32":
        return False
    uid = user if isinstance(user, int) else find_account("user", user)
    return uid not in (0, os.geteuid())


def find_account(kind: str, name: str) -> int | None:
    """Return the id of the named ``user`` or ``group``, or None if this host has no such account."""
    try:
        # Imported here, because these modules exist only on POSIX.
        from grp import getgrnam
        from pwd import getpwnam

        return getpwnam(name).pw_uid if kind == "user" else getgrnam(name).gr_gid
    except KeyError, ImportError, ValueError:
        return None
