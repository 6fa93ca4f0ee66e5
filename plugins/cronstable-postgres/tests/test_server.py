"""Tests logins, rights, notifications and ordering on a real server."""

import socket
import ssl
import subprocess
import time
from contextlib import AsyncExitStack
from dataclasses import replace

import anyio
import msgspec
import psutil
import psycopg
import pytest
import trustme
from click.testing import CliRunner
from cronstable_postgres.cli import postgres
from cronstable_postgres.connection import connect
from cronstable_postgres.database import Database
from cronstable_postgres.election import ElectionStore, PostgresStore
from cronstable_postgres.sequence import RecordSequence
from cronstable_postgres.settings import parse
from cronstable_postgres.state import PostgresStateStore
from cryptography.hazmat.primitives import serialization

from cronstable.api import Full, Held, StoreUnavailable, Vacant, Won
from cronstable.leadership import LeaseTiming
from cronstable.testing.clock import VirtualClock
from cronstable.testing.host import FakeHost
from cronstable.testing.lease_contract import TTL, A, B, expect_held
from cronstable.testing.proxy import TcpProxy

pytestmark = [pytest.mark.integration, pytest.mark.anyio]

CA = trustme.CA()
LISTENERS = "SELECT pid FROM pg_stat_activity WHERE starts_with(query, 'LISTEN')"
WAITING = "SELECT pid FROM pg_locks WHERE NOT granted"


@pytest.fixture(scope="module")
def server(make_server):
    with make_server(
        ssl="on", ssl_cert_file="tls.pem", ssl_key_file="tls.pem", ssl_ca_file="ca.pem", synchronous_commit="off"
    ) as server:
        server.write_file("data/ca.pem", CA.cert_pem.bytes().decode())
        server.write_file("data/tls.pem", CA.issue_cert("127.0.0.1").private_key_and_cert_chain_pem.bytes().decode())
        rules = "hostssl all by_cert all cert\nhost all by_password all scram-sha-256\nhost all all all trust\n"
        server.write_file("data/pg_hba.conf", rules + "host replication all all trust\n")
        server.start()
        server.query("CREATE USER by_cert SUPERUSER; CREATE USER by_password SUPERUSER PASSWORD 's3 ''cret'")
        yield server


@pytest.fixture
async def make(server, namespace):
    """Provide a factory for an election store, a state store or a database.

    ``on`` is the host of another store in the same daemon. The other keywords are configuration keys.
    """

    def make(kind=PostgresStore, on=None, **keys):
        section = {"url": server.url, "namespace": namespace, **keys}
        settings, host = parse(section), on or FakeHost(VirtualClock(time=time.monotonic), "node")
        # The watch is so long that only a notification or a poll ends it in time.
        timing = replace(LeaseTiming.for_ttl(TTL).with_watch(), watch=600)
        is_lease = issubclass(kind, PostgresStore)
        made = kind(host, timing, Database(settings, host)) if is_lease else kind(settings, host)
        stack.push_async_callback(made.aclose)
        return made

    async with AsyncExitStack() as stack:
        yield make


async def wait_until(condition):
    with anyio.fail_after(30):
        while not await anyio.to_thread.run_sync(condition):
            pass


async def test_keys_and_service_file_replace_the_url(make, server, tmp_path, monkeypatch):
    (tmp_path / "services").write_text(f"[app]\nhost=127.0.0.1\nport={server.port}\nuser=postgres\n")
    monkeypatch.setenv("PGSERVICEFILE", str(tmp_path / "services"))
    await make(url=None, service="app").swap("k", None, b"v", {})
    by_keys = make(url=None, host="127.0.0.1", port=server.port, username="postgres", database="postgres")
    assert await by_keys.get(["k"]) == {"k": b"v"}


