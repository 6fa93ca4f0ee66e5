"""Describes how the cron daemons of Debian, Red Hat and Alpine differ. The rules are pure."""

from __future__ import annotations

import os
import re
import stat
from typing import Final

from msgspec import Struct

from cronstable.plugin.text_files import split_lines

_VALUE: Final = r"(?:[0-9]+|[A-Za-z]{3,})"
_DEBIAN_ITEM: Final = rf"(?:{_VALUE}|(?:\*|{_VALUE}-{_VALUE})(?:/[0-9]+)?)"
_DEBIAN_COLUMN: Final = rf"{_DEBIAN_ITEM}(?:,{_DEBIAN_ITEM})*"
_DEBIAN_NICKNAME: Final = "@(?:reboot|yearly|annually|monthly|weekly|daily|midnight|hourly)"
_DEBIAN_LINE: Final = re.compile(
    rf"\s*(?:#.*|[^\s=]+\s*=\s*\S.*|(?:{_DEBIAN_NICKNAME}|(?:{_DEBIAN_COLUMN}\s+){{4}}{_DEBIAN_COLUMN})\s+\S.*)?"
)
"""A comment, a variable with a value, a job without the extensions of other crons, or a blank line."""


class Cron(Struct, frozen=True):
    """One cron daemon.

    ``spool``: the folder of the users' crontabs. ``path``: a job's default ``PATH``. ``variable_files``: the files that
    PAM reads for each job, of which the last wins. ``ignored_names`` matches the names that it skips in /etc/cron.d.
    """

    spool: str
    path: str
    variable_files: tuple[str, ...]
    ignored_names: str


DEBIAN: Final = Cron(
    "/var/spool/cron/crontabs", "/usr/bin:/bin", ("/etc/environment", "/etc/default/locale"), r".*[^A-Za-z0-9_-].*"
)
CRONIE: Final = Cron("/var/spool/cron", "/usr/bin:/bin", ("/etc/environment",), r"[.#].*|.*(~|\.rpm(save|orig|new))")
SERVICE_PATH: Final = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
"""The ``PATH`` of a cron that passes its own on."""
BUSYBOX: Final = Cron("/etc/crontabs", SERVICE_PATH, (), ".*")


def explain_refused_file(cron: Cron, info: os.stat_result, owner_id: int | None) -> str | None:
    """Return why cron skips a file, or None. ``owner_id`` is that of a crontab's user, or None for a system file."""
    mode = stat.S_IMODE(info.st_mode)
    allowed_owners = (0,) if cron is BUSYBOX else (0, owner_id)
    if info.st_uid not in allowed_owners:
        return f"it belongs to uid {info.st_uid}"
    if cron is BUSYBOX:
        return None
    if cron is CRONIE:
        is_mode_allowed = mode & 0o7533 == 0o400
    elif owner_id is None:
        is_mode_allowed = not mode & 0o022
    else:
        is_mode_allowed = mode == 0o600
    return None if is_mode_allowed else f"it has the mode {mode:04o}"


def find_refused_line(cron: Cron, text: str) -> int | None:
    """Return the number of a line because of which cron skips the whole file. Only Debian's cron does that."""
    if cron is not DEBIAN:
        return None
    lines = text.split("\n")
    for number, line in enumerate(lines, start=1):
        if not _DEBIAN_LINE.fullmatch(line):
            return number
    has_unended_line = lines[-1].strip()[:1] not in ("", "#")
    return len(lines) if has_unended_line else None


def parse_pam_variables(text: str) -> dict[str, str]:
    """Read a file such as /etc/environment as ``pam_env`` does: ``#`` ends a line, and nothing is expanded."""
    variables = {}
    for line in split_lines(text):
        assignment = line.partition("#")[0].lstrip().removeprefix("export ")
        name, equals, value = assignment.partition("=")
        if value.startswith(("'", '"')):
            value = re.sub("""^['"]|['"]$""", "", value)
        if equals and re.fullmatch(r"[A-Za-z_]\w*", name, re.ASCII):
            variables[name] = value
    return variables
