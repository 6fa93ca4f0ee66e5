"""The contract of a state store over a real directory, with real threads; and of its leases."""

import errno
import json
from collections.abc import AsyncIterator, Sequence
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from pathlib import Path
from typing import Any

import pytest
from cronstable_fs.checksum import Payload, verify_checksum
from cronstable_fs.settings import Topology
from cronstable_fs.state import FilesystemStateStore
from cronstable_fs.state_settings import StateSettings

from cronstable.api import Holder, Instant, LeaseRecord, LeaseStore, StateStore
from cronstable.system.clock import SystemClock, SystemIds
from cronstable.system.files import SystemFiles
from cronstable.system.threads import ThreadLanes
from cronstable.testing.batch_contract import BatchContract
from cronstable.testing.host import FakeHost
from cronstable.testing.lease_contract import LeaseStoreContract
from cronstable.testing.state_contract import StateStoreContract

pytestmark = pytest.mark.slow


class BreakableFileSystem(SystemFiles):
    """A file system that can be made unavailable, and that skips fsync for speed."""

    down = False
    links = True

    def _fail_if_down(self, path: str) -> None:
        if self.down:
            raise OSError(errno.EIO, "Input/output error", path)

    def open(self, path: str, flags: int, mode: int = 0o600) -> int:
        self._fail_if_down(path)
        return super().open(path, flags, mode)

    def listdir(self, path: str) -> list[str]:
        self._fail_if_down(path)
        return super().listdir(path)

    def fsync(self, fd: int) -> None:
        return None

    def link(self, source: str, target: str) -> None:
        if not self.links:
            raise OSError(errno.EOPNOTSUPP, "Operation not supported", target)
        super().link(source, target)


class SteppedClock(SystemClock):
    """The real clock with an offset on its wall time."""

    off = 0.0

    def now(self) -> Instant:
        real = super().now()
        return Instant(real.wall + self.off, real.boot)


class Harness:
    """The state contract harness for a directory."""

    def __init__(self, root: Path, topology: Topology = Topology.SINGLE_NODE) -> None:
        self.root = root
        self.topology = topology
        self.disk = BreakableFileSystem()
        self.clock = SteppedClock()

    def store(self) -> StateStore:
        host: Any = FakeHost(self.clock, "contract", fs=self.disk)
        host.threads, host.ids = ThreadLanes(), SystemIds()
        settings = StateSettings(str(self.root), topology=self.topology)
        return FilesystemStateStore(host, settings, op_timeout=30.0)

    def step_clock(self, seconds: float) -> None:
        self.clock.off += seconds

    async def aside(self) -> Sequence[bytes]:
        found = []
        for file in sorted((self.root / "default" / "quarantine").rglob("*.json")):
            opened = verify_checksum(file.read_bytes())
            assert isinstance(opened, Payload)
            found.append(opened.data)
        return found

    @asynccontextmanager
    async def outage(self) -> AsyncIterator[None]:
        self.disk.down = True
        try:
            yield
        finally:
            self.disk.down = False


class LeaseHarness:
    """The lease contract harness for one lease of the state store."""

    def __init__(self, root: Path) -> None:
        self.harness = Harness(root)
        self.file = root / "default" / "leases" / "slots%2Fa.lease"
        self.file.parent.mkdir(parents=True)
        (root / "default" / "tmp").mkdir()

    def store(self) -> LeaseStore:
        return self.harness.store().lease("slots/a")

    async def record(self) -> LeaseRecord | None:
        if not self.file.exists():
            return None
        found = json.loads(self.file.read_text())
        if found["expiresAt"] == 0:
            return None
        holder = Holder.parse(found["holder"])
        return LeaseRecord(holder, found["fence"], found["nonce"], found["ttl"], found["expiresAt"])

    async def delete(self) -> None:
        self.file.unlink()

    async def garble(self) -> None:
        self.file.write_bytes(b'{"holder": "x#')

    def outage(self) -> AbstractAsyncContextManager[None]:
        return self.harness.outage()


class TestFilesystemState(StateStoreContract):
    backend_name = "filesystem"
    page_size = 100  # A directory has no pages.

    @pytest.fixture
    def harness(self, tmp_path: Path) -> Harness:
        return Harness(tmp_path)


class TestSharedFilesystemState(StateStoreContract, BatchContract):
    page_size = 100  # A directory has no pages.

    @pytest.fixture
    def harness(self, tmp_path: Path) -> Harness:
        return Harness(tmp_path, Topology.SHARED)


class TestFilesystemStateWithoutHardLinks(StateStoreContract):
    page_size = 100  # A directory has no pages.

    @pytest.fixture
    def harness(self, tmp_path: Path) -> Harness:
        harness = Harness(tmp_path)
        harness.disk.links = False
        return harness


class TestFilesystemStateLease(LeaseStoreContract):
    @pytest.fixture
    def harness(self, tmp_path: Path) -> LeaseHarness:
        return LeaseHarness(tmp_path)