async def test_password_file_is_read_for_each_connection(make, tmp_path):
    file = tmp_path / "password"
    store = make(username="by_password", password={"fromFile": str(file)})
    with pytest.raises(StoreUnavailable, match=r"password: .*cannot be read"):
        await store.check()
    file.write_text("wrong")
    with pytest.raises(StoreUnavailable, match="password authentication failed"):
        await store.check()
    file.write_text("s3 'cret\n")
    await store.check()


async def test_tls_verifies_both_sides(make, server, tmp_path):
    client = tmp_path / "client.pem"
    CA.issue_cert("client", common_name="by_cert").private_key_and_cert_chain_pem.write_to_path(client)
    client.chmod(0o600)
    tls = {"ca": str(server.directory / "data/ca.pem")}
    await make(username="by_cert", tls={**tls, "cert": str(client), "key": str(client)}).check()
    for keys, reason in [
        ({"username": "by_cert", "tls": tls}, "valid client certificate"),
        ({"url": f"{server.url}?hostaddr=127.0.0.1", "host": "localhost", "tls": tls}, "host name.*connect by a name"),
        ({"tls": {}}, "certificate verify failed.*; trusted CAs: the system's.* as tls.ca$"),
    ]:
        with pytest.raises(StoreUnavailable, match=reason):
            await make(**keys).check()


async def test_ssl_cert_file_adds_to_the_systems_cas(make, server, tmp_path, monkeypatch):
    right, other = str(server.directory / "data/ca.pem"), str(tmp_path / "other.pem")
    trustme.CA().cert_pem.write_to_path(other)
    for system, added in (right, other), (other, right):
        paths = ssl.get_default_verify_paths()._replace(openssl_cafile=system)
        monkeypatch.setattr(ssl, "get_default_verify_paths", lambda paths=paths: paths)
        monkeypatch.setenv("SSL_CERT_FILE", added)
        await make(tls={}).check()
    for keys in {"tls": {"ca": other}}, {"url": f"{server.url}?sslmode=verify-full&sslrootcert={other}"}:
        with pytest.raises(StoreUnavailable, match=f"trusted CAs: only {other}"):
            await make(**keys).check()


# With one random salt in 256, a wrong password gives valid padding, and OpenSSL reports another error.
# This key belongs to no certificate.
KEY_WITH_FIXED_SALT = """\
-----BEGIN ENCRYPTED PRIVATE KEY-----
MIH0MF8GCSqGSIb3DQEFDTBSMDEGCSqGSIb3DQEFDDAkBBALUPPLdCvZ0cSjuuAf
QXpiAgIIADAMBggqhkiG9w0CCQUAMB0GCWCGSAFlAwQBKgQQGPj2zLBqcfL/ElS4
fWaovgSBkEr5u+JhGSaWZk2J+v7JG+LjDkMh7CyRKkUZlhoxbU+onGP3kDnQDc1/
FRzfCQKHioS1l2siGhyqe5v8KnOSow76ksWv0zB7jKgoSm3RXYU106Y34KZa0DTA
QrnJnWXnBsfu7YIjRrbKS5yV8M90OvUSAJfFh1ApP/0Sa97le1MEZIWnvFcNIhYp
bYK5yJs3uA==
-----END ENCRYPTED PRIVATE KEY-----
"""


async def test_encrypted_key_needs_sslpassword(make, server, tmp_path, monkeypatch):
    issued, cert, key = CA.issue_cert("client", common_name="by_cert"), tmp_path / "cert", tmp_path / "key"
    issued.cert_chain_pems[0].write_to_path(cert)
    encryption = serialization.BestAvailableEncryption(b"hunter2")
    private = serialization.load_pem_private_key(issued.private_key_pem.bytes(), None)
    key.write_bytes(private.private_bytes(serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, encryption))
    key.chmod(0o600)
    (tmp_path / "services").write_text("[with]\nsslpassword=hunter2\n[without]\nconnect_timeout=30\n")
    monkeypatch.setenv("PGSERVICEFILE", str(tmp_path / "services"))
    tls = {"ca": str(server.directory / "data/ca.pem"), "cert": str(cert), "key": str(key)}
    await make(username="by_cert", tls=tls, url=f"{server.url}?sslpassword=hunter2").check()
    await make(username="by_cert", tls=tls, service="with").check()
    with pytest.raises(StoreUnavailable, match="the key is encrypted"):
        await make(username="by_cert", tls=tls, service="without").check()
    key.write_text(KEY_WITH_FIXED_SALT)
    with pytest.raises(StoreUnavailable, match=r"could not load private key file .*: bad decrypt"):
        await make(username="by_cert", url=f"{server.url}?sslmode=require&sslcert={cert}&sslkey={key}").check()


