"""Finds the crontabs of this machine, and what its cron gives to their jobs. It only reads."""

import errno
import glob
import os
import re
import shutil
import socket
import subprocess
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from functools import cached_property
from pathlib import Path
from typing import Final
from zoneinfo import available_timezones

from msgspec import Struct, field

from cronstable.config.own_host import find_own_host
from cronstable.config.validation.accounts import find_account
from cronstable.config.zones import LOCALTIME, find_zone, list_zone_files
from cronstable.model.job import Job
from cronstable.process.clean_environment import STANDARD_PATH
from cronstable.system.text_files import read_leniently
from cronstable_daemon.system.import_record import ImportRecord
from cronstable_daemon.system_cron import crons
from cronstable_daemon.system_cron.crons import Cron, Setup
from cronstable_daemon.system_cron.marks import decode_lines
from cronstable_daemon.system_cron.reasons import Doubt, Reason

MAX_CRONTAB_BYTES: Final = 1 << 20
_PACKAGE_QUERIES: Final = (("dpkg-query", "--search"), ("rpm", "--query", "--file"), ("apk", "info", "--who-owns"))
_QUERY_TIMEOUT: Final = 60.0
_SET_BY_CRON: Final = ("HOME", "LOGNAME", "USER", "SHELL")
"""The variables that come from a job's account or its crontab, whatever PAM's files say."""
_PAM_VARIABLES: Final = "/etc/security/pam_env.conf"
_NEWEST_CRONIE: Final = (1, 7)


class Crontab(Struct, frozen=True):
    """A file to import. ``owner`` is the user of all its jobs, if that is known and they have no user column.

    ``is_live``: it is one of this machine's own crontabs. ``doubt``: why the whole file stays with cron.
    """

    path: str
    lines: Sequence[str]
    cron: Cron
    is_system: bool = False
    owner: str | None = None
    is_live: bool = False
    doubt: Doubt | None = None


