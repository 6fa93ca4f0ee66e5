"""Kubernetes-specific behaviour of claims, entries and reboot marks, beyond the contract tests."""

import hashlib
import json
from collections.abc import Awaitable, Callable
from typing import Any

import anyio
import pytest
from cronstable_k8s import reboot_marks, record

from cronstable.api import Fenced, Full, Held, HttpResponse, Seen, StoreUnavailable, Taken, Won
from cronstable.testing.clock import run_virtual


def scenario(function: Callable[[], Awaitable[None]]) -> None:
    run_virtual(function)


def noise(size: int, salt: int = 0) -> bytes:
    """Bytes that do not deflate."""
    return b"".join(hashlib.sha256(f"{salt}.{i}".encode()).digest() for i in range(size // 32))


def test_stale_term_cannot_append(server: Any, node: Any) -> None:
    """The old leader's request arrives after a takeover."""

    async def main() -> None:
        api = server()
        one, two = node(api, "a"), node(api, "b")
        old = await one.win()
        seen = await two.store.observe()
        assert isinstance(seen, Seen)
        assert isinstance(await two.store.acquire(two.me, 15.0, nonce="n2", over=seen), Held)
        assert await one.store.append(old, 1, b"claim") == Fenced()
        assert await two.store.read(1) is None

    scenario(main)


def test_clones_distinguish_their_claims_by_content(server: Any, node: Any) -> None:
    """Both clones append record 1 in the same term. The second gets the first one's record."""

    async def main() -> None:
        api = server()
        one = node(api, "a")
        grant = await one.win()
        clone = node(api, "a")
        await clone.store.observe()
        assert isinstance(await clone.store.append(grant, 1, b"nonce of the clone"), Won)
        assert await one.store.append(grant, 1, b"nonce of the other") == Taken(b"nonce of the clone")

    scenario(main)


def test_a_full_lease_fails_closed_and_a_trim_makes_room(server: Any, node: Any) -> None:
    """Annotations stay below 200 KiB, and no record is silently dropped."""

    async def main() -> None:
        api = server()
        one = node(api, "a")
        grant = await one.win()
        number = 1
        while isinstance(await one.store.append(grant, number, noise(20_000, number)), Won):
            number += 1
        assert isinstance(await one.store.append(grant, number, noise(20_000, number)), Full)
        assert 5 <= number <= 10
        size = sum(len(k) + len(v) for k, v in api.lease()["metadata"]["annotations"].items())
        assert size <= 200 * 1024
        grant = await one.renewed(grant)
        await one.store.put_entry(b"there is room for this")
        assert await one.store.read(1) is not None
        await one.store.trim(grant, 3)
        assert isinstance(await one.store.append(grant, number, noise(20_000, number)), Won)

    scenario(main)


def refuse_writes(status: int, message: str) -> Any:
    answer = HttpResponse(status, {}, json.dumps({"kind": "Status", "message": message}).encode())
    return lambda method, url, content: answer if method == "PUT" else None


@pytest.mark.parametrize(
    ("status", "message"),
    [
        (413, "Request entity too large: limit is 3145728"),
        (422, 'Lease "a" is invalid: metadata.annotations: Too long: may not be more than 262144 bytes'),
        (500, "etcdserver: request is too large"),
        (500, "etcdserver: mvcc: database space exceeded"),
    ],
)
def test_a_refusal_for_size_or_room_is_full(server: Any, node: Any, status: int, message: str) -> None:
    async def main() -> None:
        one = node(server(), "a")
        grant = await one.win()
        one.line.before = refuse_writes(status, message)
        answer = await one.store.append(grant, 1, b"record")
        assert isinstance(answer, Full)
        assert message in answer.detail
        assert answer.at is not None

    scenario(main)


def test_a_write_that_a_full_etcd_applied_is_won(server: Any, node: Any) -> None:
    async def main() -> None:
        one = node(server(), "a")
        grant = await one.win()
        one.line.after = refuse_writes(500, "etcdserver: mvcc: database space exceeded")
        assert isinstance(await one.store.append(grant, 1, b"record"), Won)

    scenario(main)


def test_foreign_annotations_count_against_the_budget(server: Any, node: Any) -> None:
    async def main() -> None:
        api = server()
        one = node(api, "a")
        grant = await one.win()
        api.edit(lambda lease: lease["metadata"]["annotations"].update({"example.com/big": "x" * 204_000}))
        assert isinstance(await one.store.append(grant, 1, noise(2_000)), Full)
        api.edit(lambda lease: lease["metadata"]["annotations"].update({"example.com/big": "x" * 253_950}))
        with pytest.raises(StoreUnavailable, match="no room"):
            await one.store.put_entry(noise(2_000))
        with pytest.raises(StoreUnavailable, match="no room"):
            await one.store.mark_reboot(grant, "set", "job" * 100, nonce="m1")
        await one.renewed(grant)

    scenario(main)


def test_a_log_that_vanished_under_a_term_ends_the_term(server: Any, node: Any) -> None:
    async def main() -> None:
        api = server()
        one = node(api, "a")
        grant = await one.win()
        for number in (1, 2):
            assert isinstance(await one.store.append(grant, number, b"r"), Won)
        api.edit(lambda lease: lease["metadata"]["annotations"].pop(record.CLAIMS))
        assert await one.store.append(grant, 3, b"r") == Fenced()
        assert (await one.store.span()).last == 0

    scenario(main)


def test_damage_is_logged_once_and_numbering_continues(server: Any, node: Any) -> None:
    async def main() -> None:
        api = server()
        one = node(api, "a")
        grant = await one.win()
        for number in (1, 2):
            await one.store.append(grant, number, b"r")
        api.edit(lambda lease: lease["metadata"]["annotations"].update({record.CLAIMS: "1 1 2 damage"}))
        span = await one.store.span()
        assert (span.first, span.last) == (3, 2)
        assert [await one.store.read(number) for number in (1, 2)] == [None, None]
        assert isinstance(await one.store.append(grant, 3, b"s"), Won)
        assert await one.store.read(3) == b"s"
        assert len(one.host.logged("damaged")) == 1

    scenario(main)


def test_reading_a_log_costs_one_request(server: Any, node: Any) -> None:
    async def main() -> None:
        api = server()
        one, two = node(api, "a"), node(api, "b")
        grant = await one.win()
        for number in range(1, 41):
            await one.store.append(grant, number, b"record %d" % number)
        span = await two.store.span()
        before = len(two.line.calls)
        found = [await two.store.read(number) for number in range(span.first, span.last + 1)]
        assert found == [b"record %d" % number for number in range(1, 41)]
        assert len(two.line.calls) == before

    scenario(main)


def test_concurrent_renewals_claims_and_entries_are_all_stored(server: Any, node: Any) -> None:
    """After a conflict, each write is rebuilt on the updated Lease."""

    async def main() -> None:
        api = server()
        one = node(api, "a")
        grant = await one.win()
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(one.renewed, grant)
            tasks.start_soon(one.store.append, grant, 1, b"r")
            tasks.start_soon(one.store.put_entry, b"entry")
        assert await one.store.read(1) == b"r"
        assert await one.store.entries() == [b"entry"]
        assert api.lease()["metadata"]["annotations"][record.TERM] != ""

    scenario(main)


def test_stale_entry_is_removed_by_the_next_writer(server: Any, node: Any) -> None:
    async def main() -> None:
        api = server()
        old, new = node(api, "a"), node(api, "b")
        await old.store.put_entry(b"old")
        api.edit(lambda lease: lease["metadata"]["annotations"].update({f"{record.ENTRY}torn": "{"}))
        await new.host.clock.sleep(80_000)
        await new.store.put_entry(b"new")
        assert sorted(await new.store.entries()) == [b"new", b"old"]
        assert f"{record.ENTRY}torn" not in api.lease()["metadata"]["annotations"]
        await new.host.clock.sleep(10_000)
        await new.store.put_entry(b"newer")
        assert await new.store.entries() == [b"newer"]

    scenario(main)


# -- @reboot marks


def test_marks_have_the_documented_format(server: Any, node: Any) -> None:
    async def main() -> None:
        api = server()
        one = node(api, "a")
        grant = await one.win()
        await one.store.mark_reboot(grant, "id-1", "warm-up", nonce="m1")
        value = json.loads(api.lease()["metadata"]["annotations"]["cronstable.io/reboot-ran"])
        assert (value["jobSetId"], value["jobs"]) == ("id-1", ["warm-up"])

    scenario(main)


def test_marks_without_optional_keys_are_read() -> None:
    text = json.dumps({"jobSetId": "id", "jobs": ["a", 5, "b"]})
    assert reboot_marks.list_jobs(text, "id") == {"a", "b"}
    assert reboot_marks.list_jobs(text, "other") == frozenset()
    assert reboot_marks.list_jobs(reboot_marks.add(text, "id", "c", "m"), "id") == {"a", "b", "c"}


@pytest.mark.parametrize("text", [None, "", "{", "[]", "5", '{"jobSetId": 5}', '{"jobSetId": "id", "jobs": {}}'])
def test_damaged_marks_read_as_empty(text: str | None) -> None:
    assert reboot_marks.list_jobs(text, "id") == frozenset()
    assert reboot_marks.list_jobs(reboot_marks.add(text, "id", "a", "m"), "id") == {"a"}


def test_oldest_marks_of_other_job_sets_are_pruned_first() -> None:
    text: str | None = None
    for number in range(400):
        text = reboot_marks.add(text, "old", f"old-{number}", "m")
    for number in range(300):
        text = reboot_marks.add(text, "new", f"new-{number}", "m")
    assert len(reboot_marks.list_jobs(text, "new")) == 300
    assert reboot_marks.list_jobs(text, "old") == {f"old-{number}" for number in range(188, 400)}


@pytest.mark.parametrize("key", ["nonces", "others"])
@pytest.mark.parametrize("value", [None, 7, "\udc80", [7], {"a": 7}])
def test_damaged_optional_key_does_not_hide_marks(key, value):
    assert reboot_marks.list_jobs(json.dumps({"jobSetId": "id", "jobs": ["a"], key: value}), "id") == {"a"}
