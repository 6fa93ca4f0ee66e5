"""Tests recovery of the runs of a killed daemon. A survivor is a run whose process is still alive."""

import math
from signal import SIGCONT, SIGKILL, SIGTERM

import anyio
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from cronstable.api import CancelRun, Done, RecordsUnreadable, Refused, StartRun, StoreUnavailable
from cronstable.testing.clock import run_virtual, until
from tests.daemons import REPORT, Fleet, Node

FAILED = ["onFailure", "onPermanentFailure"]
SOURCES = pytest.mark.parametrize("source", ["run list", "2.0 stream", "2.1 list and stream"])
RETRY = {"maximumRetries": 1, "initialDelay": 1, "maximumDelay": 1, "backoffMultiplier": 1}
JOB = {
    "name": "job",
    "command": "true",
    "schedule": "0 8 * * *",
    "concurrencyPolicy": "Forbid",
    "killTimeout": 5,
    "onFailure": REPORT | {"retry": RETRY},
    "onPermanentFailure": REPORT,
    "onSuccess": REPORT,
}


class Machine(Node):
    async def reach_state(self, operation, *arguments):
        if arguments and (fault := self.fleet.faults.pop((operation, arguments[0].partition("/")[0]), None)):
            await fault(self)
        await super().reach_state(operation, *arguments)
        if operation == "read" and arguments[0] in self.fleet.unreadable:
            raise RecordsUnreadable("EIO")

    def identify(self, pid):
        return "another start" if pid in self.fleet.reused else super().identify(pid)

    def is_group_alive(self, pid):
        return pid in self.fleet.children or super().is_group_alive(pid)

    def signal_group(self, pid, number):
        if number != SIGCONT:
            self.fleet.signals.append((anyio.current_time(), number))
        if number == SIGKILL:
            self.fleet.children.discard(pid)
        super().signal_group(pid, number)


class Crashes(Fleet):
    """Daemons whose runs last until they are ended. ``source`` is where a killed daemon leaves its open runs.

    ``children`` holds the process groups with a member that ignores SIGTERM. ``signals`` holds those sent to survivors.
    ``faults`` holds a function to run once before a store call, by operation and first part of the name.
    """

    node_class = Machine

    def __init__(self, source="run list", *, state="local", election=None, cluster=(), **keys):
        sections = {"cluster": cluster} if cluster else {}
        super().__init__(JOB | keys, state=state, election=election, lasts=math.inf, **sections)
        self.source, self.signals, self.faults = source, [], {}
        self.unreadable, self.reused, self.children = set(), set(), set()

    def play(self, scenario):
        async def main():
            async with self.running():
                await scenario(self)

        run_virtual(main)

    async def start_a_run(self):
        node = await self.start()
        await self.wait_until(10)
        return node

    async def crash(self, *, with_jobs=False):
        """Kill a daemon ten seconds into the scheduled run, and return the process of that run."""
        (await self.start_a_run()).kill(with_jobs=with_jobs)
        self.leave_behind()
        return self.starts[0]

    def leave_behind(self):
        """Make ``source`` the only trace of the runs that have started."""
        contents = self.get_contents()
        assert [name for name in contents.streams if name.startswith("inflight/")] == []
        if self.source == "2.0 stream":
            contents.documents = {name: d for name, d in contents.documents.items() if not name.startswith("running/")}
            contents.streams = {name: s for name, s in contents.streams.items() if not name.startswith("roster/")}
        if self.source != "run list":
            for process in self.starts:
                self.add_record(f"inflight/{process.job}", make_open_record(process))

    def list_signals(self):
        """Return each signal with the seconds since the first."""
        return [(number, round(at - self.signals[0][0], 1)) for at, number in self.signals]

    def list_stored(self, job="job"):
        return [row["outcome"] for row in self.read_stream(f"runs/{job}")]


def make_open_record(process):
    """Return the record that version 2.0 wrote when a run started."""
    daemon = process.machine
    return {
        "kind": "open",
        "host": daemon.name,
        "node": process.node,
        "proc": f"proc-{daemon.pid}",
        "daemonPid": daemon.pid,
        "daemonStart": "start",
        "pid": process.pid,
        "processStart": "start",
        "runId": process.run_id,
        "scheduledAt": process.at,
        "attempt": process.attempt,
        "trigger": process.trigger.value,
        "startedAt": process.when,
        "jobDigest": "0" * 64,
    }


