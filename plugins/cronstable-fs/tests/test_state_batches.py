"""Batches of the directory store, when the mount fails, is slow, or another node gets in between."""

import errno
import os
from pathlib import Path

import pytest
from cronstable_fs.state import FilesystemStateStore
from cronstable_fs.state_settings import StateSettings

from cronstable.api import StoreUnavailable
from cronstable.system.files import SystemFiles
from cronstable.testing.clock import VirtualClock
from cronstable.testing.host import FakeHost

pytestmark = pytest.mark.anyio
RECORDS = {stream: stream.encode() for stream in "abcd"}


class Mount(SystemFiles):
    """Calls ``before_link`` with the stream of each new record, and logs links and syncs of directories."""

    def __init__(self):
        super().__init__()
        self.calls, self.before_link = [], lambda stream: None

    def link(self, source, target):
        self.before_link(Path(target).parent.name)
        super().link(source, target)
        self.calls.append(("link", Path(target).parent.name))

    def fsync(self, fd):
        if (path := Path(f"/proc/self/fd/{fd}").resolve()).is_dir():
            self.calls.append(("sync", path.name))


@pytest.fixture
async def world(tmp_path):
    mount, clock = Mount(), VirtualClock()
    store = FilesystemStateStore(FakeHost(clock, "a", fs=mount), StateSettings(str(tmp_path)))
    await store.open()
    await store.append_many(dict.fromkeys(RECORDS, b"old"))
    mount.calls.clear()
    return store, mount, clock


async def read_new(store):
    return b"".join([record.data for stream in RECORDS for record in await store.read(stream) if record.data != b"old"])


def fail_at(broken, number):
    def fail(stream):
        if stream == broken:
            raise OSError(number, os.strerror(number))

    return fail


async def test_every_directory_is_synced_after_its_link(world):
    store, mount, _ = world
    await store.append_many(RECORDS)
    assert mount.calls == [(call, stream) for call in ("link", "sync") for stream in RECORDS]


async def test_a_slow_mount_gets_only_the_first_streams(world):
    store, mount, clock = world
    mount.before_link = lambda stream: clock.advance(0.6)
    assert list(await store.append_many(RECORDS)) == ["a", "b"]
    assert await read_new(store) == b"ab"


async def test_a_stream_that_certainly_failed_is_left_out_with_the_rest(world):
    store, mount, _ = world
    mount.before_link = fail_at("c", errno.EOPNOTSUPP)
    assert list(await store.append_many(RECORDS)) == ["a", "b"]
    assert await read_new(store) == b"ab"


async def test_a_link_that_may_have_worked_makes_the_batch_ambiguous(world):
    store, mount, _ = world
    mount.before_link = fail_at("c", errno.EIO)
    with pytest.raises(StoreUnavailable) as caught:
        await store.append_many(RECORDS)
    assert caught.value.ambiguous


async def test_a_number_that_another_node_has_used_and_dropped_is_not_returned(world, tmp_path):
    store, mount, _ = world

    def overtake(stream):
        if stream == "b":
            (tmp_path / "default/records/b/low").write_text("3\n")

    mount.before_link = overtake
    names = await store.append_many(RECORDS)
    assert {stream: int(name) for stream, name in names.items()} == {"a": 2, "b": 4, "c": 2, "d": 2}
    assert await read_new(store) == b"abcd"
