"""Which children the reaper reaps and when, with a fake process table."""

import os
import signal
import sys
from collections.abc import Iterator
from pathlib import Path

import anyio
import pytest

from cronstable.testing.clock import VirtualClock
from cronstable_daemon.system import reaper
from cronstable_daemon.system.reaper import Reaper, must_reap

pytestmark = pytest.mark.anyio


class Table:
    """Fake children of this process. Maps each pid to whether it is a zombie."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.children: dict[int, bool] = {}
        self.taken: list[int] = []
        monkeypatch.setattr(reaper, "_list_children", lambda: sorted(self.children))
        monkeypatch.setattr(reaper, "_is_zombie", lambda pid: self.children[pid])
        monkeypatch.setattr(os, "waitpid", self.waitpid)

    def waitpid(self, pid: int, flags: int) -> tuple[int, int]:
        assert pid > 0, "a wait for any child steals exit codes"
        assert flags == os.WNOHANG
        if self.children.pop(pid, None) is None:
            raise ChildProcessError
        self.taken.append(pid)
        return pid, 0


@pytest.fixture
def table(monkeypatch: pytest.MonkeyPatch) -> Table:
    return Table(monkeypatch)


def test_unknown_zombie_is_reaped_after_the_grace_period(table: Table) -> None:
    clock = VirtualClock()
    subject = Reaper(frozenset, clock, grace=2.0)
    table.children = {7: True}
    assert subject.collect()
    clock.advance(1.9)
    assert subject.collect()
    assert table.taken == []
    clock.advance(0.1)
    assert not subject.collect()
    assert table.taken == [7]


def test_spawner_child_is_never_reaped(table: Table) -> None:
    clock = VirtualClock()
    subject = Reaper(lambda: {7}, clock, grace=2.0)
    table.children = {7: True, 8: True}
    subject.collect()
    clock.advance(100)
    subject.collect()
    assert table.taken == [8]


def test_a_living_child_is_left_alone(table: Table) -> None:
    clock = VirtualClock()
    subject = Reaper(frozenset, clock)
    table.children = {7: False}
    assert not subject.collect()
    clock.advance(100)
    assert not subject.collect()
    assert table.taken == []


def test_reused_pid_gets_a_new_grace_period(table: Table) -> None:
    clock = VirtualClock()
    subject = Reaper(frozenset, clock, grace=2.0)
    table.children = {7: True}
    subject.collect()
    table.children = {}
    clock.advance(1.5)
    subject.collect()
    table.children = {7: True}
    clock.advance(1.5)
    assert subject.collect()
    assert table.taken == []


def test_zombie_reaped_elsewhere_is_not_an_error(table: Table, monkeypatch: pytest.MonkeyPatch) -> None:
    clock = VirtualClock()
    subject = Reaper(frozenset, clock, grace=0.0)
    monkeypatch.setattr(reaper, "_list_children", lambda: [7])
    monkeypatch.setattr(reaper, "_is_zombie", lambda pid: True)
    assert not subject.collect()
    assert table.taken == []


async def test_sigchld_triggers_reaping(table: Table) -> None:
    clock = VirtualClock()
    subject = Reaper(frozenset, clock, grace=2.0)
    with anyio.fail_after(10):
        async with anyio.create_task_group() as tasks:
            await tasks.start(subject.run)
            await anyio.wait_all_tasks_blocked()
            table.children = {7: True}
            os.kill(os.getpid(), signal.SIGCHLD)
            while not table.taken:
                await anyio.wait_all_tasks_blocked()
                clock.advance(2.0)
            tasks.cancel_scope.cancel()
    assert table.taken == [7]


@pytest.mark.parametrize(("is_subreaper", "taken"), [(True, [7]), (False, [])])
async def test_subreaper_check_waits_for_an_unknown_child(table: Table, is_subreaper: bool, taken: list[int]) -> None:
    clock, checks = VirtualClock(), 0

    def needed() -> bool:
        nonlocal checks
        checks += 1
        return is_subreaper

    subject = Reaper(lambda: {6}, clock, grace=2.0)
    table.children = {6: False}
    with anyio.fail_after(10):
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(subject.run_where_needed, needed)
            for _ in range(3):
                await anyio.wait_all_tasks_blocked()
                clock.advance(reaper.SCAN_INTERVAL)
            assert checks == 0, "children of the spawner must not trigger the check"
            table.children[7] = True
            for _ in range(3):
                await anyio.wait_all_tasks_blocked()
                clock.advance(reaper.SCAN_INTERVAL)
            await anyio.wait_all_tasks_blocked()
            tasks.cancel_scope.cancel()
    assert (checks, table.taken) == (1, taken)


def test_proc_is_not_scanned_without_children(monkeypatch: pytest.MonkeyPatch) -> None:
    def none(*args: object) -> None:
        raise ChildProcessError

    def walked(path: Path) -> Iterator[Path]:
        raise AssertionError(f"{path} is walked through")

    monkeypatch.setattr(os, "waitid", none)
    monkeypatch.setattr(Path, "iterdir", walked)
    assert reaper._list_children() == []


async def test_subreaper_check_is_immediate_without_proc(monkeypatch: pytest.MonkeyPatch) -> None:
    def hidden() -> list[int]:
        raise FileNotFoundError("/proc/self/task")

    monkeypatch.setattr(reaper, "_list_children", hidden)
    checks: list[bool] = []

    def needed() -> bool:
        checks.append(True)
        return False

    await Reaper(frozenset, VirtualClock()).run_where_needed(needed)
    assert checks == [True]


async def test_pid_1_always_reaps(table: Table, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(os, "getpid", lambda: 1)
    clock = VirtualClock()
    table.children = {7: True}
    subject = Reaper(frozenset, clock, grace=2.0)
    with anyio.fail_after(10):
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(subject.run_where_needed)
            while not table.taken:
                await anyio.wait_all_tasks_blocked()
                clock.advance(2.0)
            tasks.cancel_scope.cancel()
    assert table.taken == [7]


def test_ordinary_process_need_not_reap() -> None:
    assert not must_reap()


def test_a_python_without_ctypes_reaps_in_case_it_must(monkeypatch):
    monkeypatch.setitem(sys.modules, "ctypes", None)
    assert must_reap()


def test_pid_1_must_reap(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(os, "getpid", lambda: 1)
    assert must_reap()
