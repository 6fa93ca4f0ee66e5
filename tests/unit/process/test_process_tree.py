"""Which processes belong to a run, on a made-up machine. No real signal is sent."""

import errno
import os
import signal

import anyio
import pytest

from cronstable.process.process_scan import SLICE, ProcessInfo, ProcessScanner, ProcSource
from cronstable.process.process_tree import SessionTree, wait_until_gone
from cronstable.testing.clock import VirtualClock, run_virtual

DAEMON, SHELL, RUN = 20, 10, 100


class Machine:
    """init, a shell, the daemon that it started, and the first process of a run. A pid is also the start time."""

    def __init__(self):
        self.processes, self.marks, self.sent = {}, {}, []
        self.reads, self.error, self.thread_error = 0, None, None
        self.add(1, 0, 1)
        self.add(SHELL, 1, SHELL)
        self.add(DAEMON, SHELL, SHELL)
        self.add(RUN, DAEMON, RUN)

    def add(self, pid, parent, session, mark=None, *, group=None, start=None, is_running=True):
        self.processes[pid] = ProcessInfo(pid, parent, group or session, session, start or pid, is_running)
        self.marks[pid] = [mark] if mark else []

    def list_pids(self):
        if self.error:
            raise self.error
        return list(self.processes)

    def describe(self, pid):
        self.reads += 1
        return self.processes.get(pid)

    def read_marks(self, pid):
        return self.marks[pid]

    async def run(self, call, *, timeout, lane):
        if self.thread_error:
            raise self.thread_error
        return call()

    def open(self, start=None):
        return SessionTree(ProcessScanner(self, self, VirtualClock.of_loop()), RUN, start, ["ours"])


@pytest.fixture
def machine(monkeypatch):
    machine = Machine()
    monkeypatch.setattr(os, "getpid", lambda: DAEMON)
    monkeypatch.setattr(os, "killpg", lambda group, number: machine.sent.append(group))
    return machine


@pytest.mark.parametrize(
    ("processes", "found"),
    [
        pytest.param([(101, 1, RUN)], [101], id="an orphan in the first session"),
        pytest.param([(101, RUN, 101), (102, 101, 102)], [101, 102], id="sessions of descendants"),
        pytest.param([(101, RUN, 101), (102, 1, 101)], [101, 102], id="an orphan in such a session"),
        pytest.param([(101, 1, 101, "ours"), (102, 101, 102)], [101, 102], id="a detached step and its child"),
        pytest.param([(102, DAEMON, 101, "ours")], [102], id="a step that the daemon adopted"),
        pytest.param([(102, SHELL, 101, "ours")], [102], id="a step that a subreaper adopted"),
        pytest.param([(101, DAEMON, 101, "other"), (102, 1, 102, "other")], [], id="another run"),
        pytest.param([(50, 1, 50, "ours")], [], id="older than the run"),
        pytest.param([(50, 1, 40), (101, 1, 40, "ours")], [], id="in a session that is older than the run"),
        pytest.param([(50, 1, 50), (101, 50, 101, "ours")], [], id="started by a server"),
        pytest.param([(50, 1, 50), (101, 50, 101), (102, 1, 101, "ours")], [], id="in the session of a server's child"),
        pytest.param([(101, SHELL, SHELL, "ours")], [], id="in the daemon's session"),
    ],
)
def test_a_search_finds_only_the_processes_of_the_run(machine, processes, found):
    async def main():
        for process in processes:
            machine.add(*process)
        tree = machine.open()
        assert await tree.search() == [RUN, *found]
        tree.send(signal.SIGTERM)
        assert machine.sent == list(dict.fromkeys(machine.processes[pid].group for pid in [RUN, *found]))

    run_virtual(main)


def test_a_session_is_followed_after_its_parent_and_its_leader_have_exited(machine):
    async def main():
        machine.add(101, RUN, 101)
        tree = machine.open()
        await tree.search()
        machine.add(RUN, DAEMON, RUN, is_running=False)
        del machine.processes[101]
        machine.add(102, 1, 101)
        assert await tree.search() == [102]

    run_virtual(main)


@pytest.mark.parametrize("searches_again", [False, True])
def test_a_reused_pid_gets_no_signal(machine, searches_again):
    async def main():
        machine.add(101, RUN, 101)
        tree = machine.open(start=RUN)
        assert await tree.search() == [RUN, 101]
        for pid in (RUN, 101):
            machine.add(pid, 1, pid, start=999)
        if searches_again:
            assert await tree.search() == []
        tree.send(signal.SIGKILL)
        assert machine.sent == []

    run_virtual(main)


def test_a_child_is_found_if_its_parent_exits_during_the_scan(machine):
    def describe(pid):
        if pid == 101:
            del machine.processes[101]
            machine.add(102, 1, RUN)
        return machine.processes.get(pid)

    async def main():
        machine.add(101, RUN, RUN)
        machine.describe = describe
        assert await machine.open().search() == [RUN, 102]

    run_virtual(main)


@pytest.mark.parametrize(
    ("name", "error"), [("error", OSError(errno.EMFILE, "no files")), ("thread_error", TimeoutError())]
)
def test_processes_that_cannot_be_read_do_not_count_as_gone(machine, name, error):
    async def main():
        machine.add(RUN, DAEMON, RUN, is_running=False)
        machine.add(101, 1, 101, "other")
        tree, clock = machine.open(), VirtualClock.of_loop()
        setattr(machine, name, error)
        with anyio.move_on_after(60) as limit:
            await wait_until_gone(tree, clock, is_killed=False)
        assert limit.cancelled_caught
        setattr(machine, name, None)
        assert await tree.search() == []

    run_virtual(main)


def test_a_detached_step_is_found_at_the_limit_of_threads(machine):
    async def main():
        machine.add(101, 1, 101, "ours")
        machine.thread_error = TimeoutError()
        machine.thread_error.__cause__ = RuntimeError("can't start new thread")
        assert await machine.open().search() == [RUN, 101]

    run_virtual(main)


def test_a_thousand_searches_share_their_scans_and_let_other_tasks_run(machine):
    pids, found, slices = range(1000, 2000), {}, []

    async def search(scanner, pid):
        found[pid] = await SessionTree(scanner, pid, None, []).search()

    async def main():
        scanner = ProcessScanner(machine, machine, VirtualClock.of_loop())
        async with anyio.create_task_group() as tasks:
            for pid in pids:
                machine.add(pid, DAEMON, pid)
                tasks.start_soon(search, scanner, pid)
            while len(found) < len(pids):
                before = machine.reads
                await anyio.lowlevel.checkpoint()
                slices.append(machine.reads - before)

    run_virtual(main)
    assert found == {pid: [pid] for pid in pids}
    assert machine.reads <= 2 * len(machine.processes)
    assert max(slices) <= SLICE


def test_the_proc_of_another_pid_namespace_is_not_used(tmp_path):
    (tmp_path / "7").mkdir()
    assert ProcSource(str(tmp_path)).list_pids() == []
    (tmp_path / "self").symlink_to(str(os.getpid() + 1))
    assert ProcSource(str(tmp_path)).list_pids() == []
    (tmp_path / "self").unlink()
    (tmp_path / "self").symlink_to(str(os.getpid()))
    assert ProcSource(str(tmp_path)).list_pids() == [7]
