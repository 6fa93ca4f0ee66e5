"""The kit catches each wrong port of ``get`` and ``swap``, with each kind of driver, and says why."""

import ast
import socket
import socketserver
import threading
from contextlib import suppress

import anyio
import pytest

from cronstable.testing import CasHarness, CasServerHarness, LeaseStoreContract, TcpProxy, run_virtual
from cronstable.testing._swap_contract import SwapContract
from cronstable.testing.planted_cas import PLANTED_CAS_BUGS, TransactionStore
from tests.unit.testing.planted_plugins import find_check

CAUGHT_WITHOUT_A_SERVER = [
    ("WritesAlsoAfterwards", "cancelled", "A cancellation left half a swap"),
    ("WritesAlsoAfterwards", "busy_writer", "Write `key` and all of `also` in one transaction"),
    ("ShieldsTwoWrites", "busy_writer", "A reader saw half a swap"),
    ("WritesAlsoFirst", "cancelled", "A cancellation left half a swap"),
    ("DeletesAfterwards", "cancelled", "A cancellation left half a swap"),
    ("WritesAlsoAnyway", "that_fails", "Write `also` only if the comparison succeeds"),
    ("IgnoresDeletions", "each_key", "had None for it in `also`"),
    ("ComparesAndThenWrites", "two_swaps", "both returned True"),
    ("TakesNoneForAnything", "that_fails", "it must be absent"),
    ("RepeatsVersions", "other_handles", "a version that never repeats"),
    ("ReadsKeyByKey", "busy_writer", "Read all keys of a `get` in one"),
    ("ReadsFromACache", "other_handles", "not from a cache"),
    ("LocksWithAKey", "cancelled", "A cancellation left the key locked for over 15 s"),
    ("UnlocksOnlyInClose", "cancelled", "A cancellation left the key locked"),
]
CAUGHT_IN_THREADS = [
    ("WritesAlsoAfterwards", "cancelled", "A cancellation left half a swap"),
    ("WritesAlsoAfterwards", "half_a_swap", "A reader saw half a swap"),
    ("ComparesAndThenWrites", "two_swaps", "both returned True"),
    ("ReadsKeyByKey", "one_snapshot", "get mixed values"),
]
CAUGHT_ON_A_SOCKET = [
    ("WritesAlsoAfterwards", "cut_connection", "A cut connection left half a swap"),
    ("ShieldsTwoWrites", "cut_connection", "A cut connection left half a swap"),
    ("WritesAlsoFirst", "cut_connection", "A cut connection left half a swap"),
    ("SaysFalseForAnError", "cut_connection", "Raise if the outcome is unknown"),
    ("SendsAgain", "cut_connection", "turn off the driver's retries"),
]


class Database:
    def __init__(self):
        self.values, self.lock = {}, threading.Lock()

    def transact(self, expected, changes, keys):
        with self.lock:
            if any(self.values.get(key) != value for key, value in expected.items()):
                return None
            self.values.update(changes)
            return {key: self.values[key] for key in keys if self.values.get(key) is not None}


def run_with_an_async_driver(kind, name):
    database = Database()

    async def transact(*request):
        await anyio.sleep(0.001)
        answer = database.transact(*request)
        await anyio.sleep(0.001)
        return answer

    harness = CasHarness(lambda host: kind(host, transact))
    run_virtual(lambda: getattr(LeaseStoreContract(), name)(harness))


def make_blocking(kind, host, transact):
    async def transact_in_a_thread(*request):
        return await host.threads.run(lambda: transact(*request), timeout=30)

    return kind(host, transact_in_a_thread)


def run_with_a_blocking_driver(kind, name):
    database = Database()

    class Traced(kind):
        """The races pause only in the packages of the store's classes, so one of them must be in this package."""

    harness = CasHarness(lambda host: make_blocking(Traced, host, database.transact))
    anyio.run(getattr(LeaseStoreContract(), name), harness)


@pytest.fixture
def lag():
    """The seconds for which the server puts off a request that has lost its end."""
    return 0


@pytest.fixture
def proxy(lag):
    """A proxy to a server that takes one transaction from each line. An empty line ends a request."""
    database = Database()

    class Handler(socketserver.StreamRequestHandler):
        def handle(self):
            with suppress(OSError):
                lines = []
                for line in self.rfile:
                    if line == b"\n":
                        break
                    if line.endswith(b"\n"):
                        lines.append(line)
                else:
                    threading.Event().wait(lag)
                answers = [database.transact(*ast.literal_eval(line.decode())) for line in lines]
                self.wfile.write(b"".join(b"%r\n" % (answer,) for answer in answers))

    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        with TcpProxy(server.server_address[1]) as proxy:
            yield proxy
        server.shutdown()