@pytest.mark.parametrize(
    ("query", "environ", "warnings"),
    [
        ("host=db.example", {}, 1),
        ("host=192.0.2.1", {}, 1),
        ("", {"PGHOST": "db.example"}, 1),
        ("service=plain", {}, 1),
        ("service=chosen", {}, 0),
        ("host=db.example&sslmode=prefer", {}, 0),
        ("host=db.example", {"PGSSLMODE": "prefer"}, 0),
        ("host=localhost", {}, 0),
        ("host=::1", {}, 0),
    ],
)
async def test_unverified_default_is_reported_once(make, server, tmp_path, monkeypatch, query, environ, warnings):
    (tmp_path / "services").write_text("[plain]\nhost=db.example\n[chosen]\nhost=db.example\nsslmode=require\n")
    monkeypatch.delenv("PGSSLMODE", raising=False)
    for name, value in {**environ, "PGSERVICEFILE": str(tmp_path / "services")}.items():
        monkeypatch.setenv(name, value)
    # With hostaddr, the host is only a name. It is neither resolved nor contacted.
    store = make(url=f"postgresql://postgres@/postgres?hostaddr=127.0.0.1&port={server.port}&{query}")
    for _ in range(2):
        await store.check()
        await store.aclose()
    assert sum("is not verified" in text for _, text in store.host.log_lines) == warnings


async def test_rejected_url_is_not_quoted(make, server):
    settings = msgspec.structs.replace(parse({}), url=f"{server.url}?password=a&s3cret")
    with pytest.raises(StoreUnavailable, match="rejects the url") as caught:
        await Database(settings, make().host).read("SELECT 1")
    assert "s3cret" not in str(caught.value)


async def test_refused_connection_leaves_working_ones_open(make, server):
    await make().check()
    server.query("CREATE USER limited CONNECTION LIMIT 1; GRANT SELECT ON cronstable_layout TO limited")
    database = make(Database, username="limited")
    session = await database.read("SELECT pg_backend_pid()")
    with psycopg.connect(server.url) as blocker:
        blocker.execute("SELECT pg_advisory_xact_lock(1)")
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(database.read, "SET LOCAL lock_timeout = 0; SELECT pg_advisory_xact_lock(1)")
            await wait_until(lambda: blocker.execute(WAITING).rowcount)
            with pytest.raises(StoreUnavailable, match="too many connections"):
                await database.read("SELECT 1")
            blocker.rollback()
    assert await database.read("SELECT pg_backend_pid()") == session


async def test_read_only_server_is_refused(make, server):
    with pytest.raises(StoreUnavailable, match="read-only, because default_transaction_read_only"):
        await make(url=f"{server.url}?options=-cdefault_transaction_read_only%3Don").observe()


async def test_standby_is_refused(make, server, make_server):
    with make_server(primary=server) as standby:
        standby.start()
        with pytest.raises(StoreUnavailable, match="read-only, because it is a standby"):
            await make(url=standby.url).observe()


