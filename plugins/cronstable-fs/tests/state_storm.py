"""A process that randomly changes one stream, or follows it, until it is killed.

``state_storm.py ROOT NAME`` appends, trims and quarantines, and logs acknowledged records to ``ROOT/acks``.
``state_storm.py ROOT`` logs the records that it reads to ``ROOT/seen``.
"""

import json
import os
import random
import sys
from typing import Any

import anyio
from cronstable_fs.settings import Topology
from cronstable_fs.state import FilesystemStateStore
from cronstable_fs.state_settings import StateSettings

from cronstable.system.clock import SystemClock, SystemIds, SystemRng
from cronstable.system.files import SystemFiles
from cronstable.system.threads import ThreadLanes
from cronstable.testing.host import FakeHost


class UnsyncedFileSystem(SystemFiles):
    """A file system that skips fsync for speed."""

    def fsync(self, fd: int) -> None:
        return None


async def open_store(root: str) -> FilesystemStateStore:
    host: Any = FakeHost(SystemClock(), "storm", fs=UnsyncedFileSystem())
    host.threads, host.ids, host.rng = ThreadLanes(), SystemIds(), SystemRng()
    store = FilesystemStateStore(host, StateSettings(root, topology=Topology.SHARED), op_timeout=30.0)
    await store.open()
    return store


def write_log(file: int, name: str, data: bytes) -> None:
    # Lines of 64 bytes never cross a page boundary, where a reader or a kill could split the write.
    os.write(file, json.dumps([name, data.decode()]).encode().ljust(63) + b"\n")


async def work(root: str, who: str) -> None:
    store, rng = await open_store(root), random.Random(who)
    acks = os.open(os.path.join(root, "acks"), os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o600)
    number = 0
    while True:
        number += 1
        data = f"{who} {number}".encode()
        write_log(acks, await store.append("s", data), data)
        if rng.random() < 0.2:
            await store.trim("s", rng.choice([0, 1, 3, 20]))
        if rng.random() < 0.1:
            for record in await store.read("s", limit=1):
                await store.put_aside("s", record.name)


async def follow(root: str) -> None:
    store, after = await open_store(root), ""
    seen = os.open(os.path.join(root, "seen"), os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o600)
    while True:
        for record in await store.read("s", after=after):
            after = record.name
            write_log(seen, record.name, record.data)


if __name__ == "__main__":
    if len(sys.argv) > 2:
        anyio.run(work, sys.argv[1], sys.argv[2])
    else:
        anyio.run(follow, sys.argv[1])
