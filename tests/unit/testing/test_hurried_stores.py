"""The kit catches each mistake in a copy of the example state store, and its first failure names the mistake."""

import sys
from contextlib import asynccontextmanager
from pathlib import Path
from types import ModuleType

import anyio
import pytest

from cronstable.testing import CasHarness, FakeHost, LeaseStoreContract, StateStoreContract, VirtualClock
from cronstable.testing._entry_point import EntryPointContract
from tests.unit.testing.planted_plugins import find_check, list_cases, read_failure

EXAMPLE = Path(__file__).parents[3] / "example/plugin-state/src/cronstable_sqlite_state/store.py"
HEADER = """
import asyncio, concurrent.futures, fcntl, pathlib, socket, threading, time
from contextlib import suppress
import anyio

LOCK, ASYNCIO_LOCK, ANYIO_LOCK = threading.Lock(), asyncio.Lock(), anyio.Lock()
EXECUTOR = concurrent.futures.ThreadPoolExecutor(1)

def locked(call):
    with LOCK:
        return call()

async def ask_driver(call):
    await asyncio.sleep(0)
    return await asyncio.wrap_future(concurrent.futures.ThreadPoolExecutor().submit(call))

def file_locked(path, call):
    # This lock belongs to the process, so its threads need `LOCK` too.
    with LOCK, open(path + ".lock", "w") as file:
        fcntl.lockf(file, fcntl.LOCK_EX)
        return call()
"""
THREADS = "await self.host.threads.run(call, timeout=TIMEOUT, lane=__name__)"


def use_driver(expression):
    return [(THREADS, expression)]


def add_methods(text):
    """Override methods of the store, by defining them again at the end of its class."""
    return [("\n\nclass SqliteLease(", f"\n{text}\n\nclass SqliteLease(")]


def hold(statement):
    """Run each ``put`` inside ``statement``. It must follow the mistake that defines ``put``."""
    return add_methods(f"""
    lock, unlocked_put = asyncio.Lock(), put

    async def put(self, *arguments):
        {statement}:
            return await self.unlocked_put(*arguments)
""")


TO_THREAD = use_driver("await asyncio.to_thread(call)")
ANYIO_THREAD = use_driver("await anyio.to_thread.run_sync(call)")
ONE_WORKER = use_driver("await asyncio.get_running_loop().run_in_executor(EXECUTOR, call)")
LOCKED_THREADS = use_driver("await self.host.threads.run(lambda: locked(call), timeout=TIMEOUT)")
FILE_LOCKED_THREADS = use_driver("await self.host.threads.run(lambda: file_locked(self._path, call), timeout=TIMEOUT)")
# The kit sees only the awaits of a driver that has its own threads.
ASYNC_DRIVER = use_driver("await ask_driver(call)")

PUT_IN_TWO_CALLS = add_methods("""
    async def put(self, document, data, expect):
        old = await self.get(document)
        if (old and old.version) != expect:
            return None
        sql = "REPLACE INTO documents (name, data) VALUES (?, ?) RETURNING id"
        [(version,)] = await self._query(sql, document, data)
        return Document(data, str(version))
""")
PUT_WITHOUT_BEGIN = add_methods("""
    async def put(self, document, data, expect):
        def step(db):
            rows = db.execute("SELECT CAST(id AS TEXT) FROM documents WHERE name = ?", [document]).fetchall()
            if rows != ([(expect,)] if expect else []):
                return None
            cursor = db.execute("REPLACE INTO documents (name, data) VALUES (?, ?)", [document, data])
            return Document(data, str(cursor.lastrowid))

        return await self.transact(step)
""")
CREATE_IN_TWO_CALLS = add_methods("""
    atomic_put = put

    async def put(self, document, data, expect):
        if expect or await self.get(document):
            return await self.atomic_put(document, data, expect)
        sql = "REPLACE INTO documents (name, data) VALUES (?, ?) RETURNING id"
        [(version,)] = await self._query(sql, document, data)
        return Document(data, str(version))
""")
PUT_READS_ITS_VERSION_LATER = add_methods("""
    atomic_put = put

    async def put(self, document, data, expect):
        return await self.atomic_put(document, data, expect) and await self.get(document)
""")
DELETE_IN_TWO_CALLS = add_methods("""
    async def delete(self, document, expect):
        old = await self.get(document)
        if old is None or old.version != expect:
            return False
        await self._query("DELETE FROM documents WHERE name = ?", document)
        return True
""")
GET_IN_TWO_CALLS = add_methods("""
    async def get(self, document):
        data = await self._query("SELECT data FROM documents WHERE name = ?", document)
        version = await self._query("SELECT id FROM documents WHERE name = ?", document)
        return Document(data[0][0], str(version[0][0])) if data else None
""")
APPEND_COUNTS_FIRST = add_methods("""
    async def append(self, stream, data):
        [(number,)] = await self._query("SELECT coalesce(max(seq), 0) + 1 FROM sqlite_sequence WHERE name = 'records'")
        await self._query("REPLACE INTO records (id, stream, data) VALUES (?, ?, ?)", number, stream, data)
        return format_name(number)
""")
APPEND_READS_ITS_NAME_LATER = add_methods("""
    async def append(self, stream, data):
        await self._query("INSERT INTO records (stream, data) VALUES (?, ?)", stream, data)
        return (await self.read(stream))[-1].name
""")
TRIM_COUNTS_FIRST = add_methods("""
    async def trim(self, stream, keep):
        excess = max(0, len(await self.read(stream)) - keep)
        oldest = "SELECT id FROM records WHERE stream = ? ORDER BY id LIMIT ?"
        await self._query(f"DELETE FROM records WHERE id IN ({oldest})", stream, excess)
""")
CACHES_DOCUMENTS = add_methods("""
    fresh_get = get

    async def get(self, document):
        cache = vars(self).setdefault("cache", {})
        cache[document] = cache.get(document) or await self.fresh_get(document)
        return cache[document]
""")
CACHES_STREAMS = add_methods("""
    fresh_read = read

    async def read(self, stream, **options):
        cache = vars(self).setdefault("cache", {})
        cache[stream] = cache.get(stream) or await self.fresh_read(stream, **options)
        return cache[stream]
""")
TIME_IN_MILLISECONDS = [
    ("    def _select(", "    async def read_time(self):\n        return time.time() * 1000\n\n    def _select(")
]
SWAP_WITHOUT_BEGIN = [('db.execute("BEGIN IMMEDIATE")', "pass")]