@pytest.mark.parametrize("source", ["url", "variables", "service"])
async def test_the_primary_is_found_behind_a_silent_host_and_a_standby(
    make, server, make_server, source, monkeypatch, tmp_path
):
    with make_server(primary=server) as standby, socket.create_server(("127.0.0.1", 0)) as silent:
        standby.start()
        ports = [str(port) for port in (silent.getsockname()[1], standby.port, server.port)]
        hosts, url = ",".join(["127.0.0.1"] * 3), "postgresql://postgres@/postgres"
        if source == "url":
            url = f"postgresql://postgres@{','.join(f'127.0.0.1:{port}' for port in ports)}/postgres"
        elif source == "variables":
            monkeypatch.setenv("PGHOST", hosts)
            monkeypatch.setenv("PGPORT", ",".join(ports))
        else:
            (tmp_path / "services").write_text(f"[db]\nhost={hosts}\nport={','.join(ports)}\n")
            monkeypatch.setenv("PGSERVICEFILE", str(tmp_path / "services"))
            url += "?service=db"
        for _ in range(5):
            with anyio.fail_after(9):
                assert (await make(PostgresStateStore, url=url).open()).backend == "postgres"


async def test_an_idle_connection_to_a_host_that_went_silent_fails_no_call(make, server, monkeypatch):
    monkeypatch.setattr("cronstable_postgres.database.PROBE_AFTER", 0.0)
    with TcpProxy(server.port) as old, TcpProxy(server.port) as new:
        store = make(
            PostgresStateStore, url=f"postgresql://postgres@127.0.0.1:{old.port},127.0.0.1:{new.port}/postgres"
        )
        async with new.outage():
            await store.append("s", b"1")
        async with old.silence():
            with anyio.fail_after(9):
                await store.append("s", b"2")
                assert sorted(record.data for record in await store.read("s", limit=5)) == [b"1", b"2"]


async def test_a_long_idle_connection_to_the_only_host_is_tested_first(make, monkeypatch):
    monkeypatch.setattr("cronstable_postgres.database.PROBE_SINGLE_AFTER", 0.0)
    database = make(Database)
    [(pid,)] = await database.read("SELECT pg_backend_pid()")
    (session := psutil.Process(pid)).suspend()
    try:
        with anyio.fail_after(30):
            assert await database.read("SELECT pg_backend_pid()") != [(pid,)]
    finally:
        session.resume()


@pytest.mark.parametrize(
    ("keys", "client", "on_server"),
    [
        ("", 30, ["3", "30", "10", "60000"]),
        ("keepalives_idle=7\noptions=-ctcp_keepalives_count=8", 7, ["30", "10"]),
        ("keepalives=0", 0, []),
    ],
)
async def test_both_ends_send_probes_and_the_users_settings_win(server, tmp_path, monkeypatch, keys, client, on_server):
    (tmp_path / "services").write_text(f"[app]\n{keys}\n")
    monkeypatch.setenv("PGSERVICEFILE", str(tmp_path / "services"))
    connection = await connect(parse({"url": server.url, "service": "app"}), FakeHost(VirtualClock()))
    async with connection.driver:
        with socket.fromfd(connection.driver.fileno(), socket.AF_INET, socket.SOCK_STREAM) as sock:
            is_on = sock.getsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE)
            assert (is_on and sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE)) == client
        query = "SELECT setting FROM pg_settings WHERE name ~ '^tcp_' AND source = 'session' ORDER BY name"
        assert [value for (value,) in await connection.run(query)] == on_server


async def test_a_role_that_may_not_read_the_settings_connects(make, server):
    await make().check()
    server.query("CREATE USER hardened; GRANT SELECT ON cronstable_layout TO hardened")
    server.query("REVOKE SELECT ON pg_settings FROM PUBLIC")
    try:
        assert await make(Database, username="hardened").read("SELECT 1") == [(1,)]
    finally:
        server.query("GRANT SELECT ON pg_settings TO PUBLIC")