def list_outcomes(node, job="job"):
    return [row.outcome.value for row in node.get_rows(job)]


def list_live(node):
    return [(run.key, run.pid) for run in node.snapshot().live.get("job", ())]


@SOURCES
def test_a_run_whose_process_is_gone_becomes_one_row_unknown_and_blocks_nothing(source):
    async def scenario(fleet):
        process = await fleet.crash(with_jobs=True)
        node = await fleet.start()
        assert [(row.key, row.outcome.value) for row in node.get_rows()] == [(process.key, "unknown")]
        assert not list_live(node)
        fleet.lasts = 1.0
        assert isinstance(await node.do(StartRun("job")), Done)
        await anyio.sleep(5)
        reported = len(fleet.messages)
        for _ in range(3):
            node.kill()
            node = await fleet.start(wait=5)
            assert list_outcomes(node) == fleet.list_stored() == ["unknown", "success"]
        assert len(fleet.messages) == reported == 3  # onFailure, onPermanentFailure and onSuccess

    Crashes(source).play(scenario)


@SOURCES
@pytest.mark.parametrize("survives", [False, True])
def test_a_recovered_run_does_not_return_after_its_row_was_trimmed(source, survives):
    async def scenario(fleet):
        process = await fleet.crash(with_jobs=not survives)
        node = await fleet.start()
        process.end()
        await anyio.sleep(5)
        await node.stop()
        assert fleet.list_stored() == ["unknown"]
        del fleet.get_contents().streams["runs/job"]
        fleet.messages.clear()
        node = await fleet.start(wait=5)
        assert list_outcomes(node) == fleet.list_stored() == fleet.messages == []

    Crashes(source).play(scenario)


@SOURCES
def test_a_finished_run_that_is_still_stored_as_open_gets_no_second_row(source):
    async def scenario(fleet):
        node = await fleet.start_a_run()
        documents = dict(fleet.get_contents().documents)
        fleet.starts[0].end()
        await anyio.sleep(1)
        node.kill()
        fleet.get_contents().documents = documents
        fleet.leave_behind()
        node = await fleet.start(wait=5)
        assert list_outcomes(node) == fleet.list_stored() == ["success"]
        assert len(fleet.messages) == 1

    Crashes(source).play(scenario)


def test_a_run_that_version_2_0_closed_is_left_alone():
    async def scenario(fleet):
        opened = make_open_record(await fleet.crash(with_jobs=True))
        closed = {key: opened[key] for key in ("host", "proc", "runId")}
        fleet.add_record("inflight/job", closed | {"kind": "closed", "reason": "finished", "at": opened["startedAt"]})
        assert list_outcomes(await fleet.start(wait=5)) == fleet.messages == []

    Crashes("2.0 stream").play(scenario)


async def hang(node):
    await anyio.sleep_forever()


async def fail(node):
    raise StoreUnavailable("no answer")


def expect_one_import(fleet):
    """Check that the killed run has one row, one report for each failure hook, a closed record and no list."""
    assert fleet.list_stored() == ["unknown"]
    assert len(fleet.messages) == 2
    assert fleet.read_stream("inflight/job")[-1]["kind"] == "closed"
    assert [name for name in fleet.get_contents().documents if name.startswith("running/")] == []


WRITES = pytest.mark.parametrize("write", [("put", "running"), ("append", "inflight")], ids=["list", "record"])


@WRITES
@pytest.mark.parametrize("host", ["a", "b"])
def test_an_import_that_is_killed_before_a_write_is_completed_by_the_next_daemon(write, host):
    async def scenario(fleet):
        await fleet.crash(with_jobs=True)
        fleet.faults[write] = hang
        (await fleet.start(host, wait=1)).kill()
        assert not fleet.faults
        assert [record["kind"] for record in fleet.read_stream("inflight/job")] == ["open"]
        await fleet.start(host, wait=30)
        expect_one_import(fleet)

    Crashes("2.0 stream", state="shared").play(scenario)


@WRITES
def test_an_import_repeats_a_failed_write(write):
    async def scenario(fleet):
        await fleet.crash(with_jobs=True)
        fleet.faults[write] = fail
        await fleet.start("b", wait=60)
        assert not fleet.faults
        expect_one_import(fleet)

    Crashes("2.0 stream", state="shared").play(scenario)


