"""Tests Sentinel, Redis Cluster and the TLS options on real servers."""

import signal
from contextlib import suppress
from urllib.parse import quote

import anyio
import pytest
from anyio.abc import SocketAttribute
from cronstable_redis.connector import close
from redis.asyncio import Redis
from redis.crc import key_slot

from cronstable.api import StoreUnavailable

pytestmark = [pytest.mark.integration, pytest.mark.anyio]

ALL_SLOTS = (0, 16383)
COMMANDS = "+eval +hget +hmget +hset +hdel +xadd +xread +xrevrange +time +select"


@pytest.fixture(scope="module")
def cluster(make_group):
    """Return a CA and two members. The first owns all slots but one, and the certificate names only the host."""
    with make_group() as group:
        yield str(group.ca), *group.start_cluster((1, 16383), (0, 0))


async def read_soon(store):
    with anyio.fail_after(30):
        while True:
            with suppress(StoreUnavailable):
                await store.check()
                return await store.get(["key"])
            await anyio.lowlevel.checkpoint()


async def test_closing_a_client_of_a_frozen_server_does_not_cancel_its_caller(make_group):
    with make_group() as group:
        server = group.add({})
        client = Redis(host="localhost", port=server.tls_port, ssl=True, ssl_ca_certs=str(group.ca), protocol=2)
        pool = client.connection_pool
        idle, broken = pool.get_available_connection(), pool.get_available_connection()
        await idle.connect()
        await pool.release(idle)
        server.process.send_signal(signal.SIGSTOP)
        await close(client)
        assert (idle.is_connected, broken.is_connected) == (False, False)


async def test_tls_options(make_group, connect):
    with make_group("other.invalid") as group:
        url, ca = f"rediss://127.0.0.1:{group.add({'appendonly': 'yes'}).tls_port}", str(group.ca)
        for query, tls, reason in [
            ("?ssl_cert_reqs=required", None, "certificate verify failed"),
            (f"?ssl_ca_certs={ca}", None, "mismatch"),
            ("?ssl_check_hostname=false", None, "certificate verify failed"),
            ("", {"ca": ca, "serverName": "wrong.invalid"}, "mismatch"),
        ]:
            with pytest.raises(StoreUnavailable, match=reason):
                await connect(url + query, tls=tls).check()
        for query, tls, warnings in [
            ("?ssl_min_version=772&decode_responses=true&protocol=3", {"ca": ca, "serverName": "other.invalid"}, 0),
            (f"?ssl_ca_data={quote(group.ca.read_text())}&ssl_check_hostname=false", None, 1),
            ("?ssl_cert_reqs=none", None, 1),
            ("", {"verify": False}, 1),
        ]:
            store = connect(url + query, tls=tls)
            await store.swap("key", None, b"\xff", {})
            assert await store.get(["key"]) == await store.get(["key"]) == {"key": b"\xff"}
            assert ["not verified" in text for _, text in store.host.log_lines] == [True] * warnings


async def test_a_tls_cluster_is_followed_through_resharding(cluster, connect, move_slot):
    ca, source, target = cluster
    rules = f"on >right ~{{moved}}:* {COMMANDS} +info +cluster|slots +command +asking +client|setname"
    for member in (source, target):
        member.call("ACL", "SETUSER", "mover", *rules.split())
    stores = [
        connect(
            f"rediss://mover:right@localhost:{member.tls_port}?client_name=cron", electionName="moved", tls={"ca": ca}
        )
        for member in (source, target)
    ]
    value = None
    assert await stores[0].swap("first", None, b"", {})
    for step in move_slot(key_slot(b"moved"), source, target):
        for store in stores:
            if step == "split":
                with pytest.raises(StoreUnavailable):
                    await store.check()
                continue
            new = (value or b"") + b"x"
            assert await store.swap("key", value, new, {}), step
            assert await store.watch("key", new, 0.01) == new
            assert await store.read_time() > 0
            value = new
    assert b"name=cron" in target.call("CLIENT", "LIST")


async def test_a_member_may_have_a_certificate_for_its_address_only(cluster, connect, make_group):
    ca, owner, other = cluster
    with make_group("127.0.0.1") as by_address, make_group("wrong.invalid") as wrong:
        trusted = by_address.ca.with_name("all.pem")
        trusted.write_text("".join([await anyio.Path(path).read_text() for path in (ca, by_address.ca, wrong.ca)]))

        async def check(issuer):
            pair = str(issuer / "pair.pem")
            owner.call("CONFIG", "SET", "tls-cert-file", pair, "tls-key-file", pair)
            await connect(f"rediss://localhost:{other.tls_port}", electionName="a", tls={"ca": str(trusted)}).check()

        try:
            await check(by_address.ca.parent)
            with pytest.raises(StoreUnavailable, match="mismatch"):
                await check(wrong.ca.parent)
        finally:
            await check(anyio.Path(ca).parent)