async def test_printed_sql_is_enough_for_a_role_without_rights(make, server):
    keys = {"username": "plain", "schema": "Odd \"%s' {x}.;"}
    server.query("CREATE USER plain")
    store, state = make(**keys), make(PostgresStateStore, **keys)
    with pytest.raises(StoreUnavailable, match=r"permission denied.*cronstable postgres schema"):
        await store.check()
    script = CliRunner().invoke(postgres, ["schema", "--schema", keys["schema"], "--grant", "plain"]).output
    server.query(script * 2)
    expect_held(await store.acquire(A, TTL, nonce="n"))
    await state.put_aside("s", await state.append("s", b"1"))
    assert await state.put("d", b"1", None)
    assert [damage async for damage in state.inspect(repair=True)] == []


async def test_nodes_create_the_tables_together_and_refuse_a_newer_layout(make, server, namespace):
    async with anyio.create_task_group() as tasks:
        for _ in range(5):
            tasks.start_soon(make(schema=namespace).check)
    server.query(f"UPDATE {namespace}.cronstable_layout SET version = 2")
    with pytest.raises(StoreUnavailable, match=r"layout version 2.*upgrade"):
        await make(schema=namespace).check()


async def test_clusters_in_one_database_are_independent(make, namespace):
    for keys in ({}, {"electionName": "other"}, {"schema": namespace}):
        assert isinstance(await make(**keys).acquire(A, TTL, nonce="n"), Held)
    assert not isinstance(await make().acquire(B, TTL, nonce="n"), Held)


async def test_follower_hears_a_release_and_stops_listening_as_leader(make, server):
    async def release():
        await wait_until(lambda: server.query(LISTENERS))
        [(first,)] = server.query(LISTENERS)
        server.query("SELECT pg_terminate_backend(%s)", first)
        await wait_until(lambda: {*server.query(LISTENERS)} - {(first,)})
        await leader.release(grant, ())

    leader, follower = make(), make()
    grant = expect_held(await leader.acquire(A, TTL, nonce="n1"))
    await follower.observe()
    with anyio.fail_after(30):
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(release)
            assert isinstance(await follower.observe(), Vacant)
        grant = expect_held(await follower.acquire(B, TTL, nonce="n2"))
        # The listener is subscribed by now, so only a notification ends this wait.
        await follower.watch("lease", None, 600)
    await follower.renew(grant, nonce="n3")
    await wait_until(lambda: not server.query(LISTENERS))


async def test_pgbouncer_sessions_keep_no_settings_or_subscriptions(make, server, pgbouncer):
    store = make(port=pgbouncer)
    with anyio.fail_after(30):
        for _ in range(2):
            assert await store.watch("lease", None, 600) is None
    for port in (server.port, pgbouncer):
        assert await make(Database, port=port).read("SHOW synchronous_commit") == [("on",)]
    with psycopg.connect(server.url, port=pgbouncer, autocommit=True) as other:
        for _ in range(3):
            statement = "SELECT current_setting('lock_timeout'), count(*) FROM pg_listening_channels()"
            assert other.execute(statement).fetchall() == [("0", 0)]


async def test_append_waits_for_an_uncommitted_earlier_record(make, server, namespace):
    state = make(PostgresStateStore, schema=namespace)
    await state.open()
    with psycopg.connect(server.url) as blocker:
        # The first append draws number 1, and then waits for this uncommitted row.
        blocker.execute(f"INSERT INTO {namespace}.cronstable_records VALUES (%s, 's', 1, '')", [namespace])
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(state.append, "s", b"first")
            await wait_until(lambda: blocker.execute(WAITING).rowcount == 1)
            tasks.start_soon(state.append, "s", b"second")
            await wait_until(lambda: blocker.execute(WAITING).rowcount == 2)
            blocker.rollback()
    assert [record.data for record in await state.read("s")] == [b"first", b"second"]


async def test_check_repairs_a_sequence_that_is_behind(make, server, namespace):
    state = make(PostgresStateStore, schema=namespace)
    last = await state.append("s", b"1")
    server.query(f"ALTER SEQUENCE {namespace}.cronstable_numbers RESTART")
    state = make(PostgresStateStore, schema=namespace)
    await state.open()
    for repair, expected in [(False, [False]), (True, [True]), (False, [])]:
        assert [damage.repaired async for damage in state.inspect(repair=repair)] == expected
    assert await state.append("s", b"2") > last


