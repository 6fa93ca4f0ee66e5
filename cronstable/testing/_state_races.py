"""The races of a state store. In each, a call of the handle ``one`` is interrupted by calls of ``rival``."""

from collections.abc import Awaitable, Callable, Sequence
from typing import Final

from cronstable.plugin.contract.state_store import Document, StateStore, StoredRecord
from cronstable.testing.races import NO_PROCESS_LOCK, Races

type Put = Callable[[str, bytes, str | None], Awaitable[Document | None]]
type Append = Callable[[str, bytes], Awaitable[str]]

_COMPARE_IN_THE_WRITE: Final = (
    f"Let the server compare the version in the write, or lock first in the same transaction. {NO_PROCESS_LOCK} "
    "If the versions come from `host.ids`, give each handle's FakeHost its own name."
)
_LOCK_THE_STREAM: Final = (
    f"Choose the name and write the record in one transaction that locks the stream. {NO_PROCESS_LOCK}"
)


async def race_puts(one: StateStore, rival: StateStore, put: Put) -> None:
    """Race ``put``, which is a way of ``one`` to write a document."""

    async def replace_current(name: str) -> tuple[Document | None, Document | None]:
        seen = await rival.get(name)
        return seen, await rival.put(name, b"rival", seen.version if seen else None)

    for exists in (True, False):  # Replacing a document and creating it are often different statements.
        for turn in (races := Races(one)):
            name = f"put-{exists:d}-{turn}"
            old = await one.put(name, b"old", None) if exists else None
            written, answer = await races.run(put(name, b"new", old.version if old else None), replace_current(name))
            if written is None or answer is None:
                continue
            seen, replaced = answer
            if seen == old:
                assert replaced is None, f"Two writes replaced the same version. {_COMPARE_IN_THE_WRITE}"
            else:
                assert seen == written, (
                    f"A write returned {written}, but a get in the middle of it returned {seen}. "
                    "Write the data and the version in one atomic step, and return the version of that step."
                )


async def race_a_delete(one: StateStore, rival: StateStore) -> None:
    for turn in (races := Races(one)):
        name = f"delete-{turn}"
        old = await _create(one, name)
        wins = await races.run(one.delete(name, old.version), rival.put(name, b"rival", old.version))
        assert not all(wins), f"A delete and a put both succeeded on the same version. {_COMPARE_IN_THE_WRITE}"


async def race_a_get(one: StateStore, rival: StateStore) -> None:
    for turn in (races := Races(one)):
        name = f"get-{turn}"
        old = await _create(one, name)
        seen, new = await races.run(one.get(name), rival.put(name, b"rival", old.version))
        if seen and new:
            assert seen in (old, new), "get mixed the data of one write with the version of another. Read both at once."


async def race_appends(one: StateStore, rival: StateStore, append: Append) -> None:
    """Race ``append``, which is a way of ``one`` to add a record."""

    async def append_and_read(stream: str) -> Sequence[StoredRecord]:
        await rival.append(stream, b"rival")
        return await rival.read(stream)

    for turn in (races := Races(one)):
        stream = f"append-{turn}"
        await one.append(stream, b"before")
        name, seen = await races.run(append(stream, b"first"), append_and_read(stream))
        assert name is not None, f"An append failed, because another one overlapped it. {_LOCK_THE_STREAM}"
        assert seen is not None, f"An append or a read failed, because an append overlapped it. {_LOCK_THE_STREAM}"
        stored = list(await one.read(stream))
        data = sorted(record.data for record in stored)
        assert data == [b"before", b"first", b"rival"], f"One append overwrote the other. {_LOCK_THE_STREAM}"
        assert len({record.name for record in stored}) == 3, f"Two records have the same name. {_LOCK_THE_STREAM}"
        assert StoredRecord(name, b"first") in stored, f"append returned another record's name. {_LOCK_THE_STREAM}"
        later = await one.read(stream, after=seen[-1].name)
        assert [*seen, *later] == stored, f"A record appeared behind one that was read already. {_LOCK_THE_STREAM}"


async def race_removals(one: StateStore, rival: StateStore) -> None:
    """Race both ways to remove the oldest of three records. In each serial order, the same two records are left."""

    async def append_and_trim(stream: str) -> bool:
        await rival.append(stream, b"rival")
        await rival.trim(stream, 2)
        return True

    for method in ("trim", "put_aside"):
        for turn in (races := Races(one)):
            stream = f"{method}-{turn}"
            oldest = await one.append(stream, b"oldest")
            await one.append(stream, b"older")
            await one.append(stream, b"kept")
            removal = one.trim(stream, 2) if method == "trim" else one.put_aside(stream, oldest)
            _, is_done = await races.run(removal, append_and_trim(stream))
            if is_done:
                left = [record.data for record in await one.read(stream)]
                assert left == [b"kept", b"rival"], (
                    f"{method} overlapped with an append and a trim, and left {left}. "
                    f"Delete records by name, and do not write the rest of the stream back. {NO_PROCESS_LOCK}"
                )


async def _create(store: StateStore, name: str) -> Document:
    document = await store.put(name, b"old", None)
    assert document is not None, "put refused to create a document."
    return document
