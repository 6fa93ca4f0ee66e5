"""Streams and documents in memory, for the tests of backups and copies."""

import anyio

from cronstable_daemon.cli.state import archive
from cronstable_daemon.cli.state.items import Item


def make_item(kind, name, records):
    async def read():
        for data in records:
            yield data

    return Item(kind, name, read)


async def read_all(items):
    return {item.key: [data async for data in item.read()] for item in items}


def write_backup(path, contents):
    """Write ``contents``, which has the records of each kind and name."""
    writer = archive.Writer(str(path))
    writer.open()
    for key, records in contents.items():
        anyio.run(writer.put, make_item(*key, records))
    writer.finish()


def read_backup(path):
    return anyio.run(read_all, archive.read(str(path)))