@pytest.fixture
def host():
    return FakeHost(VirtualClock(time=time.monotonic), "node")


@pytest.fixture
def replicate(server, namespace):
    """Provide a function that leaves what logical replication leaves: high numbers, and a new sequence."""

    def replicate():
        for offset, stream in enumerate(["a", "s", "z"]):
            number = 500_000 if stream == "s" else 1000 + offset
            server.query(
                f"INSERT INTO {namespace}.cronstable_records VALUES (%s, %s, %s, 'old')", namespace, stream, number
            )
        server.query(f"ALTER SEQUENCE {namespace}.cronstable_numbers RESTART")

    return replicate


async def list_damage(state):
    return [damage async for damage in state.inspect(repair=False)]


@pytest.mark.parametrize("place", ["stream", "other namespace", "quarantine"])
async def test_the_first_append_raises_a_sequence_that_is_behind(make, namespace, host, replicate, place):
    other = make(PostgresStateStore, schema=namespace)
    await other.open()
    replicate()
    if place == "quarantine":
        await other.put_aside("s", (await other.read("s"))[0].name)
    keys = {"namespace": "another"} if place == "other namespace" else {}
    state = make(PostgresStateStore, host, schema=namespace, **keys)
    assert [int(await state.append("new", b"")) for _ in range(2)] == [500_001, 500_002]
    assert len(host.logged("cronstable_numbers was behind")) == 1


@pytest.mark.parametrize("move", ["new connection", "pooler"])
async def test_a_running_node_keeps_the_order_after_a_move(make, server, namespace, host, replicate, move, request):
    keys = {"port": request.getfixturevalue("pgbouncer")} if move == "pooler" else {}
    state = make(PostgresStateStore, host, schema=namespace, **keys)
    await state.append("first", b"")
    replicate()
    if move == "new connection":
        await state.aclose()
    for data in (b"1", b"2"):
        await state.append("s", data)
        await state.trim("s", 1)
        assert [record.data for record in await state.read("s")] == [data]
    assert (len(host.logged("cronstable_numbers was behind")), await list_damage(state)) == (1, [])


async def test_nodes_that_connect_together_lose_no_record(make, namespace, replicate):
    nodes = [make(PostgresStateStore, schema=namespace) for _ in range(4)]
    await nodes[0].open()
    replicate()
    async with anyio.create_task_group() as tasks:
        for node in nodes * 2:
            tasks.start_soon(node.append, "s", b"new")
    assert [record.data for record in await nodes[0].read("s")] == [b"old", *[b"new"] * 8]
    assert await list_damage(nodes[0]) == []


async def test_a_late_correction_does_not_set_the_sequence_back(make, server, namespace, host, replicate):
    sequence = RecordSequence(make(Database, schema=namespace), host)
    await sequence.find_number_ahead()
    replicate()
    with psycopg.connect(server.url) as other:
        other.execute("SELECT pg_advisory_xact_lock(hashtext('cronstable_numbers'))")
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(sequence.correct)
            await wait_until(lambda: other.execute(WAITING).rowcount == 1)
            other.execute("SELECT setval(%s, 600000)", [sequence.name])
            other.commit()
    assert server.query("SELECT nextval(%s) > 600000", sequence.name) == [(True,)]
    assert not host.logged("sequence")


