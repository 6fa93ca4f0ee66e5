"""Tests what the contract kit does not cover, on a real Redis."""

import socket

import anyio
import psutil
import pytest

from cronstable.api import Full, StoreUnavailable, Won
from cronstable.testing.lease_contract import A, B, expect_held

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
    options = {
        "tls-port": port,
        "tls-ca-cert-file": tls["ca"],
        "tls-cert-file": tls["cert"],
        "tls-key-file": tls["key"],
    }
    with make_server(options):
        expect_held(await connect(f"rediss://127.0.0.1:{port}", tls=tls).acquire(A, 15, nonce="n"))
        for name, files, reason in [
            ("127.0.0.1", None, "certificate verify failed.*trusted CAs: the system's"),
            ("localhost", tls, "mismatch"),
            ("127.0.0.1", {"ca": tls["ca"]}, None),
            ("127.0.0.1", {"ca": tls["ca"] + ".absent"}, "cluster.redis.tls"),
        ]:
            with pytest.raises(StoreUnavailable, match=reason):
                await connect(f"rediss://{name}:{port}", tls=files).check()


async def test_the_documented_acl_suffices_and_a_rotated_password_is_used(server, connect, tmp_path):
    commands = "+eval +hget +hmget +hset +hdel +xadd +xread +xrevrange +time +select"
    server.call("ACL", "SETUSER", "cron", "on", ">right", "~{acl}:*", *commands.split())
    file = tmp_path / "password"
    store = connect(f"{server.url}/2", electionName="acl", username="cron", password={"fromFile": str(file)})
    with pytest.raises(StoreUnavailable, match="cannot be read"):
        await store.check()
    file.write_text("hunter2")
    with pytest.raises(StoreUnavailable, match="invalid username-password") as caught:
        await store.check()
    assert "hunter2" not in str(caught.value)
    file.write_text("right\n")
    await store.append(expect_held(await store.acquire(A, 15, nonce="n")), 1, b"record")
    assert await store.watch("absent", None, 0.01) is None
    assert await store.read(1) == b"record"
    assert await connect(server.url, electionName="acl").read(1) is None


async def test_a_replica_is_refused_until_it_is_promoted(server, make_server, connect):
    with make_server({}) as replica:
        store = connect(replica.url)
        replica.call("REPLICAOF", "127.0.0.1", server.port)
        with pytest.raises(StoreUnavailable, match="must lead to the primary"):
            await store.check()
        replica.call("REPLICAOF", "NO", "ONE")
        await store.check()


async def test_a_full_server_refuses_the_whole_write(make_server, connect):
    with make_server({"maxmemory": 1}) as server:
        store = connect(server.url)
        with pytest.raises(StoreUnavailable, match="maxmemory"):
            await store.acquire(A, 15, nonce="n")
        assert server.call("DBSIZE") == 0


@pytest.mark.parametrize("clustered", [False, True])
async def test_a_server_that_the_log_has_filled_can_be_trimmed(make_server, free_ports, server, connect, clustered):
    if clustered and server.call("INFO")["redis_version"].startswith("6."):
        pytest.skip("the option cluster-port needs Redis 7")
    with make_server({"cluster-enabled": "yes", "cluster-port": free_ports(1)[0]} if clustered else {}) as server:
        if clustered:
            server.call("CLUSTER", "ADDSLOTSRANGE", 0, 16383)
            server.wait_for(lambda: b"cluster_state:ok" in server.call("CLUSTER", "INFO"))
        store, successor = connect(server.url), connect(server.url)
        grant = expect_held(await store.acquire(A, 15, nonce="n"))
        await store.put_entry(b"note")
        for number in range(1, 21):
            assert isinstance(await store.append(grant, number, bytes(490_000)), Won)
        server.call("CONFIG", "SET", "maxmemory", "8mb")
        answer = await store.append(grant, 21, b"small")
        assert isinstance(answer, Full)
        assert "OOM command not allowed" in answer.detail
        assert await store.read(21) is None
        await store.put_entry(b"newer note")
        await store.release(expect_held(await store.renew(grant, nonce="r")), ())
        grant = expect_held(await successor.acquire(B, 15, nonce="b"))
        assert await successor.entries() == [b"newer note"]
        await successor.trim(grant, 20)
        assert isinstance(await successor.append(grant, 21, b"small"), Won)


@pytest.mark.parametrize(
    ("options", "remedies"),
    [
        ({"appendonly": "yes", "maxmemory-policy": "volatile-lru"}, []),
        ({"maxmemory-policy": "allkeys-lru"}, ["appendonly yes", "maxmemory-policy noeviction"]),
    ],
)
async def test_settings_that_lose_data_are_reported_once(make_server, connect, options, remedies):
    with make_server({"maxmemory": "1gb", **options}) as server:
        store = connect(server.url)
        await store.check()
        await store.check()
        assert [text.partition(": set ")[2] for _, text in store.host.log_lines] == remedies


@pytest.mark.parametrize(
    ("default", "own", "warnings"),
    [
        ("reset", "+@all", 1),
        ("off", "+@all", 0),
        ("reset", "+@all -acl +acl|getuser", 1),
        ("off", "+@all -acl +acl|getuser", 0),
        ("reset", "+@all -acl", 0),
    ],
)
async def test_a_default_user_without_rights_is_reported(make_server, connect, default, own, warnings):
    with make_server({"appendonly": "yes"}) as server:
        warnings *= server.call("INFO")["redis_version"].startswith(("6.", "7."))
        server.call("ACL", "SETUSER", "cron", "on", ">right", "~*", *own.split())
        server.call("ACL", "SETUSER", "default", default)
        store = connect(server.url, username="cron", password={"value": "right"})
        await store.check()
        assert len(store.host.logged("user default off ~* +@all")) == warnings


@pytest.mark.parametrize(("query", "timers"), [("", [30, 15]), ("?socket_keepalive=false", None)])
async def test_a_connection_sends_probes_unless_the_url_forbids_it(server, connect, query, timers):
    await connect(server.url + query).check()
    [found] = [each for each in psutil.Process().net_connections() if each.raddr == ("127.0.0.1", server.port)]
    with socket.fromfd(found.fd, found.family, found.type) as sock:
        values = [sock.getsockopt(socket.IPPROTO_TCP, name) for name in (socket.TCP_KEEPIDLE, socket.TCP_KEEPINTVL)]
        assert (values if sock.getsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE) else None) == timers


async def test_any_member_of_a_redis_cluster_leads_to_the_slot(server, make_server, free_ports, connect):
    if server.call("INFO")["redis_version"].startswith("6."):
        pytest.skip("the option cluster-port needs Redis 7")
    buses = free_ports(2)
    owner, other = (make_server({"cluster-enabled": "yes", "cluster-port": bus}) for bus in buses)
    with owner, other:
        owner.call("CLUSTER", "ADDSLOTSRANGE", 0, 16383)
        other.call("CLUSTER", "MEET", "127.0.0.1", owner.port, buses[0])
        owner.wait_for(lambda: all(b"cluster_state:ok" in member.call("CLUSTER", "INFO") for member in (owner, other)))
        store = connect(other.url)
        expect_held(await store.acquire(A, 15, nonce="n"))
        assert await store.watch("absent", None, 0.01) is None
        assert (owner.call("DBSIZE"), other.call("DBSIZE")) == (2, 0)
        assert await connect(other.url).get(["lease"])
