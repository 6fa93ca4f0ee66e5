"""Fixtures for the tests of the host."""

import importlib.metadata
import shutil
import signal
import subprocess
import sys
import textwrap
from collections.abc import Callable, Iterator
from functools import cache
from pathlib import Path

import pytest

from cronstable.plugin import discovery
from cronstable.testing.clock import VirtualLoop
from tests.linux import linux  # noqa: F401 - the import registers the fixture
from tests.rotation import mark_repeats
from tests.wheels import build_wheel

RELEASES = {
    "2.0.0": "e49558c",
    "2.1.0": "408771c",
    "2.2.0": "bef17a9",
    "2.3.0": "88031acc",
    "2.4.0": "bd8d60e1",
    "2.5.0": "1efaa984",
    "2.6.0": "bde8733c",
    "2.7.0": "915c0f7b",
    "2.8.0": "97b5533c",
    "2.9.0": "b729764d",
    "2.10.0": "3ad36d14",
    "3.0.0": "16421a3c",
}
"""The commit of each release, oldest first."""
LAST_RELEASE = list(RELEASES)[-1]
"""The release that upgrades start from. The work tree may have the same version number."""


def pytest_configure() -> None:
    """Restore SIGINT. A suite started with "&" ignores it, and the tests' processes would inherit that."""
    if signal.getsignal(signal.SIGINT) is signal.SIG_IGN:
        signal.signal(signal.SIGINT, signal.default_int_handler)


@pytest.hookimpl(wrapper=True)
def pytest_pycollect_makeitem(collector: pytest.Collector, name: str):
    """Apply ``rotate``. This hook sees all tests of a file, so the result is the same for any selection."""
    collected = yield
    if isinstance(collected, list):
        mark_repeats(collector, name, collected)
    return collected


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


@pytest.fixture
def no_installed_plugins(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Hide the plugins that are installed on this machine, except the builtin ones."""

    def entry_points(*, group: str) -> list[importlib.metadata.EntryPoint]:
        return [
            entry
            for entry in importlib.metadata.entry_points(group=group)
            if entry.dist.name == "cronstable" or tmp_path in Path(str(entry.dist.locate_file(""))).parents
        ]

    monkeypatch.setattr(discovery, "entry_points", entry_points)


@pytest.fixture
def install(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, no_installed_plugins: None
) -> Iterator[Callable[..., str]]:
    """``install("dist-name", code, name="entry", version="1.0")`` returns the name of the module it wrote.

    Distributions appear on the path in the order in which they were installed.
    """
    modules = set(sys.modules)
    monkeypatch.setattr(sys, "path", list(sys.path))
    monkeypatch.setattr(sys, "dont_write_bytecode", True)

    def add(distribution: str, code: str, *, name: str = "", version: str = "1.0", target: str = "") -> str:
        module = distribution.replace("-", "_")
        place = tmp_path / "installed" / distribution
        metadata = place / f"{module}-{version}.dist-info"
        metadata.mkdir(parents=True)
        (place / f"{module}.py").write_text(textwrap.dedent(code))
        (metadata / "METADATA").write_text(f"Metadata-Version: 2.1\nName: {distribution}\nVersion: {version}\n")
        entry = f"[cronstable.plugins]\n{name or distribution} = {target or module}\n"
        (metadata / "entry_points.txt").write_text(entry)
        sys.path.append(str(place))
        return module

    yield add
    for loaded in set(sys.modules) - modules:
        # Keep host and library modules, because other code holds references to them.
        if tmp_path in Path(getattr(sys.modules[loaded], "__file__", None) or "").parents:
            del sys.modules[loaded]