@pytest.mark.parametrize("rights", ["USAGE", "USAGE, SELECT"])
async def test_a_role_that_cannot_set_the_sequence_keeps_the_order(make, server, namespace, host, replicate, rights):
    server.query(f"CREATE USER {namespace}")
    server.query(CliRunner().invoke(postgres, ["schema", "--schema", namespace, "--grant", namespace]).output)
    sequence = f"SEQUENCE {namespace}.cronstable_numbers"
    server.query(f"REVOKE ALL ON {sequence} FROM {namespace}; GRANT {rights} ON {sequence} TO {namespace}")
    await make(PostgresStateStore, host, schema=namespace, username=namespace).append("first", b"")
    assert not host.logged("sequence")
    replicate()
    state = make(PostgresStateStore, host, schema=namespace, username=namespace)
    for data in (b"1", b"2", b"3"):
        await state.append("s", data)
    assert [record.data for record in await state.read("s")] == [b"old", b"1", b"2", b"3"]
    (warning,) = host.logged("cronstable_numbers is behind")
    assert "cronstable postgres schema --grant" in warning


@pytest.fixture
def backup(server, namespace, tmp_path):
    """Provide a function that runs pg_dump or pg_restore on the test's schema."""

    def run(program, *options):
        file = str(tmp_path / "dump")
        target = ["-Fc", "--schema", namespace, "-f", file] if program == "pg_dump" else ["--exit-on-error", file]
        subprocess.run([server.find(program), "-d", server.url, *options, *target], check=True, timeout=60)

    return run


@pytest.mark.parametrize("leader", [ElectionStore, PostgresStore], ids=["this-release", "2.7"])
async def test_a_restored_lease_is_a_copy_if_its_holder_has_noted_the_tables(make, server, namespace, backup, leader):
    first = make(ElectionStore, schema=namespace)
    await first.release(expect_held(await first.acquire(A, TTL, nonce="n1")), ())
    expect_held(await make(leader, schema=namespace).acquire(B, TTL, nonce="n2"))
    server.query(f"VACUUM FULL {namespace}.cronstable_keys")
    assert not (await make(ElectionStore, schema=namespace).observe()).is_copy
    backup("pg_dump")
    backup("pg_restore", "--clean")
    assert (await make(ElectionStore, schema=namespace).observe()).is_copy == (leader is ElectionStore)


async def test_a_promoted_standby_is_a_copy_until_the_leader_renews(make, server, make_server, namespace):
    server.query(f"CREATE USER {namespace}; CREATE SCHEMA AUTHORIZATION {namespace}")
    keys = {"schema": namespace, "username": namespace}
    grant = expect_held(await make(ElectionStore, **keys).acquire(A, TTL, nonce="n1"))
    with make_server(primary=server) as standby:
        standby.start()
        standby.query("SELECT pg_promote()")
        assert (await make(ElectionStore, url=standby.url, **keys).observe()).is_copy
        expect_held(await make(ElectionStore, url=standby.url, **keys).renew(grant, nonce="n2"))
        assert not (await make(ElectionStore, url=standby.url, **keys).observe()).is_copy


async def test_a_server_that_hides_its_identity_still_elects(make, server, namespace):
    server.query(f"CREATE USER {namespace}; CREATE SCHEMA AUTHORIZATION {namespace}")
    server.query("REVOKE EXECUTE ON FUNCTION pg_control_system FROM PUBLIC")
    try:
        leader, follower = (make(ElectionStore, schema=namespace, username=namespace) for _ in range(2))
        expect_held(await leader.renew(expect_held(await leader.acquire(A, TTL, nonce="n1")), nonce="n2"))
        assert await leader.get(["origin"]) == {}
        assert not (await follower.observe()).is_copy
    finally:
        server.query("GRANT EXECUTE ON FUNCTION pg_control_system TO PUBLIC")


async def test_running_node_stays_out_of_each_stage_of_a_restore(make, server, namespace, backup):
    store = make(schema=namespace)
    await store.swap("k", None, b"v", {})
    backup("pg_dump")
    server.query(f"DROP SCHEMA {namespace} CASCADE")
    await store.aclose()
    after_reload = make(on=store.host, schema=namespace, ttl=20)
    for one in (store, after_reload):
        with pytest.raises(StoreUnavailable, match="the tables have disappeared"):
            await one.check()
    for section in ("pre-data", "data"):
        backup("pg_restore", "--section", section)
        for one in (store, make(schema=namespace)):
            with pytest.raises(StoreUnavailable, match="waits for a restore to finish"):
                await one.check()
    backup("pg_restore", "--section", "post-data")
    assert await store.get(["k"]) == {"k": b"v"}