def block_in(method, statement):
    return add_methods(f"""
    free_{method} = {method}

    async def {method}(self, *arguments):
        {statement}
        return await self.free_{method}(*arguments)
""")


def select_documents(condition, value="prefix"):
    return add_methods(f"""
    async def documents(self, prefix=""):
        return sorted(name for (name,) in await self._query("SELECT name FROM documents WHERE {condition}", {value}))
""")


TWO_WINNERS = "Two writes replaced the same version"
STATE_MISTAKES = [
    ("both_replace", PUT_IN_TWO_CALLS, TWO_WINNERS),
    ("both_replace", PUT_IN_TWO_CALLS + ASYNC_DRIVER, TWO_WINNERS),
    ("both_replace", PUT_IN_TWO_CALLS + hold("async with self.lock"), TWO_WINNERS),
    ("both_replace", PUT_IN_TWO_CALLS + hold("async with ASYNCIO_LOCK") + ASYNC_DRIVER, TWO_WINNERS),
    ("both_replace", PUT_IN_TWO_CALLS + hold("async with ANYIO_LOCK") + TO_THREAD, TWO_WINNERS),
    ("both_replace", PUT_WITHOUT_BEGIN + TO_THREAD, TWO_WINNERS),
    ("both_replace", PUT_WITHOUT_BEGIN + ANYIO_THREAD, TWO_WINNERS),
    ("both_replace", PUT_WITHOUT_BEGIN + ONE_WORKER, TWO_WINNERS),
    ("both_replace", PUT_WITHOUT_BEGIN + LOCKED_THREADS, TWO_WINNERS),
    ("both_replace", CREATE_IN_TWO_CALLS, TWO_WINNERS),
    ("both_replace", PUT_READS_ITS_VERSION_LATER, "return the version of that step"),
    ("both_replace", DELETE_IN_TWO_CALLS, "A delete and a put both succeeded"),
    ("both_replace", GET_IN_TWO_CALLS, "get mixed the data"),
    ("appends_in_two", APPEND_COUNTS_FIRST, "One append overwrote the other"),
    ("appends_in_two", APPEND_READS_ITS_NAME_LATER, "another record's name"),
    ("appends_in_two", TRIM_COUNTS_FIRST, "Delete records by name"),
    ("event_loop", use_driver("call()"), "calls Connection.executescript"),
    ("event_loop", use_driver("EXECUTOR.submit(call).result()"), "calls Future.result"),
    ("event_loop", block_in("streams", "time.sleep(0)"), "SqliteState.streams"),
    ("event_loop", block_in("documents", "pathlib.Path(self._path).read_bytes()"), "calls open"),
    ("event_loop", block_in("trim", "with socket.socket() as client, suppress(OSError): client.send(b'')"), "send"),
    ("event_loop", hold("with LOCK"), "holds a `threading.Lock` across an await"),
    ("no_pattern", select_documents("name LIKE ? || '%'"), "The prefix 'a_'"),
    ("no_pattern", select_documents("name GLOB ? || '*'"), "The prefix 'a*'"),
    ("no_pattern", select_documents("name BETWEEN ?1 AND ?1 || char(65535)"), "The prefix 'a'"),
    ("a_page_of", [("SELECT name FROM documents", "SELECT name FROM documents LIMIT 1000")], "documents returned 1000"),
    ("a_page_of", [("stream IS NOT NULL", "stream IS NOT NULL LIMIT 1000")], "streams returned 1000"),
    ("a_page_of", [("-1 if limit is None", "100 if limit is None")], "read returned 100"),
    ("unix_times", TIME_IN_MILLISECONDS, "not milliseconds"),
]
LEASE_MISTAKES = [
    ("event_loop", use_driver("call()"), "calls Connection.execute"),
    ("two_swaps", SWAP_WITHOUT_BEGIN + LOCKED_THREADS, "both returned True"),
    ("two_swaps", SWAP_WITHOUT_BEGIN + TO_THREAD, "both returned True"),
]