async def test_a_user_without_the_commands_of_the_cluster_client_is_redirected(cluster, connect):
    _, owner, other = cluster
    for member in (owner, other):
        member.call("ACL", "SETUSER", "cron", "on", ">right", "~{acl}:*", *COMMANDS.split())
    store = connect(other.url, electionName="acl", username="cron", password={"value": "right"})
    assert await store.swap("key", None, b"x", {})
    assert await store.watch("key", b"x", 0.01) == b"x"


@pytest.mark.parametrize("redirected", [False, True])
async def test_a_write_is_not_sent_again_after_its_answer_is_lost(redirected, cluster, connect):
    """A second send would report a failed comparison for a write that succeeded."""
    _, owner, other = cluster
    writes = []

    async def relay(client):
        async def forward():
            async for data in client:
                writes.extend([data] * data.count(b"XADD"))
                await server.send(data)
            tasks.cancel_scope.cancel()

        async with client, await anyio.connect_tcp("127.0.0.1", owner.port) as server:
            seen = len(writes)
            async with anyio.create_task_group() as tasks:
                tasks.start_soon(forward)
                async for data in server:
                    if (seen, len(writes)) == (0, 1):
                        break
                    await client.send(data)
                tasks.cancel_scope.cancel()

    async with await anyio.create_tcp_listener(local_host="127.0.0.1") as listener, anyio.create_task_group() as group:
        group.start_soon(listener.serve, relay)
        port = listener.extra(SocketAttribute.local_port)

        def announce(port):
            owner.call("CONFIG", "SET", "cluster-announce-port", port, "cluster-announce-tls-port", owner.tls_port)
            other.wait_for(lambda: port in [row[2][1] for row in other.call("CLUSTER", "SLOTS")])

        if redirected:
            announce(port)
        store = connect(other.url if redirected else f"redis://127.0.0.1:{port}", electionName=f"lost{redirected}")
        try:
            with pytest.raises(StoreUnavailable) as caught:
                await store.swap_start_keys(0, b"", b"x")
            assert (caught.value.ambiguous, len(writes)) == (True, 1)
            assert await store.read_start_keys(0) == b"x"
        finally:
            await store.aclose()
            announce(owner.port)
        group.cancel_scope.cancel()


async def test_a_cluster_is_used_after_the_member_in_the_url_has_failed(make_group, connect):
    with make_group() as group:
        primary, replica = group.start_cluster(ALL_SLOTS, None)
        replica.call("CLUSTER", "REPLICATE", primary.id)
        primary.call("CONFIG", "SET", "repl-diskless-sync-delay", 0)
        store = connect(primary.url)
        assert await store.swap("key", None, b"x", {})
        replica.wait_for(lambda: replica.call("DBSIZE") == 2 and len(primary.call("CLUSTER", "SLOTS")[0]) == 4)
        await store.check()
        primary.process.kill()
        replica.call("CLUSTER", "FAILOVER", "TAKEOVER")
        assert await read_soon(store) == {"key": b"x"}


async def test_sentinel_is_followed_while_the_old_primary_still_accepts_writes(make_group, free_ports, connect):
    with make_group() as group:
        primary, replica, (sentinel,) = group.start_sentinels(1)
        rule = "+sentinel" if primary.call("INFO")["redis_version"].startswith("6.") else "+sentinel|masters"
        sentinel.call("ACL", "SETUSER", "cron", "on", ">hunter2", rule)
        url, tls = f"rediss://localhost:{free_ports(1)[0]},localhost:{sentinel.tls_port}/2", {"ca": str(group.ca)}
        keys = {"name": "main", "username": "cron", "password": {"value": "hunter2"}}
        for wrong, reason in [
            ({"name": "other"}, "No master found for 'other'"),
            ({"username": "x"}, "Authentication"),
        ]:
            with pytest.raises(StoreUnavailable, match=reason) as caught:
                await connect(url, tls=tls, sentinel=keys | wrong).check()
            assert "hunter2" not in str(caught.value)
        with pytest.raises(StoreUnavailable, match="is a Sentinel: add sentinel"):
            await connect(sentinel.url).check()

        store = connect(url, tls=tls, sentinel=keys)
        assert await store.swap("key", None, b"old", {})
        replica.wait_for(lambda: "db2" in replica.call("INFO"))
        replica.call("REPLICAOF", "NO", "ONE")
        sentinel.call("SENTINEL", "REMOVE", "main")
        sentinel.call("SENTINEL", "MONITOR", "main", "127.0.0.1", replica.tls_port, 1)
        store.host.clock.advance(1)
        assert await store.swap("key", b"old", b"new", {})
        assert await connect(f"{primary.url}/2").get(["key"]) == {"key": b"old"}

        sentinel.process.send_signal(signal.SIGKILL)
        store.host.clock.advance(1)
        assert await store.get(["key"]) == {"key": b"new"}
