"""Controls the daemon through systemd, and runs commands of cronstable as the service would."""

from __future__ import annotations

import grp
import json
import pwd
import re
import subprocess
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any, TypeVar

CONFIG = Path("/etc/cronstable.d")
CURRENT = Path("/opt/cronstable")
_BEFORE_INSTALLATION = "User=cronstable\nEnvironmentFiles=/etc/default/cronstable (ignore_errors=yes)"
_OPEN_STORE = f"""
import asyncio, logging, sys
from cronstable.api import ConfiguredStore, InvalidSettings, StoreUnavailable

async def main():
    async with asyncio.timeout(60), ConfiguredStore("{CONFIG}").open(logging.getLogger()):
        pass

try:
    asyncio.run(main())
except InvalidSettings:
    pass  # The files are valid, so they name no durable store.
except (StoreUnavailable, TimeoutError) as error:
    sys.exit("the state store does not work with the new files: " + (str(error) or "no answer"))
"""
_Result = TypeVar("_Result")


class Failure(Exception):
    """A problem that the user must mend."""


def call(*command: str | Path, cwd: str | Path = "/") -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        command, cwd=cwd, stdin=subprocess.DEVNULL, capture_output=True, encoding="utf-8", errors="replace", check=False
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


class Service:
    """The unit ``cronstable``, with the user's overrides."""

    def control(self, *arguments: str) -> str:
        return require(call("systemctl", *arguments, "cronstable.service")).strip()

    def read_property(self, name: str) -> str:
        return self.control("show", "--value", f"--property={name}")

    def is_running(self) -> bool:
        return self.read_property("ActiveState") in ("active", "reloading")

    def _list_settings(self) -> list[str]:
        """Return the unit's user and variables, in the form of a unit file."""
        text = _BEFORE_INSTALLATION
        if self.read_property("LoadState") == "loaded":
            text = self.control("show", "--property=User,Group,SupplementaryGroups,Environment,EnvironmentFiles")
        text = re.sub(r"(?m)^EnvironmentFiles=(.*) \(ignore_errors=\w+\)$", r"EnvironmentFile=-\1", text)
        return [line for line in text.splitlines() if line.partition("=")[2]]

    def find_group(self) -> int:
        settings = dict(line.split("=", 1) for line in self._list_settings())
        user, group = settings.get("User", "root"), settings.get("Group")
        if group:
            return int(group) if group.isdigit() else grp.getgrnam(group).gr_gid
        return (pwd.getpwuid(int(user)) if user.isdigit() else pwd.getpwnam(user)).pw_gid

    def run(
        self, *arguments: str | Path, environment: Path = CURRENT, staged: Path | None = None, timeout: int = 300
    ) -> subprocess.CompletedProcess[str]:
        """Run a command of cronstable. For that command, ``staged`` and the daemon's folder change places."""
        return self._run([environment / "bin/cronstable", *arguments], staged, timeout)

    def open_store(self, environment: Path, staged: Path) -> None:
        """Log in to the state store of the new files. The daemon's open connections would hide a wrong password."""
        require(self._run([environment / "bin/python", "-Ic", _OPEN_STORE], staged, 300))

    def _run(self, command: list[str | Path], staged: Path | None, timeout: int) -> subprocess.CompletedProcess[str]:
        settings = [*self._list_settings(), "WorkingDirectory=-/var/lib/cronstable", f"RuntimeMaxSec={timeout}"]
        if staged is not None:
            settings.append(f"BindReadOnlyPaths={staged}:{CONFIG} {CONFIG}:{staged}")
        options = ["--quiet", "--pipe", "--wait", "--collect", *(f"--property={each}" for each in settings)]
        return call("systemd-run", *options, *command)

    def fetch_summary(self, *options: str) -> dict[str, Any]:
        """Return the daemon's answer to GET /summary."""
        return dict(json.loads(require(self.run("status", "--json", *options)))["summary"])

    def check_health(self) -> None:
        require(self.run("health", "--strict"))
