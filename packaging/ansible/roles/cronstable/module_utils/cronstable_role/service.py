"""Controls the daemon through systemd, and runs commands of cronstable as the service would."""

from __future__ import annotations

import grp
import inspect
import json
import pwd
import re
import subprocess
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any, NamedTuple, TypeVar, cast

from . import probe

CONFIG = Path("/etc/cronstable.d")
CURRENT = Path("/opt/cronstable")
MANIFEST = ".deployed.json"
"""Has the hash of each file that the role has written, and belongs to their group."""
_Result = TypeVar("_Result")


class Failure(Exception):
    """A problem that the user must mend."""


def call(*command: str | Path, cwd: str | Path = "/", text: str = "") -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        command, cwd=cwd, input=text, capture_output=True, encoding="utf-8", errors="replace", check=False
    )


def require(done: subprocess.CompletedProcess[str]) -> str:
    """Return the output of a command that must succeed."""
    if done.returncode:
        raise Failure(f"{done.stdout}{done.stderr}".strip() or f"{done.args[0]} exited with {done.returncode}")
    return done.stdout


def repeat(attempt: Callable[[], _Result], timeout: float) -> _Result:
    """Call a function until it raises no ``Failure``. After the timeout, raise the last one."""
    deadline = time.monotonic() + timeout
    while True:
        try:
            return attempt()
        except Failure:
            if time.monotonic() >= deadline:
                raise
        time.sleep(1)


def count_live_nodes(summary: dict[str, Any]) -> int:
    return int(summary.get("nodes", {}).get("up", 1))


def find_files_group(folder: Path) -> int | None:
    """Return the group that was given access to the daemon's files, by the role or by hand."""
    if (folder / MANIFEST).exists():
        return (folder / MANIFEST).stat().st_gid
    return (folder.exists() and folder.stat().st_gid) or None


class Account(NamedTuple):
    user: int
    group: int


class Service:
    """A unit with its overrides. By default, commands come from ``environment``."""

    def __init__(self, name: str = "cronstable.service", environment: Path = CURRENT) -> None:
        self._name, self._environment = name, environment

    def control(self, *arguments: str) -> str:
        return require(call("systemctl", *arguments, self._name)).strip()

    def read_property(self, name: str) -> str:
        return self.control("show", "--value", f"--property={name}")

    def is_running(self) -> bool:
        return self.read_property("ActiveState") in ("active", "reloading")

    def read_start_time(self) -> float:
        # An older systemctl prints only whole seconds.
        bus, path = "org.freedesktop.systemd1", f"/org/freedesktop/systemd1/unit/{self._name.replace('.', '_2e')}"
        answer = require(call("busctl", "get-property", bus, path, f"{bus}.Service", "ExecMainStartTimestamp"))
        return int(answer.split()[1]) / 1e6

    def list_variable_files(self) -> list[Path]:
        return [Path(line.rpartition(" (")[0]) for line in self.read_property("EnvironmentFiles").splitlines()]

    def _list_settings(self) -> list[str]:
        """Return the unit's user and variables, in the form of a unit file."""
        lines = self.control("show", "--property=User,Group,SupplementaryGroups,Environment").splitlines()
        lines += [f"EnvironmentFile=-{path}" for path in self.list_variable_files()]
        # The files get the group of a new user only at the restart.
        if (group := find_files_group(CONFIG)) is not None:
            lines.append(f"SupplementaryGroups={group}")
        return [line for line in lines if line.partition("=")[2]]

    def find_account(self) -> Account:
        """Return the user and the group of the next start."""
        user, group = self.read_property("User") or "root", self.read_property("Group")
        try:
            entry = pwd.getpwuid(int(user)) if user.isdigit() else pwd.getpwnam(user)
            group = group or str(entry.pw_gid)
            return Account(entry.pw_uid, int(group) if group.isdigit() else grp.getgrnam(group).gr_gid)
        except KeyError:
            names = f"user {user} or its group {group}" if group else f"user {user}"
            raise Failure(f"this node lacks the unit's {names}; create it, or correct the override") from None

    def find_running_account(self) -> Account:
        status = Path("/proc", self.read_property("MainPID"), "status").read_text()
        return Account(*map(int, re.findall(r"(?m)^[UG]id:\s+(\d+)", status)))

    def run(
        self, *arguments: str | Path, environment: Path | None = None, staged: Path | None = None, timeout: int = 300
    ) -> subprocess.CompletedProcess[str]:
        """Run a command of cronstable. For that command, ``staged`` and the daemon's folder change places."""
        return self._run([(environment or self._environment) / "bin/cronstable", *arguments], staged, timeout)

    def describe_files(self, environment: Path, staged: Path | None = None) -> probe.Facts:
        return cast("probe.Facts", json.loads(self._probe(probe.describe, environment, staged)))

    def log_in(self, environment: Path, staged: Path) -> None:
        self._probe(probe.log_in, environment, staged)

    def _probe(self, function: Callable[[str], object], environment: Path, staged: Path | None) -> str:
        command: list[str | Path] = [environment / "bin/python", "-I", "-", function.__name__, CONFIG]
        return require(self._run(command, staged, 300, inspect.getsource(probe)))

    def _run(
        self, command: list[str | Path], staged: Path | None, timeout: int, text: str = ""
    ) -> subprocess.CompletedProcess[str]:
        settings = [*self._list_settings(), "WorkingDirectory=-/var/lib/cronstable", f"RuntimeMaxSec={timeout}"]
        if staged is not None:
            settings.append(f"BindReadOnlyPaths={staged}:{CONFIG} {CONFIG}:{staged}")
        options = ["--quiet", "--pipe", "--wait", "--collect", *(f"--property={each}" for each in settings)]
        return call("systemd-run", *options, *command, text=text)

    def fetch_summary(self, *options: str) -> dict[str, Any]:
        """Return the daemon's answer to GET /summary."""
        return dict(json.loads(require(self.run("status", "--json", *options)))["summary"])

    def check_health(self) -> None:
        require(self.run("health", "--strict"))
