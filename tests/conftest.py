"""Fixtures for the tests of the host."""

from __future__ import annotations

import shutil
import signal
import subprocess
from collections.abc import Callable
from functools import cache
from pathlib import Path

import pytest

from cronstable.testing.clock import VirtualLoop
from tests.wheels import build_wheel

RELEASES = {"2.0.0": "e49558c", "2.1.0": "408771c", "2.2.0": "bef17a9", "2.3.0": "88031acc", "2.4.0": "bd8d60e1"}
"""The commit of each release, oldest first."""
LAST_RELEASE = list(RELEASES)[-1]
"""The release that upgrades start from. The work tree has the same version number until the next release."""


def pytest_configure() -> None:
    """Restore SIGINT. A suite started with "&" ignores it, and the tests' processes would inherit that."""
    if signal.getsignal(signal.SIGINT) is signal.SIG_IGN:
        signal.signal(signal.SIGINT, signal.default_int_handler)


class IdleTimeLoop(VirtualLoop):
    """A loop that really waits, but whose clock counts only those waits. A stalled process misses no deadline on it."""

    def __init__(self) -> None:
        super().__init__()
        self._skipping.slowdowns.append(1.0)


@pytest.fixture
def anyio_backend(request: pytest.FixtureRequest):
    """The backend that the daemon runs on; aiohttp needs it."""
    if request.node.get_closest_marker("idle_time"):
        return "asyncio", {"loop_factory": IdleTimeLoop}
    return "asyncio"


@pytest.fixture(scope="session")
def repo() -> Path:
    """The root of the checkout."""
    return Path(__file__).resolve().parent.parent


@pytest.fixture(scope="session")
def export_release(repo: Path, tmp_path_factory: pytest.TempPathFactory) -> Callable[[str], Path]:
    """A function that returns the source tree of a version, taken from git history."""

    @cache
    def export(version: str) -> Path:
        tree = tmp_path_factory.mktemp("release")
        command = ["git", "archive", "--output", tree / "source.tar", RELEASES[version]]
        if not shutil.which("git") or subprocess.run(command, cwd=repo, capture_output=True, check=False).returncode:
            pytest.skip(f"the git history lacks the release {version}: use a full clone, or git fetch --unshallow")
        subprocess.run(["tar", "-xf", "source.tar"], cwd=tree, check=True)
        return tree

    return export


@pytest.fixture(scope="session")
def build_release(export_release: Callable[[str], Path]) -> Callable[[str], dict[str, Path]]:
    """A function that returns the wheels of a version by distribution."""

    @cache
    def build(version: str) -> dict[str, Path]:
        tree = export_release(version)
        for project in [tree, *tree.glob("plugins/*")]:
            build_wheel(project, tree / "dist")
        return {wheel.name.partition("-")[0].replace("_", "-"): wheel for wheel in tree.glob("dist/*.whl")}

    return build


@pytest.fixture(scope="session")
def released_wheels(build_release: Callable[[str], dict[str, Path]]) -> dict[str, Path]:
    """The wheels of the last release, by distribution."""
    return build_release(LAST_RELEASE)