class Harness:
    def __init__(self, changes, directory, monkeypatch):
        source = EXAMPLE.read_text(encoding="utf-8")
        for old, new in changes:
            assert old in source
            source = source.replace(old, new)
        self.module = ModuleType("hurried")
        monkeypatch.setitem(sys.modules, "hurried", self.module)
        exec(HEADER + source, vars(self.module))
        self.path = str(directory / "state.db")

    def store(self):
        return self.module.SqliteState(FakeHost(VirtualClock()), self.path)


@pytest.fixture
def make_harness(memory_path, monkeypatch):
    return lambda changes: Harness(changes, memory_path, monkeypatch)


@pytest.fixture
def long_pauses(monkeypatch):
    """Give a rival enough time on a loaded machine. It uses that time up only while it waits for a lock."""
    monkeypatch.setattr("cronstable.testing.races.MIN_PAUSE", 0.25)
    monkeypatch.setattr("cronstable.testing.rival.PROBE_TIMEOUT", 30)


@pytest.mark.parametrize(("check", "changes", "why"), list_cases(STATE_MISTAKES))
def test_a_mistake_of_a_state_store_is_named(check, changes, why, make_harness, long_pauses):
    assert why in read_failure(StateStoreContract, check, make_harness(changes))


@pytest.mark.parametrize(("check", "changes", "why"), list_cases(LEASE_MISTAKES))
def test_a_mistake_of_a_lease_is_named(check, changes, why, make_harness, long_pauses):
    state = make_harness(changes)
    anyio.run(state.store().open)
    harness = CasHarness(lambda host: state.module.SqliteState(host, state.path).lease("l"))
    assert why in read_failure(LeaseStoreContract, check, harness)


class CuttingHarness(Harness):
    @asynccontextmanager
    async def cut_connection(self, after):
        self.module.IS_CUT = after == 0
        yield lambda: after == 0


PUT_IS_SENT_AGAIN = add_methods("""
    single_put = put

    async def put(self, *arguments):
        if IS_CUT:
            await self.single_put(*arguments)
        return await self.single_put(*arguments)
""")


@pytest.mark.parametrize(
    ("check", "changes", "why"),
    [("cut_connection", PUT_IS_SENT_AGAIN, "retries of writes"), ("on_a_server", [], "Return Topology.SHARED")],
    ids=["retry", "topology"],
)
def test_a_mistake_of_a_store_on_a_server_is_named(check, changes, why, memory_path, monkeypatch):
    assert why in read_failure(StateStoreContract, check, CuttingHarness(changes, memory_path, monkeypatch))


@pytest.mark.parametrize("changes", [CACHES_DOCUMENTS, CACHES_STREAMS])
@pytest.mark.anyio
async def test_the_first_failure_of_a_cache_says_so(changes, memory_path, monkeypatch):
    async def run_suite():
        for name in StateStoreContract.kit_tests():
            if name not in EntryPointContract.kit_tests():
                (directory := memory_path / name).mkdir()
                await getattr(StateStoreContract(), name)(Harness(changes, directory, monkeypatch))

    with pytest.raises(AssertionError, match="not a cache"):
        await run_suite()


@pytest.mark.parametrize(
    ("check", "changes"),
    list_cases(
        [
            ("both_replace", hold("async with self.lock") + LOCKED_THREADS),
            ("both_replace", PUT_WITHOUT_BEGIN + FILE_LOCKED_THREADS),
            ("both_replace", ONE_WORKER),
            ("appends_in_two", ASYNC_DRIVER),
            ("event_loop", block_in("get", "locked(pathlib.Path(asyncio.__file__).read_bytes)") + TO_THREAD),
            ("event_loop", block_in("get", "with closing(sqlite3.connect(':memory:')) as db: db.execute('SELECT 1')")),
        ]
    ),
)
def test_a_right_store_passes(check, changes, make_harness):
    assert (
        anyio.run(getattr(StateStoreContract(), find_check(StateStoreContract, check)), make_harness(changes)) is None
    )
