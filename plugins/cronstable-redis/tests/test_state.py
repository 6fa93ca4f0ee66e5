"""Tests the state store on a real Redis: the contract kit, a full server and lost keys."""

import json
import sys
import time
import uuid
from contextlib import AsyncExitStack, suppress

import anyio
import pytest
from cronstable_redis import state
from cronstable_redis.settings import parse_state
from cronstable_redis.state import RedisStateStore
from redis.crc import key_slot

from cronstable.api import StoreUnavailable, Won
from cronstable.testing.batch_contract import BatchContract
from cronstable.testing.cas import CasServerHarness
from cronstable.testing.clock import VirtualClock
from cronstable.testing.host import FakeHost
from cronstable.testing.lease_contract import A, LeaseStoreContract, expect_held
from cronstable.testing.proxy import TcpProxy
from cronstable.testing.state_contract import StateStoreContract, data_of

pytestmark = [pytest.mark.integration, pytest.mark.anyio]

ACL = (
    "+eval +info +time +select +exists +del +hget +hmget +hset +hdel +hexists +hkeys +zadd +zrem +zrangebylex "
    "+zremrangebylex +xadd +xrevrange +xtrim +xlen +xdel +rpush +ltrim"
)


@pytest.fixture
def namespace():
    return f"tests/ü#%{uuid.uuid4()}"


@pytest.fixture
async def make_state(namespace):
    async with AsyncExitStack() as stack:

        def make(url, host=None, **section):
            settings = parse_state({"url": url, "namespace": namespace, **section})
            store = RedisStateStore(settings, host or FakeHost(VirtualClock()))
            stack.push_async_callback(store.aclose)
            return store

        yield make


class TestState(StateStoreContract, BatchContract):
    backend_name = "redis"
    page_size = 100  # The real page is longer than the default, and has its own test.

    @pytest.fixture
    async def harness(self, server, make_state, namespace):
        """Run as a user with only the documented rights, which exclude KEYS, SCAN and EXPIRE."""
        server.call("ACL", "SETUSER", "state", "reset", "on", ">secret", f"~{{{namespace}}}:state*", *ACL.split())
        clock = VirtualClock(time=time.monotonic)

        class Harness:
            def store(self):
                return make_state(f"redis://state:secret@127.0.0.1:{proxy.port}", FakeHost(clock))

            def step_clock(self, seconds):
                clock.step_wall(seconds)

            async def aside(self):
                entries = server.call("LRANGE", f"{{{namespace}}}:state:quarantine", 0, -1)
                return [entry.partition(b"\n")[2] for entry in entries]

            def outage(self):
                return proxy.outage()

            def cut_connection(self, after):
                return proxy.cut(after)

        with TcpProxy(server.port) as proxy:
            yield Harness()


class TestStateLease(LeaseStoreContract):
    @pytest.fixture
    async def harness(self, server, make_state):
        def make_lease(host):
            store = make_state(f"redis://127.0.0.1:{proxy.port}", host)
            lease = store.lease("l")
            lease.aclose = store.aclose  # The store owns the connections of its leases.
            return lease

        with TcpProxy(server.port) as proxy:
            yield CasServerHarness(make_lease, proxy)


async def test_long_streams_and_lists_are_read_in_pages(server, make_state, monkeypatch):
    monkeypatch.setattr(state, "RECORDS_PER_READ", 2)
    monkeypatch.setattr(state, "NAMES_PER_READ", 2)
    store, data = make_state(server.url), [b"%d" % number for number in range(6)]
    names = [await store.append("s", item) for item in data]
    for item in data:
        await store.put(f"d{item.decode()}", item, None)
    assert data_of(await store.read("s")) == data
    assert data_of(await store.read("s", limit=5)) == data[1:]
    assert data_of(await store.read("s", after=names[1])) == data[2:]
    assert await store.documents("d") == [f"d{number}" for number in range(6)]


async def test_names_rise_when_the_servers_clock_is_behind(server, make_state, namespace):
    store = make_state(server.url)
    ahead = int(await store.append("s", b"1")) + 3600 * 10**6
    server.call("HSET", f"{{{namespace}}}:state", "number", ahead)
    assert [int(await store.append("s", b"2")) for _ in range(2)] == [ahead + 1, ahead + 2]


async def test_a_burst_shares_few_connections(make_server, make_state):
    with make_server({"maxclients": state.MAX_CONNECTIONS + 2}) as server:
        store = make_state(server.url)
        async with anyio.create_task_group() as tasks:
            for number in range(200):
                tasks.start_soon(store.append, f"s{number}", b"")
        assert len(await store.streams()) == 200


@pytest.mark.parametrize("policy", ["noeviction", "allkeys-lru"])
async def test_a_full_history_leaves_room_for_the_election(make_server, make_state, connect, policy):
    with make_server({"maxmemory": "16mb", "maxmemory-policy": policy}) as server:
        store, election = make_state(server.url), connect(server.url)
        grant = expect_held(await election.acquire(A, 15, nonce="n"))
        assert await store.find_warning() is None

        async def fill():
            for _ in range(400):
                await store.append("s", bytes(50_000))

        with pytest.raises(StoreUnavailable, match=r"^Redis has used over 90% of maxmemory") as caught:
            await fill()
        assert not caught.value.ambiguous
        assert "history is refused above 90%" in await store.find_warning()
        assert isinstance(await election.append(grant, 1, bytes(100_000)), Won)
        assert await store.put("d", b"1", None)
        assert server.call("INFO")["evicted_keys"] == 0
        await store.trim("s", 1)
        await store.append("s", b"1")