class Machine(Struct, frozen=True, dict=True):
    """The machine whose files are below ``root``. No path that it takes or returns has that prefix."""

    root: str = ""
    host: str = field(default_factory=socket.gethostname)

    @cached_property
    def cron(self) -> Cron:
        """The cron that reads /etc/crontab and /etc/cron.d."""
        if self._cronie_version is not None:
            return Cron.CRONIE
        if self._has("/etc/alpine-release") and not self._has("/etc/pam.d/crond"):
            return Cron.BUSYBOX
        return Cron.DEBIAN if self._has("/etc/debian_version") else Cron.CRONIE

    @cached_property
    def _cronie_version(self) -> tuple[int, int] | None:
        folders = [self.root + folder for folder in (*os.get_exec_path(), "/usr/sbin")]
        if (program := shutil.which("crond", path=os.pathsep.join(folders))) is None:
            return None
        found = re.match(rb"cronie (\d+)\.(\d+)", _ask([program, "-V"], program).stdout)
        return (int(found[1]), int(found[2])) if found else None

    @property
    def has_sendmail(self) -> bool:
        """True if cron can send mail."""
        return self._has("/usr/sbin/sendmail")

    @cached_property
    def zone(self) -> str | None:
        """The name of the machine's time zone, or None if its rules have no name. A shell's ``TZ`` does not count."""
        localtime = self.root + LOCALTIME
        try:
            rules = Path(localtime).read_bytes()
        except FileNotFoundError:
            return "UTC"
        linked = os.path.realpath(localtime).rpartition("/zoneinfo/")[2]
        likely = (linked, self._read_or_empty("/etc/timezone").strip())
        # A copy or a mount of the file has lost its name, and /etc/timezone can be out of date.
        for names in (likely, sorted(available_timezones() - {"localtime"})):
            if found := next((name for name in names if _has_rules(name, rules)), None):
                return found
        return None

    @cached_property
    def record(self) -> ImportRecord:
        """The name under which the machine has imported."""
        return ImportRecord(os.environ, self.root)

    def named_as_in(self, jobs: Iterable[Job]) -> Machine:
        """Return the machine with the ``host`` that its own jobs among these have. It may have been renamed since."""
        return Machine(self.root, find_own_host(jobs, self.host, self.record.read) or self.host)

    def read_setup(self, cron: Cron) -> Setup:
        """Return what a job has if its crontab sets nothing."""
        variables = self._read_variables(crons.VARIABLE_FILES[cron])
        for name in _SET_BY_CRON:
            variables.pop(name, None)
        version = self._cronie_version or _NEWEST_CRONIE
        path = self._find_default_path(cron, variables.pop("PATH", STANDARD_PATH), version)
        settings = self._read_variables(crons.SETTING_FILES[cron])
        zone = settings.get("TZ", "").strip().removeprefix(":") or None
        return Setup(
            cron,
            {"PATH": path, "SHELL": "/bin/sh", **variables},
            zone=zone,
            has_random_times=cron is Cron.CRONIE and version >= (1, 6),
            doubt=self._check_settings(cron, zone, crons.find_unknown_options(settings)),
        )

    def _read_variables(self, paths: Sequence[str]) -> dict[str, str]:
        return crons.parse_pam_variables("\n".join(map(self._read_or_empty, paths)))

    def _find_default_path(self, cron: Cron, pam_path: str, cronie_version: tuple[int, int]) -> str:
        if cron is Cron.BUSYBOX:
            return STANDARD_PATH  # It passes on the PATH of its own service.
        # Ubuntu starts cron with -P, which keeps the PATH that a job inherits.
        if re.search(r"(?m)^ExecStart=.* -P\b", self._read_or_empty("/lib/systemd/system/cron.service")):
            return pam_path
        if cron is Cron.CRONIE and cronie_version >= (1, 7):
            return "/usr/bin:/bin:/usr/sbin:/sbin"
        return "/usr/bin:/bin"

    def _check_settings(self, cron: Cron, zone: str | None, options: str | None) -> Doubt | None:
        files = " or ".join(filter(self._has, crons.SETTING_FILES[cron]))
        if options is not None:
            return Doubt(Reason.CRON_OPTION, f"{options} in {files}")
        if zone is not None and find_zone(zone) is None:
            return Doubt(Reason.CRON_OPTION, f"TZ in {files}", "write a name such as Europe/Berlin, and restart cron")
        if self.find_pam_service(cron) and re.search(r"(?m)^[ \t]*\w", self._read_or_empty(_PAM_VARIABLES)):
            return Doubt(Reason.PAM_VARIABLES, _PAM_VARIABLES)
        return None

    def find_pam_service(self, cron: Cron) -> str | None:
        """Return the name under which cron uses PAM, or None if it does not."""
        if cron is Cron.CRONIE:
            return next((name for name in ("crond", "cronie") if self._has(f"/etc/pam.d/{name}")), None)
        return "cron" if cron is Cron.DEBIAN else None

    def list_limit_files(self) -> Iterator[tuple[str, str]]:
        """Yield the path and the text of each file with PAM's limits."""
        parts = sorted(glob.glob("*.conf", root_dir=f"{self.root}/etc/security/limits.d"))
        for path in ("/etc/security/limits.conf", *(f"/etc/security/limits.d/{name}" for name in parts)):
            yield path, self._read_or_empty(path)

    def list_crontabs(self) -> Iterator[Crontab]:
        """Yield all crontabs. Raise ``OSError`` if a folder cannot be read."""
        for path, spool in self.list_paths():
            yield self.read_crontab(path, spool, asks_packages=True)

    def read_crontab(self, path: str, spool: Cron | None, *, asks_packages: bool) -> Crontab:
        """Return a file of ``list_paths``. With ``asks_packages``, the file of a package gets a doubt."""
        cron = self.choose_cron(spool)
        owner = None if spool is None else os.path.basename(path)
        lines: Sequence[str] = ()
        try:
            lines = self.read_lines(path)
            doubt = self._check_file(path, cron, owner, asks_packages)
        except PermissionError:
            raise
        except OSError as error:
            doubt = Doubt(Reason.UNREADABLE, error.strerror)
            if error.errno == errno.EFBIG:
                doubt = Doubt(Reason.OVER_LIMIT, f"{MAX_CRONTAB_BYTES >> 20} MiB")
        return Crontab(path, lines, cron, is_system=owner is None, owner=owner, is_live=True, doubt=doubt)

    def list_paths(self) -> Iterator[tuple[str, Cron | None]]:
        """Yield the path of each crontab. That of a user comes with the cron in whose usual folder it is."""
        spools: dict[str, Cron] = {}
        for cron in Cron:
            spools.setdefault(os.path.realpath(self.root + cron.value), cron)
        for cron in spools.values():
            for path in self._list_files(cron.value):
                yield path, cron
        if self._has("/etc/crontab"):
            yield "/etc/crontab", None
        for path in self._list_files("/etc/cron.d"):
            yield path, None

    def read_lines(self, path: str, limit: int = MAX_CRONTAB_BYTES) -> list[str]:
        """Return the lines of a crontab, or raise ``OSError``."""
        # Without the flag, a named pipe in place of the file would block.
        with open(self.root + path, "rb", opener=lambda name, flags: os.open(name, flags | os.O_NONBLOCK)) as file:
            content = file.read(limit + 1) or b""
        if len(content) > limit:
            raise OSError(errno.EFBIG, f"it has more than {limit >> 20} MiB", path)
        return decode_lines(content)

    def choose_cron(self, spool: Cron | None) -> Cron:
        """Return the cron that reads a file of ``list_paths``."""
        if spool is Cron.BUSYBOX and not self._has("/etc/alpine-release"):
            return Cron.BUSYBOX  # Other small systems have this folder too, and no other cron reads it there.
        return self.cron

    def _check_file(self, path: str, cron: Cron, owner: str | None, asks_packages: bool) -> Doubt | None:
        file, folder = self.root + path, os.path.dirname(path)
        if not os.path.realpath(file).isprintable() or not path.isprintable():
            return Doubt(Reason.ODD_NAME)  # A line break would end a comment of the output.
        if cron is Cron.DEBIAN and folder == Cron.CRONIE.value:
            return Doubt(Reason.OTHER_CRON)
        if cause := _explain_skipped(file, cron, owner):
            return Doubt(Reason.SKIPPED_FILE, cause)
        if asks_packages and folder == "/etc/cron.d" and _is_packaged(file):
            return Doubt(Reason.PACKAGE)
        if cron is not Cron.DEBIAN and os.path.islink(file):
            return Doubt(Reason.LINK)
        return None

    def _list_files(self, folder: str) -> list[str]:
        """Return a folder's files in name order, without the hidden ones, which no cron reads."""
        try:
            names = sorted(os.listdir(self.root + folder))
        except FileNotFoundError:
            return []
        paths = (f"{folder}/{name}" for name in names if not name.startswith("."))
        return [path for path in paths if os.path.isfile(self.root + path)]

    def _has(self, path: str) -> bool:
        return os.path.exists(self.root + path)

    def _read_or_empty(self, path: str) -> str:
        with suppress(OSError):
            return read_leniently(self.root + path)
        return ""


