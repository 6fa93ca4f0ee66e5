"""Finds the crontabs that this machine's cron runs, and what cron gives to their jobs. It only reads."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final

from msgspec import Struct

from cronstable.cli.crontab_import import crons
from cronstable.cli.crontab_import.crons import BUSYBOX, CRONIE, DEBIAN, Cron
from cronstable.config.validation.accounts import find_account
from cronstable.plugin.text_files import MAX_CONFIG_BYTES, read_leniently

_PACKAGE_QUERIES: Final = (("dpkg-query", "--search"), ("rpm", "--query", "--file"), ("apk", "info", "--who-owns"))
_QUERY_TIMEOUT: Final = 60.0
_SET_BY_CRON: Final = ("HOME", "LOGNAME", "USER", "SHELL")
"""The variables that come from a job's account or its crontab, whatever PAM's files say."""


class Crontab(Struct, frozen=True):
    """A file to import. ``owner`` is the user of all its jobs, if that is known and they have no user column.

    ``content``, the file's bytes, is set only if ``cron`` is known to run the file.
    """

    path: str
    text: str
    cron: Cron
    is_system: bool = False
    owner: str | None = None
    content: bytes | None = None


class Machine(Struct, frozen=True):
    """The machine whose files are below ``root``."""

    root: str = ""

    @property
    def cron(self) -> Cron:
        """The cron that reads /etc/crontab and /etc/cron.d."""
        if self._has("/etc/alpine-release") and not self._has("/etc/pam.d/crond"):
            return BUSYBOX
        return DEBIAN if self._has("/etc/debian_version") else CRONIE

    @property
    def has_sendmail(self) -> bool:
        """True if cron can send mail."""
        return self._has("/usr/sbin/sendmail")

    def read_variables(self, cron: Cron) -> dict[str, str]:
        """Return the variables that a job has if its crontab sets none."""
        variables: dict[str, str] = {}
        for path in cron.variable_files:
            variables |= crons.parse_pam_variables(self._read_or_empty(path))
        for name in _SET_BY_CRON:
            variables.pop(name, None)
        pam_path = variables.pop("PATH", crons.SERVICE_PATH)
        # Ubuntu starts cron with -P, which keeps the PATH that a job inherits.
        inherits_path = re.search(r"(?m)^ExecStart=.* -P\b", self._read_or_empty("/lib/systemd/system/cron.service"))
        return {"PATH": pam_path if inherits_path else cron.path, "SHELL": "/bin/sh", **variables}

    def list_crontabs(self, on_left: Callable[[str, str], None]) -> Iterator[Crontab]:
        """Yield the files that cron runs, without those of packages. Raise ``OSError`` if one cannot be read.

        ``on_left`` gets the path of each other file, and the reason.
        """
        for path, cron, owner in self._list_candidates():
            if reason := _explain_skipped(path, cron, owner):
                on_left(path, f"cron skips this file, because {reason}, so it is not imported")
            elif owner is None and os.path.basename(os.path.dirname(path)) == "cron.d" and _is_packaged(path):
                on_left(path, "it belongs to a package, so it stays with cron")
            else:
                text = read_leniently(path, MAX_CONFIG_BYTES)
                yield Crontab(path, text, cron, is_system=owner is None, owner=owner, content=Path(path).read_bytes())

    def _list_candidates(self) -> Iterator[tuple[str, Cron, str | None]]:
        """Yield each file's path, its cron, and the user whose crontab it is."""
        spools: dict[str, Cron] = {}
        # On Alpine, Debian's folder is a link to BusyBox's.
        for cron in (BUSYBOX, DEBIAN, CRONIE):
            spools.setdefault(os.path.realpath(self.root + cron.spool), cron)
        for folder, cron in spools.items():
            for path in _list_files(folder):
                yield path, cron, os.path.basename(path)
        if self._has("/etc/crontab"):
            yield f"{self.root}/etc/crontab", self.cron, None
        for path in _list_files(f"{self.root}/etc/cron.d"):
            yield path, self.cron, None

    def _has(self, path: str) -> bool:
        return os.path.exists(self.root + path)

    def _read_or_empty(self, path: str) -> str:
        with suppress(OSError):
            return read_leniently(self.root + path)
        return ""


def find_owner(path: str) -> str | None:
    """Return the user whose crontab this is, if the file lies in a folder that is named like cron's."""
    folder, name = os.path.split(os.path.abspath(path))
    is_in_spool = os.path.basename(folder) == "crontabs" or folder.endswith(CRONIE.spool)
    return name if is_in_spool and find_account("user", name) is not None else None


def _list_files(folder: str) -> list[str]:
    """Return a folder's files in name order, without the hidden ones, which no cron reads."""
    try:
        names = sorted(os.listdir(folder))
    except FileNotFoundError:
        return []
    paths = (os.path.join(folder, name) for name in names if not name.startswith("."))
    return [path for path in paths if os.path.isfile(path)]


def _explain_skipped(path: str, cron: Cron, owner: str | None) -> str | None:
    if owner is not None:
        owner_id = find_account("user", owner)
        if owner_id is None:
            return "there is no such user"
        return crons.explain_refused_file(cron, os.stat(path), owner_id)
    if cron is BUSYBOX:
        return "BusyBox reads only the users' crontabs"
    if re.fullmatch(cron.ignored_names, os.path.basename(path), re.DOTALL):
        return "of its name"
    return crons.explain_refused_file(cron, os.stat(path), None)


def _is_packaged(path: str) -> bool:
    for program, *options in _PACKAGE_QUERIES:
        if shutil.which(program) is None:
            continue
        try:
            done = subprocess.run([program, *options, path], capture_output=True, timeout=_QUERY_TIMEOUT, check=False)
        except subprocess.TimeoutExpired:
            raise OSError(0, f"{program} has not said whether it belongs to a package", path) from None
        if done.returncode == 0:
            return True
    return False
