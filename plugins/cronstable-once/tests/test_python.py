"""``Once`` as a decorator and a context manager, in real threads and processes."""

import asyncio
import inspect
import logging
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import aclosing
from datetime import UTC, datetime, timedelta
from types import SimpleNamespace

import pytest
from cronstable_once import CallRefused, Once
from cronstable_once.call import Call
from cronstable_once.documents import Documents
from cronstable_once.listing import read_rows

from cronstable.api import ConfiguredStore, InvalidSettings, StoreUnavailable

AT = datetime(2026, 1, 5, 2, tzinfo=UTC)


@pytest.fixture
def once(config):
    return Once(config)


@pytest.fixture
def list_results(config):
    async def read():
        configured = ConfiguredStore(config)
        async with aclosing(Documents(configured, logging.getLogger())) as documents:
            rows = await read_rows(documents, "job", configured.clock.now().wall, 100)
            return [(row.outcome, row.detail) for row in rows]

    return lambda: asyncio.run(read())


def test_a_function_runs_once_and_keeps_its_signature(once, list_results):
    def add(a: int, *, b: int = 2) -> tuple:
        """Add."""
        return a + b, once.current.scheduled_at

    guarded = once("job", scheduled_at=AT)(add)
    assert [guarded(1, b=5), guarded(1)] == [(6, AT), None]
    assert (inspect.signature(guarded), guarded.__name__, guarded.__doc__) == (inspect.signature(add), "add", "Add.")
    assert list_results() == [("success", None)]
    with pytest.raises(LookupError):
        _ = once.current


def test_the_time_is_read_at_each_call_and_not_when_decorating(once):
    far = (datetime.now(UTC) + timedelta(hours=12)).hour
    guarded = once("job", schedule=f"0 {far} * * *", timezone="UTC")(list)
    with pytest.raises(CallRefused, match="after a time of"):
        guarded()
    with once("job", schedule="* * * * *") as run:
        assert run.scheduled_at.second == 0


@pytest.mark.parametrize(
    ("error", "result"),
    [
        (KeyError("secret"), ("failure", "KeyError")),
        (SystemExit(0), ("success", None)),
        (SystemExit(3), ("failure", "SystemExit")),
    ],
)
def test_an_exception_passes_and_only_its_type_is_stored(once, list_results, error, result):
    with pytest.raises(type(error)), once("job", scheduled_at=AT):
        raise error
    assert list_results() == [result]


def test_a_retry_of_a_failed_time_raises(once, list_results):
    guarded = once("job", scheduled_at=AT, tolerance="1h")(lambda: 1 / 0)
    with pytest.raises(ZeroDivisionError):
        guarded()
    with pytest.raises(CallRefused, match=r"on this server has failed \(ZeroDivisionError\)"):
        guarded()
    assert list_results() == [("failure", "ZeroDivisionError")]


def test_threads_share_one_context_manager(once):
    guard, all_inside = once("job", scheduled_at=AT, no_overlap=True), threading.Barrier(4)

    def enter(_):
        with guard as run:
            all_inside.wait(120)
            return run

    with ThreadPoolExecutor(4) as pool:
        (run,) = filter(None, pool.map(enter, range(4)))
    assert run.fence is not None


def test_tasks_race_and_a_plain_function_works_inside_a_running_loop(once):
    @once("job", scheduled_at=AT)
    async def work():
        return once.current.name

    async def main():
        return await asyncio.gather(work(), work(), work()), once("plain", scheduled_at=AT)(lambda: 7)()

    results, plain = asyncio.run(main())
    assert (inspect.iscoroutinefunction(work), list(filter(None, results)), plain) == (True, ["job"], 7)


def test_a_cancelled_task_leaves_its_result(once, list_results):
    async def work():
        async with once("job", scheduled_at=AT):
            asyncio.current_task().cancel()
            await asyncio.Event().wait()

    with pytest.raises(asyncio.CancelledError):
        asyncio.run(work())
    assert list_results() == [("failure", "CancelledError")]


@pytest.mark.parametrize("has_won", [False, True])
def test_a_task_that_is_cancelled_before_the_start_leaves_the_time_to_others(once, monkeypatch, has_won):
    guarded, start = once("job", scheduled_at=AT), Call.start

    def start_and_stall(call):
        start(call)
        call.decision.result()

    if has_won:
        monkeypatch.setattr(Call, "start", start_and_stall)

    async def main():
        asyncio.current_task().cancel()
        async with guarded:
            pytest.fail("it has started")

    with pytest.raises(asyncio.CancelledError):
        asyncio.run(main())
    assert guarded(lambda: 7)() == 7