@pytest.mark.parametrize("source", ["2.0 stream", "2.1 list and stream"])
def test_two_daemons_that_import_late_report_the_run_of_a_lost_host_once(source):
    async def scenario(fleet):
        await fleet.crash(with_jobs=True)
        fleet.unreadable = {"inflight/job"}
        await fleet.start("b", wait=0)
        await fleet.start("c", wait=60)
        fleet.unreadable = set()
        await anyio.sleep(30)
        expect_one_import(fleet)

    Crashes(source, state="shared").play(scenario)


@SOURCES
def test_a_run_that_is_only_in_an_old_stream_is_not_repeated(source):
    async def scenario(fleet):
        await fleet.crash(with_jobs=True)
        await fleet.start(wait=30)
        assert [process.attempt for process in fleet.starts] == ([0] if source == "2.0 stream" else [0, 1])

    Crashes(source, onUnfinishedClaim="rerun").play(scenario)


def test_a_survivor_of_version_2_0_is_adopted_before_the_first_scheduling_decision():
    async def scenario(fleet):
        process = await fleet.crash()
        fleet.jobs = [JOB | {"schedule": "@reboot"}]
        fleet.faults["read", "inflight"] = fleet.faults["get", "running"] = lambda node: anyio.sleep(1)
        node = await fleet.start(wait=10)
        assert list_live(node) == [(process.key, process.pid)]
        assert fleet.starts == [process]

    Crashes("2.0 stream").play(scenario)


def test_only_an_unreadable_stream_is_read_again():
    async def scenario(fleet):
        fleet.jobs.append(JOB | {"name": "other"})
        await fleet.crash(with_jobs=True)
        fleet.unreadable, fleet.state_calls = {"inflight/other"}, []
        node = await fleet.start(wait=1)
        assert not node.snapshot().ready
        await anyio.sleep(30)
        assert (list_outcomes(node), list_outcomes(node, "other")) == (["unknown"], [])
        assert fleet.state_calls.count(("a", "read", "inflight/job")) == 1
        assert fleet.state_calls.count(("a", "read", "inflight/other")) > 1
        fleet.unreadable = set()
        await anyio.sleep(5)
        assert list_outcomes(node, "other") == ["unknown"]
        fleet.state_calls.clear()
        await anyio.sleep(5)
        assert ("a", "read", "inflight/other") not in fleet.state_calls

    Crashes("2.0 stream").play(scenario)


KEYS = st.sampled_from(["kind", "proc", "pid", "runId", "startedAt", "trigger", "host"])


@pytest.mark.slow
@settings(deadline=None, max_examples=20)
@given(st.lists(st.lists(st.dictionaries(KEYS, st.text() | st.integers() | st.just("open"))), min_size=5, max_size=5))
def test_invalid_records_are_not_open_runs(streams):
    async def scenario(fleet):
        fleet.jobs = [JOB | {"name": f"job-{number}"} for number in range(len(streams))]
        for number, records in enumerate(streams):
            for record in records:
                fleet.add_record(f"inflight/job-{number}", record)
        snapshot = (await fleet.start()).snapshot()
        assert snapshot.ready
        assert not snapshot.live
        assert not snapshot.history

    Crashes().play(scenario)


@SOURCES
def test_a_survivor_counts_for_forbid_and_its_end_is_reported_but_not_retried(source):
    async def scenario(fleet):
        process = await fleet.crash()
        node = await fleet.start()
        assert list_live(node) == [(process.key, process.pid)]
        assert node.logged(f"run {process.run_id} outlived its daemon")
        assert await node.do(StartRun("job")) == Refused(
            "the job is already running and its concurrencyPolicy is Forbid"
        )
        process.exit_code = 1
        process.end()
        await until(lambda: not list_live(node), within=5)
        await anyio.sleep(10)
        skip, row = node.get_rows()
        assert skip.skip_reason == "concurrency-forbid"
        assert (row.key, row.outcome.value, row.exit_code) == (process.key, "unknown", None)
        assert (row.started_at, row.node) == (process.when, "a")
        assert fleet.list_stored() == ["skipped", "unknown"]
        assert (fleet.starts, fleet.signals) == ([process], [])
        assert [message.event for message in fleet.messages] == FAILED
        assert isinstance(await node.do(StartRun("job")), Done)

    Crashes(source).play(scenario)