async def test_a_server_above_its_limit_is_read_and_trimmed_but_not_filled_without_info(make_server, make_state):
    with make_server({}) as server:
        server.call("ACL", "SETUSER", "blind", "on", ">secret", "~*", *ACL.split(), "-info")
        host = FakeHost(VirtualClock())
        store = make_state(server.url, host, username="blind", password={"value": "secret"})
        await store.open()
        assert ["+info" in text for _, text in host.log_lines] == [True]
        await store.append("s", b"1")
        document = await store.put("d", b"1", None)
        server.call("CONFIG", "SET", "maxmemory", 1)
        for write in (store.append("s", b"2"), store.put("d", b"2", document.version)):
            with pytest.raises(StoreUnavailable, match="OOM"):
                await write
        assert data_of(await store.read("s")) == [b"1"]
        expect_held(await store.lease("l").acquire(A, 15, nonce="n"))
        await store.trim("s", 0)
        assert await store.delete("d", document.version)


@pytest.mark.parametrize(
    ("keys", "loss", "streams", "documents"),
    [
        ([":stream:a"], "the stream a", ["b"], ["d"]),
        ([":names"], "the list of names", ["a", "b"], ["d"]),
        ([""], "the documents and leases", ["a", "b"], []),
        (["", ":names", ":stream:a", ":stream:b"], "the whole state", [], []),
    ],
)
async def test_a_lost_key_is_reported_until_it_is_acknowledged(
    server, make_state, namespace, keys, loss, streams, documents
):
    store = make_state(server.url)
    await store.open()
    last = max([await store.append(name, b"1") for name in "ab"])
    await store.put("d", b"1", None)
    assert {server.call("TTL", key) for key in server.call("KEYS", f"{{{namespace}}}*")} == {-1}
    server.call("DEL", *(f"{{{namespace}}}:state{key}" for key in keys))
    (damage,) = [damage async for damage in store.inspect(repair=False)]
    assert loss in damage.detail
    assert f"Redis has lost {loss}" in await make_state(server.url).find_warning()
    assert (await store.streams(), await store.documents()) == (streams, documents)
    assert [damage.repaired async for damage in store.inspect(repair=True)] == [True]
    assert await store.append("a", b"2") > last
    assert await store.find_warning() is None


async def test_another_layout_version_is_left_alone(server, make_state, namespace):
    server.call("HSET", f"{{{namespace}}}:state", "version", 2)
    store = make_state(server.url)
    for call in (store.open(), store.append("s", b"1"), store.lease("l").acquire(A, 15, nonce="n")):
        with pytest.raises(StoreUnavailable, match="layout version 2"):
            await call
    assert len(server.call("KEYS", f"{{{namespace}}}*")) == 1


async def test_settings_that_lose_data_are_logged_once(make_server, make_state):
    with make_server({"maxmemory": "1gb", "maxmemory-policy": "allkeys-lru"}) as server:
        host = FakeHost(VirtualClock())
        store = make_state(server.url, host)
        await store.open()
        await store.open()
    assert [text for _, text in host.log_lines] == [
        "state: Redis can lose the history when it restarts: set appendonly yes",
        "state: Redis can evict the history: set maxmemory-policy noeviction",
    ]


async def test_a_replica_is_refused(server, make_server, make_state):
    with make_server({}) as replica:
        replica.call("REPLICAOF", "127.0.0.1", server.port)
        with pytest.raises(StoreUnavailable, match="must lead to the primary"):
            await make_state(replica.url).read("s")


async def test_a_moving_slot_of_a_tls_cluster_is_not_taken_for_a_loss(make_group, make_state, move_slot):
    with make_group() as group:
        source, target = group.start_cluster((1, 16383), (0, 0))
        store = make_state(f"rediss://localhost:{target.tls_port}", namespace="moved", tls={"ca": str(group.ca)})
        await store.open()
        for name in "ab":
            await store.append(name, b"1")
        for _ in move_slot(key_slot(b"moved"), source, target):
            for name in "ab":
                with suppress(StoreUnavailable):
                    assert data_of(await store.read(name)) == [b"1"]
        assert source.call("DBSIZE") == 0
        assert [data_of(await store.read(name)) for name in await store.streams()] == [[b"1"], [b"1"]]
        assert await store.find_warning() is None


async def test_sentinel_leads_to_the_primary(make_group, make_state):
    with make_group() as group:
        primary, _, (sentinel,) = group.start_sentinels(1)
        url = f"rediss://localhost:{sentinel.tls_port}"
        store = make_state(url, sentinel={"name": "main"}, tls={"ca": str(group.ca)})
        await store.open()
        await store.append("s", b"1")
        assert primary.call("DBSIZE") == 3


async def test_backup_restore_and_migrate_keep_the_data(server, make_state, namespace, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    record = b'{"schemaVersion":"v1","data":{}}'
    store = make_state(server.url)
    await store.append("runs/a", record)
    await store.put("d", record, None)
    for name in ("", "restored", "migrated"):
        section = {"backend": "redis", "redis": {"url": server.url, "namespace": namespace + name}}
        (tmp_path / f"{name or 'source'}.yaml").write_text(json.dumps({"state": section}))
    for command in (
        "backup copy.jsonl -c source.yaml",
        "restore copy.jsonl -c restored.yaml",
        "migrate -c restored.yaml --to migrated.yaml",
        "check -c migrated.yaml",
    ):
        done = await anyio.run_process([sys.executable, "-m", "cronstable", "state", *command.split()], check=False)
        assert done.returncode == 0, done.stderr
    copy = make_state(server.url, namespace=namespace + "migrated")
    assert (data_of(await copy.read("runs/a")), (await copy.get("d")).data) == ([record], record)
