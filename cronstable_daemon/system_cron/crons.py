"""Describes which files and settings the cron daemons of Debian, Red Hat and Alpine read. The rules are pure."""

import os
import re
import stat
from collections.abc import Container, Mapping
from enum import Enum
from typing import Final

from msgspec import Struct

from cronstable.system.text_files import split_lines
from cronstable_daemon.system_cron.reasons import Doubt


class Cron(Enum):
    """A cron daemon. The value is its usual folder for the users' crontabs."""

    # On Alpine, Debian's folder is a link to BusyBox's, so that one comes first.
    BUSYBOX = "/etc/crontabs"
    DEBIAN = "/var/spool/cron/crontabs"
    CRONIE = "/var/spool/cron"


VARIABLE_FILES: Final = {
    Cron.DEBIAN: ("/etc/environment", "/etc/default/locale"),
    Cron.CRONIE: ("/etc/environment",),
    Cron.BUSYBOX: (),
}
"""The files that PAM reads for each job, of which the last wins."""
SETTING_FILES: Final = {
    Cron.DEBIAN: ("/etc/default/cron",),
    Cron.CRONIE: ("/etc/sysconfig/crond", "/etc/default/cronie"),
    Cron.BUSYBOX: (),
}
"""The files with the variables and the options of the daemon itself."""
_IGNORED_NAMES: Final = {Cron.DEBIAN: r".*[^A-Za-z0-9_-].*", Cron.CRONIE: r"[.#].*|.*(~|\.rpm(save|orig|new))"}
_OPTION_VARIABLES: Final = ("EXTRA_OPTS", "CRONDARGS", "DAEMON_ARGS")
_HARMLESS_OPTIONS: Final = re.compile(r"(?:\s*(?:-L\s*[0-9]+|-[fn]))*\s*")
"""Matches the options for the log, the foreground and the subject of a mail."""
_RESTRICTIONS: Final = ("as", "chroot", "cpu", "data", "fsize", "nonewprivs", "nproc", "priority")
"""The items of limits.conf that restrict a job. The others are mostly raised, or concern logins."""
_MANY_PROCESSES: Final = 4096


class Setup(Struct, frozen=True):
    """What a machine's cron gives to every job.

    ``zone``: that of the schedules, if it is not the machine's. ``has_random_times``: it knows ``0~59``. ``doubt``:
    why no line can move.
    """

    cron: Cron
    variables: Mapping[str, str]
    zone: str | None = None
    has_random_times: bool = False
    doubt: Doubt | None = None


def explain_skipped_name(cron: Cron, name: str) -> str | None:
    """Return why cron skips /etc/crontab or a file in /etc/cron.d, whatever it holds. Or return None."""
    if cron is Cron.BUSYBOX:
        return "BusyBox reads only the users' crontabs"
    return "its name is not one that cron reads" if re.fullmatch(_IGNORED_NAMES[cron], name, re.DOTALL) else None


def explain_refused_file(cron: Cron, info: os.stat_result, owner_id: int | None) -> str | None:
    """Return why cron skips a file, or None. ``owner_id`` is that of a crontab's user, or None for a system file."""
    is_system = owner_id is None
    allowed_owners = (0,) if cron is Cron.BUSYBOX else (0, owner_id)
    if info.st_uid not in allowed_owners:
        return f"it belongs to uid {info.st_uid}"
    if cron is Cron.BUSYBOX:
        return None
    counts_links = cron is Cron.DEBIAN or not is_system
    if counts_links and info.st_nlink > 1:
        return "it has a second hard link"
    mode = stat.S_IMODE(info.st_mode)
    if cron is Cron.CRONIE:
        is_mode_allowed = mode & 0o7533 == 0o400
    elif is_system:
        is_mode_allowed = not mode & 0o022
    else:
        is_mode_allowed = mode == 0o600
    return None if is_mode_allowed else f"it has the mode {mode:04o}"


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


def find_unknown_options(settings: Mapping[str, str]) -> str | None:
    """Return the variable of a cron's own settings whose options change what its jobs do, or None."""
    return next((name for name in _OPTION_VARIABLES if not _HARMLESS_OPTIONS.fullmatch(settings.get(name, ""))), None)


def find_restriction(text: str, domains: Container[str]) -> int | None:
    """Return the number of a line in limits.conf that restricts one of the domains, such as ``ann`` or ``@staff``."""
    for number, line in enumerate(split_lines(text), start=1):
        words = line.partition("#")[0].split()
        if len(words) != 4:
            continue
        domain, _, item, value = words
        is_range_of_ids = ":" in domain
        if (domain in domains or is_range_of_ids) and _is_restriction(item, value):
            return number
    return None


def _is_restriction(item: str, value: str) -> bool:
    if item not in _RESTRICTIONS or value in ("unlimited", "infinity", "-1"):
        return False
    if item == "nproc" and value.isdecimal():
        return int(value) < _MANY_PROCESSES  # Distributions and tuning guides set a high one for everybody.
    return True