async def test_open_connections_add_no_rows_during_a_restore(make, server, namespace, backup):
    store, records, documents = make(schema=namespace), *(make(PostgresStateStore, schema=namespace) for _ in "ab")
    writes = [
        lambda: store.swap("k", None, b"v", {}),
        lambda: records.append("s", b"1"),
        lambda: documents.put("d", b"1", None),
    ]
    for write in writes:
        await write()
    backup("pg_dump")
    backup("pg_restore", "--clean", "--section", "pre-data")
    for write in writes:
        with pytest.raises(StoreUnavailable):
            await write()
    backup("pg_restore", "--section", "data", "--section", "post-data")
    assert [record.data for record in await records.read("s")] == [b"1"]


async def test_new_node_creates_no_tables_beside_pg_restore(make, server, namespace):
    store = make(schema=namespace)
    with (
        psycopg.connect(server.url, application_name="pg_restore"),
        pytest.raises(StoreUnavailable, match="pg_restore is running"),
    ):
        await store.check()
    await wait_until(lambda: not server.query("SELECT 1 FROM pg_stat_activity WHERE application_name = 'pg_restore'"))
    await store.check()
    with psycopg.connect(server.url, application_name="pg_restore"):
        await make(schema=namespace).check()


async def test_restarted_node_replaces_tables_that_are_gone(make, server, namespace):
    list_tables = f"SELECT tablename FROM pg_tables WHERE schemaname = '{namespace}' ORDER BY tablename"
    store = make(schema=namespace)
    await store.check()
    await store.aclose()
    tables = server.query(list_tables)
    assert ("cronstable_records",) in tables
    server.query(f"DROP SCHEMA {namespace} CASCADE")
    await make(schema=namespace).check()
    assert server.query(list_tables) == tables
    await store.check()


async def test_roles_of_an_http_api_get_no_rights_or_a_warning(make, server, namespace):
    async def find_warnings():
        store = make(schema=namespace)
        for _ in range(2):
            await store.check()
            await store.aclose()
        return [text for _, text in store.host.log_lines if "HTTP API" in text]

    server.query(
        f"CREATE ROLE anon; CREATE SCHEMA {namespace}; GRANT USAGE ON SCHEMA {namespace} TO anon;"
        f"ALTER DEFAULT PRIVILEGES IN SCHEMA {namespace} GRANT ALL ON TABLES TO anon"
    )
    assert await find_warnings() == []
    assert server.query("SELECT * FROM information_schema.table_privileges WHERE grantee = 'anon'") == []
    server.query(f"GRANT SELECT ON {namespace}.cronstable_records TO anon")
    [warning] = await find_warnings()
    server.query(warning.partition("run: ")[2])
    assert await find_warnings() == []


@pytest.mark.parametrize("code", ["disk_full", "program_limit_exceeded"])
async def test_an_append_that_the_server_has_no_room_for_is_full(server, make, namespace, code):
    store = make(schema=namespace)
    grant = expect_held(await store.acquire(A, TTL, nonce="n"))
    server.query(
        f"CREATE FUNCTION {namespace}.refuse() RETURNS trigger LANGUAGE plpgsql AS "
        f"$$BEGIN RAISE 'could not extend file' USING ERRCODE = '{code}'; END$$;"
        f"CREATE TRIGGER refuse BEFORE INSERT ON {namespace}.cronstable_keys FOR EACH ROW "
        f"WHEN (length(NEW.value) > 1000) EXECUTE FUNCTION {namespace}.refuse()"
    )
    answer = await store.append(grant, 1, bytes(2000))
    assert isinstance(answer, Full)
    assert "could not extend file" in answer.detail
    assert isinstance(await store.append(grant, 1, b"small"), Won)