def find_owner(path: str) -> str | None:
    """Return the user whose crontab this is, if the file lies in a folder that is named like cron's."""
    folder, name = os.path.split(os.path.abspath(path))
    is_in_spool = os.path.basename(folder) == "crontabs" or folder.endswith(Cron.CRONIE.value)
    return name if is_in_spool and find_account("user", name) is not None else None


def _has_rules(zone: str, rules: bytes) -> bool:
    if not (files := list_zone_files(zone)):
        return False
    # A Python with its own zones, such as conda-forge's, has other bytes for the same zone than the system.
    paths = (Path(files[-1]), Path("/usr/share/zoneinfo", zone))
    return any(path.is_file() and path.read_bytes() == rules for path in paths)


def _explain_skipped(file: str, cron: Cron, owner: str | None) -> str | None:
    owner_id = None
    if owner is None:
        if cause := crons.explain_skipped_name(cron, os.path.basename(file)):
            return cause
    elif (owner_id := find_account("user", owner)) is None:
        return "there is no such user"
    elif cron is Cron.BUSYBOX and "." in owner:
        return "its name has a dot"
    if cron is Cron.DEBIAN and os.path.islink(file):
        is_allowed = owner is None and os.lstat(file).st_uid == 0
        if not is_allowed:
            return "it is a user's link"
    return crons.explain_refused_file(cron, os.stat(file), owner_id)


def _is_packaged(file: str) -> bool:
    queries = (query for query in _PACKAGE_QUERIES if shutil.which(query[0]))
    return any(_ask([*query, file], file).returncode == 0 for query in queries)


def _ask(command: Sequence[str], subject: str) -> subprocess.CompletedProcess[bytes]:
    try:
        return subprocess.run(command, capture_output=True, timeout=_QUERY_TIMEOUT, check=False)
    except subprocess.TimeoutExpired:
        raise OSError(errno.ETIMEDOUT, f"{command[0]} has not answered", subject) from None