@SOURCES
@pytest.mark.parametrize("ending", ["stop", "kill"])
def test_a_survivor_is_found_after_each_restart_and_does_not_block_shutdown(source, ending):
    async def scenario(fleet):
        process = await fleet.crash()
        for wait in (0.1, 5, 5):
            node = await fleet.start(wait=wait)
            assert list_live(node) == [(process.key, process.pid)]
            if ending == "kill":
                node.kill(with_jobs=False)
            else:
                node.request_stop()
                await until(lambda node=node: node.has_exited, within=0.5)
        assert fleet.signals == fleet.list_stored() == []
        node = await fleet.start()
        process.end()
        await anyio.sleep(5)
        await node.stop()
        assert list_outcomes(await fleet.start(wait=5)) == fleet.list_stored() == ["unknown"]
        assert [message.event for message in fleet.messages] == FAILED

    Crashes(source).play(scenario)


@SOURCES
@pytest.mark.parametrize(("deaf", "signals"), [(False, [(SIGTERM, 0)]), (True, [(SIGTERM, 0), (SIGKILL, 5)])])
def test_replace_ends_a_survivor_and_takes_its_place(source, deaf, signals):
    async def scenario(fleet):
        process = await fleet.crash()
        process.ignores_sigterm, fleet.lasts = deaf, 1.0
        node = await fleet.start()
        assert isinstance(await node.do(StartRun("job")), Done)
        await anyio.sleep(10)
        assert list_outcomes(node) == ["cancelled", "success"]
        assert fleet.starts[1].when >= process.ended_at
        assert fleet.list_signals() == signals

    Crashes(source, concurrencyPolicy="Replace").play(scenario)


def test_a_survivor_that_has_just_ended_does_not_count_as_cancelled():
    async def scenario(fleet):
        process = await fleet.crash()
        node = await fleet.start()
        process.end()
        assert list_live(node)
        await node.do(CancelRun("job"))
        await anyio.sleep(10)
        assert (fleet.list_signals(), list_outcomes(node)) == ([], ["unknown"])

    Crashes().play(scenario)


def test_cancel_ends_a_survivor_and_its_children():
    async def scenario(fleet):
        process = await fleet.crash()
        fleet.children.add(process.pid)
        node = await fleet.start()
        assert await node.do(CancelRun("job")) == Done(1)
        await anyio.sleep(4.9)
        assert list_live(node)
        await anyio.sleep(5)
        assert fleet.list_signals() == [(SIGTERM, 0), (SIGKILL, 5)]
        assert list_outcomes(node) == ["cancelled"]
        assert (list_live(node), fleet.starts, fleet.messages) == ([], [process], [])

    Crashes().play(scenario)


@SOURCES
def test_a_survivor_does_not_outlive_its_execution_timeout(source):
    async def scenario(fleet):
        process = await fleet.crash()
        node = await fleet.start()
        await fleet.wait_until(40)
        assert 30 <= process.ended_at - process.when < 32
        assert fleet.list_signals() == [(SIGTERM, 0)]
        assert list_outcomes(node) == ["failure"]
        assert (list_live(node), fleet.starts) == ([], [process])
        assert [message.event for message in fleet.messages] == FAILED

    Crashes(source, executionTimeout=30).play(scenario)


def test_a_follower_ends_a_guarded_survivor_with_a_grace_shorter_than_its_kill_timeout():
    async def scenario(fleet):
        fleet.children.add((await fleet.crash()).pid)
        fleet.leader = "b"
        node = await fleet.start(wait=6)
        assert fleet.list_signals() == [(SIGTERM, 0), (SIGKILL, 4.5)]
        assert [row.interrupted for row in node.get_rows()] == [True]

    Crashes(election="scripted", onLeaseLost="term", killTimeout=30).play(scenario)


def test_a_later_request_can_shorten_a_survivors_kill_grace():
    async def scenario(fleet):
        (await fleet.crash()).ignores_sigterm = True
        node = await fleet.start()
        await node.do(CancelRun("job"))
        await until(lambda: fleet.signals, within=2)
        fleet.leader = "b"
        await until(lambda: not list_live(node), within=2)
        assert [number for number, _ in fleet.list_signals()] == [SIGTERM, SIGKILL]

    Crashes(election="scripted", onLeaseLost="kill", killTimeout=30).play(scenario)