def test_an_unusable_store_raises_unless_the_work_runs_anyway(once, config, monkeypatch):
    config.with_name("state.db").mkdir()
    monkeypatch.setattr("cronstable_once.documents.Documents._retry", lambda self, call, patience: self._try(call))
    with pytest.raises(StoreUnavailable, match="OperationalError"):
        once("job", scheduled_at=AT)(pytest.fail)()
    assert once("job", scheduled_at=AT, run_anyway=True)(lambda: 7)() == 7


def test_eventlet_is_refused_at_once(once, config, monkeypatch):
    monkeypatch.setitem(sys.modules, "eventlet.patcher", SimpleNamespace(is_monkey_patched={"thread"}.__contains__))
    for action in (lambda: Once(config), once("job", scheduled_at=AT)(pytest.fail)):
        with pytest.raises(RuntimeError, match=r"eventlet .* use gevent or threads"):
            action()


def test_mistakes_are_found_before_the_first_call(once, tmp_path):
    with pytest.raises(InvalidSettings, match="cannot be read"):
        Once(tmp_path / "missing.yaml")
    with pytest.raises(TypeError, match="generator"):
        once("job", scheduled_at=AT)(lambda: (yield))


FORKS = """
import os, sys
from datetime import datetime
from small_store import THREADS

# Hooks run in reverse order, so this one sees the threads at the moment of the fork.
alive = []
os.register_at_fork(before=lambda: alive.extend(THREADS.intersection(os.listdir("/proc/self/task"))))
from cronstable_once import Once

once, at = Once(sys.argv[1]), datetime(2026, 1, 5)
for _ in range(20):
    once("before", scheduled_at=at)(list)()
    os.waitpid(os.fork() or os._exit(0), 0)
assert THREADS and not alive
with once("job", scheduled_at=at):
    if not os.fork():
        print(once("in the child", scheduled_at=at)(lambda: "won")(), once("job", scheduled_at=at)(lambda: "won")())
        sys.exit(3)
    os.wait()
"""


EXITS = """
import sys, threading
from datetime import datetime
from cronstable_once import Once

has_started = threading.Event()

@Once(sys.argv[1])("job", scheduled_at=datetime(2026, 1, 5))
def work():
    has_started.set()
    threading.main_thread().join()
    print("won None")

threading.Thread(target=work).start()
has_started.wait()
"""


@pytest.mark.integration
@pytest.mark.parametrize("script", [FORKS, EXITS], ids=["the work forks", "the main thread ends first"])
def test_the_process_that_has_won_stores_the_result(config, list_results, script):
    command = [sys.executable, "-c", script, config]
    done = subprocess.run(command, capture_output=True, text=True, timeout=120, check=False)
    assert (done.returncode, done.stdout) == (0, "won None\n"), done.stderr
    assert list_results() == [("success", None)]


GREENLETS = """
import asyncio, os, sys
from datetime import datetime
from gevent import monkey

if sys.argv[2] != "after the imports":
    monkey.patch_all(thread=sys.argv[2] == "first")
import gevent.event, gevent.thread
from cronstable_once import Once
from cronstable_once.threads import run_in_thread, wait_for

once, at = Once(sys.argv[1]), datetime(2026, 1, 5)
if sys.argv[2] == "after the imports":
    monkey.patch_all()
inside = {name: gevent.event.Event() for name in ("job", "other")}

def work(name):
    inside[name].set()
    gevent.wait(list(inside.values()))
    assert asyncio._get_running_loop() is None
    return once.current.name

jobs = [gevent.spawn(once(name, scheduled_at=at)(work), name) for name in inside]
print(*(job.get() for job in jobs))
descriptors = len(os.listdir("/dev/fd"))
print({once("job", scheduled_at=at)(list)() for _ in range(3)}, len(os.listdir("/dev/fd")) - descriptors)

# A thread's last act is to release a lock for which the application waits, as after a message to the log.
lock = gevent.thread.allocate_lock()

def hold_lock():
    with lock:
        while not lock.linkcount():
            gevent.sleep(0.001)

holder = run_in_thread(hold_lock)
while not lock.locked():
    gevent.sleep(0.001)
with lock:
    wait_for(holder)
"""


@pytest.mark.integration
@pytest.mark.parametrize("patch", ["first", "after the imports", "without threads"])
def test_greenlets_run_jobs_side_by_side_and_see_no_event_loop(config, list_results, patch):
    command = [sys.executable, "-W", "ignore", "-c", GREENLETS, config, patch]
    done = subprocess.run(command, capture_output=True, text=True, timeout=120, check=False)
    assert (done.returncode, done.stdout, done.stderr) == (0, "job other\n{None} 0\n", "")
    assert list_results() == [("success", None)]
