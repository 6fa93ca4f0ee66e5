"""Tests what the contract kit does not cover, on a real Consul."""

import anyio
import pytest

from cronstable.api import Full, StoreUnavailable, Won
from cronstable.testing.lease_contract import A, expect_held

pytestmark = [pytest.mark.integration, pytest.mark.anyio]


async def test_a_watch_waits_until_a_write_or_its_timeout(server, connect):
    writer, watcher = connect(server.url), connect(server.url)
    assert await writer.swap("key", None, b"old", {})
    assert await watcher.watch("key", b"old", 0.05) == b"old"
    with anyio.move_on_after(0.5):
        await watcher.watch("key", b"old", 60)
        pytest.fail("the watch did not wait")
    with anyio.fail_after(20):
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(writer.swap, "key", b"old", b"new", {})
            assert await watcher.watch("key", b"old", 60) == b"new"


async def test_a_swap_is_all_or_nothing_and_tells_empty_from_absent(server, connect):
    store, many = connect(server.url), {f"key{i}": bytes(range(256)) for i in range(50)}
    assert not await store.swap("key", b"", b"x", many)
    assert await store.swap("key", None, b"", many)
    assert not await store.swap("key", None, b"x", dict.fromkeys(many))
    assert await store.get(["key"]) == {"key": b""}
    assert await store.get(list(many)) == many
    assert await store.swap("key", b"", b"x", dict.fromkeys(many))
    assert await store.get(list(many)) == {}


async def test_tls_verifies_both_sides(make_server, free_ports, tls, connect):
    (port,) = free_ports(1)
    options = {"ports": {"https": port}, "verify_incoming_https": True, **{f"{key}_file": tls[key] for key in tls}}
    with make_server(options):
        expect_held(await connect(f"https://127.0.0.1:{port}", tls=tls).acquire(A, 15, nonce="n"))
        for name, files, reason in [
            ("127.0.0.1", None, "certificate verify failed.*trusted CAs: the system's"),
            ("localhost", tls, "mismatch"),
            ("127.0.0.1", {"ca": tls["ca"]}, None),
            ("127.0.0.1", {"ca": tls["ca"] + ".absent"}, "cluster.consul.tls"),
        ]:
            with pytest.raises(StoreUnavailable, match=reason):
                await connect(f"https://{name}:{port}", tls=files).check()


async def test_a_token_needs_write_access_and_can_be_rotated(make_server, connect, tmp_path):
    options = {"primary_datacenter": "dc1", "acl": {"enabled": True, "default_policy": "deny"}}
    with make_server(options) as server:
        root = server.wait_for(lambda: server.call("PUT", "acl/bootstrap"))

        def create_token(access):
            policy = {"Name": access, "Rules": f'key_prefix "acl/" {{ policy = "{access}" }}'}
            server.call("PUT", "acl/policy", policy, root["SecretID"])
            return server.call("PUT", "acl/token", {"Policies": [{"Name": access}]}, root["SecretID"])["SecretID"]

        file = tmp_path / "token"
        store = connect(server.url, electionName="acl", token={"fromFile": str(file)})
        for token, reason in [
            (create_token("deny"), 'needs write access to key_prefix "acl/"'),
            (create_token("read"), "needs write access"),
            ("hunter2", "ACL not found"),
            ("hunter2\nmore", "one word"),
        ]:
            file.write_text(token)
            with pytest.raises(StoreUnavailable, match=reason) as caught:
                await store.check()
            assert token[:7] not in str(caught.value)
        file.write_text(create_token("write"))
        await store.append(expect_held(await store.acquire(A, 15, nonce="n")), 1, b"record")
        assert await store.watch("log/000000000001", b"record", 0.01) == b"record"


async def test_the_datacenter_is_sent(server, connect):
    await connect(server.url, datacenter="dc1").check()
    with pytest.raises(StoreUnavailable, match="No path to datacenter"):
        await connect(server.url, datacenter="other").check()


async def test_an_oversized_write_is_refused_with_the_reason(server, connect):
    with pytest.raises(StoreUnavailable, match="too large for Consul"):
        await connect(server.url).swap_start_keys(0, b"", b"x" * 530_000)


async def test_an_oversized_append_is_full(make_server, connect):
    with make_server({"limits": {"kv_max_value_size": 8192}}) as server:
        store = connect(server.url)
        grant = expect_held(await store.acquire(A, 15, nonce="n"))
        for size, reason in [(530_000, "too large for Consul"), (10_000, "Consul answered 413")]:
            answer = await store.append(grant, 1, bytes(size))
            assert isinstance(answer, Full)
            assert reason in answer.detail
        assert isinstance(await store.append(grant, 1, b"small"), Won)
