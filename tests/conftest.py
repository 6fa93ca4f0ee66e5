"""Fixtures for the tests of the host."""

from __future__ import annotations

import shutil
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from cronstable.testing.clock import VirtualLoop

RELEASE = "e49558c"
"""The commit of release 2.0.0."""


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
def released_wheels(repo: Path, tmp_path_factory: pytest.TempPathFactory) -> dict[str, Path]:
    """The wheels of release 2.0.0 by distribution, built from git history."""
    tree = tmp_path_factory.mktemp("release")
    export = ["git", "archive", "--output", tree / "source.tar", RELEASE]
    if not shutil.which("git") or subprocess.run(export, cwd=repo, capture_output=True, check=False).returncode:
        pytest.skip(f"the git history lacks the release {RELEASE}: use a full clone, or git fetch --unshallow")
    subprocess.run(["tar", "-xf", "source.tar"], cwd=tree, check=True)
    for project in [tree, *tree.glob("plugins/*")]:
        build = [sys.executable, "-m", "hatchling", "build", "--target", "wheel", "--directory", tree / "dist"]
        subprocess.run(build, cwd=project, check=True)
    return {wheel.name.partition("-")[0].replace("_", "-"): wheel for wheel in tree.glob("dist/*.whl")}