def run_on_a_socket(kind, name, proxy, *, pipelines=False, run=anyio.run):
    def transact(expected, changes, keys):
        requests = [(expected, changes, keys)]
        if pipelines and changes:
            requests = [({}, {key: value}, ()) for key, value in changes.items()]
        with socket.create_connection(("127.0.0.1", proxy.port), timeout=30) as client, client.makefile() as lines:
            client.sendall(b"".join(b"%r\n" % (request,) for request in requests) + b"\n")
            answers = [lines.readline() for _ in requests]
        if not answers[-1]:
            raise ConnectionResetError
        return ast.literal_eval(answers[-1])

    harness = CasServerHarness(lambda host: make_blocking(kind, host, transact), proxy)
    run(lambda: getattr(LeaseStoreContract(), name)(harness))


@pytest.mark.parametrize("name", SwapContract.kit_tests())
def test_a_correct_store_passes(name, proxy):
    run_with_an_async_driver(TransactionStore, name)
    run_on_a_socket(TransactionStore, name, proxy)


@pytest.mark.parametrize(("bug", "check", "why"), CAUGHT_WITHOUT_A_SERVER)
def test_a_bug_is_caught_with_an_async_driver(bug, check, why):
    with pytest.raises(AssertionError, match=why):
        run_with_an_async_driver(PLANTED_CAS_BUGS[bug], find_check(SwapContract, check))


@pytest.mark.parametrize(("bug", "check", "why"), CAUGHT_IN_THREADS)
def test_a_bug_is_caught_with_a_blocking_driver(bug, check, why):
    with pytest.raises(AssertionError, match=why):
        run_with_a_blocking_driver(PLANTED_CAS_BUGS[bug], find_check(SwapContract, check))


@pytest.mark.parametrize(("bug", "check", "why"), CAUGHT_ON_A_SOCKET)
def test_a_bug_is_caught_on_a_socket(bug, check, why, proxy):
    with pytest.raises(AssertionError, match=why):
        run_on_a_socket(PLANTED_CAS_BUGS[bug], find_check(SwapContract, check), proxy)


@pytest.mark.parametrize("lag", [0, 0.5])
def test_a_pipeline_without_a_transaction_is_caught(proxy):
    with pytest.raises(AssertionError, match="A cut connection left half a swap"):
        run_on_a_socket(TransactionStore, find_check(SwapContract, "cut_connection"), proxy, pipelines=True)


def test_a_lock_that_outlives_a_cut_connection_is_caught(proxy):
    kind = PLANTED_CAS_BUGS["UnlocksOnlyInClose"]
    with pytest.raises(AssertionError, match=r"A cut connection left the key locked.*end an idle transaction"):
        run_on_a_socket(kind, find_check(SwapContract, "cut_connection"), proxy, run=run_virtual)


def test_a_lock_that_the_server_ends_within_the_ttl_passes():
    class ServerEndsLocks(PLANTED_CAS_BUGS["LocksWithAKey"]):
        async def swap(self, key, *arguments):
            if await super().swap(key, *arguments):
                return True
            vars(self).setdefault(key, anyio.current_time())
            if anyio.current_time() - vars(self)[key] > 14:
                await self._write({}, {f"{key}.lock": None})
            return False

    run_with_an_async_driver(ServerEndsLocks, find_check(SwapContract, "cancelled"))


def test_an_error_that_the_store_does_not_list_is_named(proxy):
    class Unlisted(TransactionStore):
        async def swap(self, *arguments):
            try:
                return await super().swap(*arguments)
            except OSError:
                raise EOFError from None

    with pytest.raises(AssertionError, match=r"EOFError.*add it to `errors`"):
        run_on_a_socket(Unlisted, find_check(SwapContract, "cut_connection"), proxy)


def test_each_bug_is_tried_and_each_check_catches_one():
    cases = CAUGHT_WITHOUT_A_SERVER + CAUGHT_IN_THREADS + CAUGHT_ON_A_SOCKET
    assert {bug for bug, _, _ in cases} == set(PLANTED_CAS_BUGS)
    assert {find_check(SwapContract, check) for _, check, _ in cases} == set(SwapContract.kit_tests())