@pytest.mark.parametrize("has_ended", [False, True])
def test_a_stopping_leader_ends_a_guarded_survivor_unless_it_has_ended(has_ended):
    async def scenario(fleet):
        process = await fleet.crash()
        node = await fleet.start(wait=10)
        assert list_live(node)
        if has_ended:
            process.end()
            await until(lambda: not list_live(node), within=5)
        node.request_stop()
        await until(lambda: node.has_exited, within=1.5)
        assert not fleet.processes
        assert fleet.list_stored() == ["unknown"]
        assert bool(node.logged("ended, because its node gave up the lease")) is not has_ended

    Crashes(election="scripted", onLeaseLost="kill").play(scenario)


@SOURCES
def test_a_reused_pid_is_not_a_survivor(source):
    async def scenario(fleet):
        fleet.reused.add((await fleet.crash()).pid)
        node = await fleet.start()
        assert (list_live(node), list_outcomes(node), fleet.signals) == ([], ["unknown"], [])

    Crashes(source).play(scenario)


@SOURCES
def test_a_run_of_another_live_daemon_is_not_adopted(source):
    async def scenario(fleet):
        (await fleet.start_a_run()).pause()
        fleet.leave_behind()
        node = await fleet.start(wait=5)
        assert list_live(node) == list_outcomes(node) == fleet.list_stored() == []

    Crashes(source).play(scenario)


@SOURCES
@pytest.mark.parametrize(("state", "outcomes"), [("shared", []), ("local", ["unknown"])])
def test_runs_of_another_host_are_closed_at_once_only_in_an_unshared_store(source, state, outcomes):
    async def scenario(fleet):
        await fleet.crash()
        fleet.stores["b"] = fleet.get_contents("a")
        assert list_outcomes(await fleet.start("b", wait=5)) == outcomes

    Crashes(source, state=state, election="scripted", cluster={"nodeName": "node"}).play(scenario)


@pytest.mark.parametrize(("host", "survives", "is_closed"), [("b", True, True), ("a", True, False), ("a", False, True)])
def test_a_slot_takeover_closes_only_the_previous_holders_run(host, survives, is_closed):
    async def scenario(fleet):
        # No daemon leads, so none watches the run lists. The run on c takes no slot.
        fleet.leader = "absent"
        bystander = await fleet.start("c")
        fleet.jobs = [JOB | {"concurrencyScope": "cluster"}]
        taker, holder = await fleet.start(host), await fleet.start("a")
        await fleet.wait_until(10)
        for node in (bystander, holder):
            await node.do(StartRun("job"))
            await anyio.sleep(1)
            node.kill(with_jobs=not survives)
        await anyio.sleep(40)
        assert fleet.list_stored() == []
        await taker.do(StartRun("job"))
        await until(lambda: len(fleet.starts) == 3, within=40, every=1)
        await anyio.sleep(5)
        rows = [(row["runId"], row["outcome"]) for row in fleet.read_stream("runs/job")]
        assert rows == ([(fleet.starts[1].run_id, "unknown")] if is_closed else [])

    Crashes(state="shared", election="scripted").play(scenario)


def test_a_stopped_survivor_is_continued_so_that_it_can_handle_sigterm():
    async def scenario(fleet):
        await fleet.crash()
        sent = []
        node = await fleet.start()
        node.signal_group = lambda pid, number: sent.append(number)
        await node.do(CancelRun("job"))
        await anyio.sleep(1)
        assert sent == [SIGTERM, SIGCONT]

    Crashes().play(scenario)


class SlowService:
    async def run(self, host, *, task_status):
        await anyio.sleep(2)
        task_status.started()
        await anyio.sleep_forever()


@SOURCES
def test_a_survivor_is_adopted_although_a_service_starts_slowly(source, monkeypatch):
    async def scenario(fleet):
        process = await fleet.crash()
        fleet.sections["web"] = {"listen": ["http://127.0.0.1:8080"]}
        node = await fleet.start(wait=3)
        assert [run.pid for run in node.snapshot().live["job"]] == [process.pid]

    monkeypatch.setattr(Machine, "make_service", lambda *_: SlowService())
    Crashes(source).play(scenario)
