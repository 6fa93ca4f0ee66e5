"""Loading and reloading certificates, including half-written files."""

import os
from pathlib import Path
from typing import Any

import anyio
import pytest
import trustme

from cronstable.api import PluginError, TlsFiles
from cronstable.system.reloading import READ_TIMEOUT
from cronstable.system.tls.loader import FILE_POLL_INTERVAL, LANE, TlsLoader
from cronstable.testing.clock import VirtualClock, run_virtual, until
from cronstable.testing.host import FakeHost


class Files:
    """A CA and a client certificate on disk."""

    def __init__(self, directory: Path) -> None:
        self.ca, self.cert, self.key = (directory / name for name in ("ca.pem", "client.pem", "client.key"))
        self.settings = TlsFiles(str(self.ca), str(self.cert), str(self.key))
        self._stamp = 1_700_000_000
        self.issue()

    def issue(self) -> None:
        authority = trustme.CA()
        leaf = authority.issue_cert("client.example")
        authority.cert_pem.write_to_path(str(self.ca))
        leaf.cert_chain_pems[0].write_to_path(str(self.cert))
        leaf.private_key_pem.write_to_path(str(self.key))
        self.touch()

    def touch(self) -> None:
        """Make sure that the times differ, however fast the test is."""
        self._stamp += 10
        for path in (self.ca, self.cert, self.key):
            if path.exists():
                os.utime(path, (self._stamp, self._stamp))


@pytest.fixture
def files(tmp_path: Path) -> Files:
    return Files(tmp_path)


@pytest.fixture
def host() -> FakeHost:
    return FakeHost(VirtualClock(), "a")


def run(function: Any) -> None:
    run_virtual(function)


def test_without_files_there_is_no_context(host: FakeHost) -> None:
    async def scenario() -> None:
        tls = TlsLoader(TlsFiles(), host, "cluster.etcd")
        await tls.load()
        await tls.poll_files()
        assert tls.context is None

    run(scenario)


def test_unchanged_files_keep_their_context(files: Files, host: FakeHost) -> None:
    async def scenario() -> None:
        tls = TlsLoader(files.settings, host, "cluster.etcd")
        await tls.load()
        before = tls.context
        await tls.refresh()
        assert before is not None
        assert tls.context is before

    run(scenario)


def test_rotated_files_give_a_new_context(files: Files, host: FakeHost) -> None:
    async def scenario() -> None:
        tls = TlsLoader(files.settings, host, "cluster.etcd")
        await tls.load()
        before = tls.context
        files.issue()
        await tls.refresh()
        assert tls.context is not before
        assert host.logged("were loaded again")
        again = tls.context
        await tls.refresh()
        assert tls.context is again

    run(scenario)


@pytest.mark.parametrize("damage", ["half a certificate", "another key", "no key", "empty ca"])
def test_a_half_written_rotation_changes_nothing_and_is_tried_again(
    files: Files, host: FakeHost, tmp_path: Path, damage: str
) -> None:
    async def scenario() -> None:
        tls = TlsLoader(files.settings, host, "cluster.etcd")
        await tls.load()
        before = tls.context
        files.issue()
        good = {path: path.read_bytes() for path in (files.ca, files.cert, files.key)}
        match damage:
            case "half a certificate":
                files.cert.write_bytes(good[files.cert][:300])
            case "another key":
                trustme.CA().issue_cert("x").private_key_pem.write_to_path(str(files.key))
            case "no key":
                files.key.unlink()
            case _:
                files.ca.write_bytes(b"")
        files.touch()
        for _ in range(3):
            await tls.refresh()
        assert tls.context is before
        assert len(host.logged("stay in use")) == 1
        for path, content in good.items():
            path.write_bytes(content)
        files.touch()
        await tls.refresh()
        assert tls.context is not before

    run(scenario)


def test_a_swapped_symlink_is_a_rotation(tmp_path: Path, host: FakeHost) -> None:
    """Kubernetes rotates mounted secrets by swapping a symlink."""

    async def scenario() -> None:
        for version in ("one", "two"):
            (tmp_path / version).mkdir()
            Files(tmp_path / version)
        link = tmp_path / "current"
        link.symlink_to("one")
        tls = TlsLoader(TlsFiles(ca=str(link / "ca.pem")), host, "cluster.etcd")
        await tls.load()
        before = tls.context
        link.unlink()
        link.symlink_to("two")
        await tls.refresh()
        assert tls.context is not before

    run(scenario)


def test_files_are_polled_twice_a_minute(files: Files) -> None:
    async def scenario() -> None:
        host = FakeHost(VirtualClock.of_loop(), "a")
        tls = TlsLoader(files.settings, host, "cluster.etcd")
        await tls.load()
        before = tls.context
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(tls.poll_files)
            files.issue()
            await until(lambda: tls.context is not before, within=FILE_POLL_INTERVAL + 1, what="the new context")
            tasks.cancel_scope.cancel()

    run(scenario)


def test_hung_disk_fails_startup_but_later_keeps_the_old_context(files: Files) -> None:
    async def scenario() -> None:
        host = FakeHost(VirtualClock.of_loop(), "a")
        tls = TlsLoader(files.settings, host, "cluster.etcd")
        host.threads.hang.add(LANE)
        with pytest.raises(PluginError, match="no answer from the disk"):
            await tls.load()
        host.threads.hang.clear()
        await tls.load()
        before = tls.context
        host.threads.hang.add(LANE)
        await tls.refresh()
        assert tls.context is before
        assert host.logged(f"cluster.etcd.tls: no answer from the disk within {READ_TIMEOUT:g} s")

    run(scenario)


@pytest.mark.parametrize("which", ["ca", "cert", "key"])
def test_invalid_certificate_or_key_is_named_in_the_error(files: Files, host: FakeHost, which: str) -> None:
    async def scenario() -> None:
        getattr(files, which).write_text("hello")
        with pytest.raises(PluginError, match=str(getattr(files, which))):
            await TlsLoader(files.settings, host, "cluster.etcd").load()

    run(scenario)


def test_get_context_loads_on_first_use_and_follows_a_rotation(host: FakeHost, files: Files) -> None:
    tls = TlsLoader(files.settings, host, "cluster.etcd")
    first = run_virtual(tls.get_context)
    assert first is run_virtual(tls.get_context) is not None
    files.issue()
    host.clock.advance(FILE_POLL_INTERVAL)
    assert run_virtual(tls.get_context) not in (first, None)
