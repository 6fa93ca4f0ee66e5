"""Whole daemons on virtual time are lost while they owe a row or a report."""

import json

import anyio
import pytest

from cronstable.api import NotDelivered, StartRun, StoreUnavailable
from cronstable.testing.clock import until
from cronstable_daemon.engine.claims import outbox_store
from cronstable_daemon.engine.claims.rules.records import decode as decode_record
from tests.daemons import DUE, REPORT, Fleet, Node, virtual
from tests.terminal import type_in

JOB = {"name": "job", "command": "true", "schedule": "0 * * * *", "onFailure": REPORT}
BOTH = ("claims", "shared")


class Machine(Node):
    """``hangs`` and ``refuses`` are about rows. ``Cluster.down`` names the events whose receiver is down."""

    hangs = refuses = False
    row_time = send_time = 0.0

    async def reach_state(self, operation, *arguments):
        if operation == "append" and arguments[0].startswith("runs/"):
            await anyio.sleep(self.row_time)
            await until(lambda: not self.hangs, within=3600, every=0.5)
            if self.refuses:
                raise StoreUnavailable("the disk is full")
        await super().reach_state(operation, *arguments)

    async def send(self, message):
        await anyio.sleep(self.send_time)
        if message.event in self.fleet.down:
            raise NotDelivered("503", retry=True)
        await super().send(message)


class Cluster(Fleet):
    node_class = Machine

    def __init__(self, *jobs, setup=BOTH, fails=True, lasts=1.0):
        super().__init__(*(jobs or [JOB]), election=setup[0], state=setup[1], at=DUE - 12, lasts=lasts)
        self.down, self.failing = set(), {job["name"] for job in self.jobs if fails}

    async def start_two(self):
        return await self.start("a"), await self.start("b")

    @property
    def told(self):
        """The sender, the event and the outcome of each message."""
        return [
            (each.host, each.alert.kind if each.alert else each.event, each.record.outcome) for each in self.messages
        ]

    def list_stored(self, job="job"):
        return [(row["outcome"], row["node"]) for row in self.read_stream(f"runs/{job}")]

    @property
    def log(self):
        return b"".join(self.lease.records.values())


async def lose(node, how):
    await node.stop() if how == "stop" else node.kill()


# -- reports


@pytest.mark.rotate("setup")
@pytest.mark.parametrize("setup", [BOTH, ("claims", None), ("claims", "local"), ("lease", "shared")])
@pytest.mark.parametrize(("how", "at"), [("kill", 2), ("kill", 40), ("stop", 0.5), ("stop", 40)])
@virtual
async def test_an_undelivered_report_passes_to_the_next_leader(setup, how, at):
    async with Cluster(JOB | {"onPermanentFailure": REPORT}, setup=setup).running() as f:
        a, _ = await f.start_two()
        f.down = {"onPermanentFailure"}
        await f.wait_until(at)
        await lose(a, how)
        f.down = set()
        await f.wait_until(90)
        assert f.told == [("a", "onFailure", "failure"), ("b", "onPermanentFailure", "failure")]
        first, second = (message.record for message in f.messages)
        assert (second.key, second.exit_code, second.fail_reason, second.node) == (first.key, 1, first.fail_reason, "a")
        f.nodes[1].kill()
        await f.start("c")
        await f.wait_until(130)
        assert len(f.told) == 2


@pytest.mark.parametrize("how", ["kill", "stop"])
@virtual
async def test_a_single_daemon_keeps_an_undelivered_report_across_restarts(how):
    async with Cluster(setup=(None, "local")).running() as f:
        f.down = {"onFailure"}
        for second in (3, 30):
            node = await f.start()
            await f.wait_until(second)
            await lose(node, how)
        f.down = set()
        for second in (60, 90):
            node = await f.start()
            await f.wait_until(second)
            await lose(node, how)
        assert f.told == [("a", "onFailure", "failure")]
        assert not [name for name in f.get_contents().documents if name.startswith("running/")]


@virtual
async def test_the_report_of_a_followers_own_run_passes_to_the_leader():
    async with Cluster(JOB | {"schedule": "0 0 1 1 *", "clusterPolicy": "EveryNode"}).running() as f:
        _, b = await f.start_two()
        f.down = {"onFailure"}
        await b.do(StartRun("job"))
        await f.wait_until(0)
        b.kill()
        f.down = set()
        await f.wait_until(30)
        assert f.told == [("a", "onFailure", "failure")]


@pytest.mark.rotate("setup")
@pytest.mark.parametrize("setup", [BOTH, (None, "local")])
@virtual
async def test_a_failure_that_is_only_in_the_history_is_reported(setup):
    class Dying(Machine):
        async def reach_state(self, operation, *arguments):
            if self is f.nodes[0] and operation in ("put", "delete") and f.clock.now().wall >= DUE + 1:
                await anyio.sleep_forever()
            await super().reach_state(operation, *arguments)

    async with Cluster(setup=setup).running() as f:
        f.node_class, f.down = Dying, {"onFailure"}
        a = await f.start("a")
        await f.wait_until(1.1)
        a.kill()
        f.down = set()
        assert b"report/" not in f.log
        await f.start("a")
        await f.wait_until(60)
        assert f.told == [("a", "onFailure", "failure")]


@virtual
async def test_failures_beyond_the_capacity_of_the_outbox_keep_their_claims_open(monkeypatch):
    monkeypatch.setattr(outbox_store, "TOTAL_BYTES", 600)
    monkeypatch.setattr(outbox_store, "LIST_BYTES", 600)
    async with Cluster(*(JOB | {"name": f"job{n}"} for n in range(8))).running() as f:
        a, _ = await f.start_two()
        f.down = {"onFailure"}
        await f.wait_until(10)
        a.kill()
        f.down = set()
        await f.wait_until(60)
        assert a.logged("no room")
        assert sorted(message.job.name for message in f.messages) == sorted(f.failing)
        assert set(f.told) == {("b", "onFailure", "failure")}


@pytest.mark.rotate("ends_at")
@pytest.mark.parametrize("fault", ["cut_off", "election_down", "frozen"])
@pytest.mark.parametrize("ends_at", [1, 25])
@virtual
async def test_a_failure_of_a_silent_leader_is_reported_once(fault, ends_at):
    async with Cluster(lasts=ends_at).running() as f:
        a, b = await f.start_two()
        await f.wait_until(0.5)
        a.pause() if fault == "frozen" else setattr(a, fault, True)
        await f.wait_until(13)
        a.heal()
        a.election_down = False
        await f.wait_until(80)
        assert [event for _, event, _ in f.told] == ["onFailure"]
        assert [row.outcome for row in await b.read_rows()] == ["failure"]


@virtual
async def test_a_leader_that_returns_late_reopens_its_state_store_before_it_reports():
    async with Cluster().running() as f:
        a, _ = await f.start_two()
        await f.wait_until(0.5)
        a.cut_off = True
        await f.wait_until(19)
        a.heal()
        await f.wait_until(60)
        assert f.told == [("b", "onFailure", "unknown")]


@virtual
async def test_a_late_failure_is_not_inherited_after_its_interruption_was_reported():
    async with Cluster().running() as f:
        a, b = await f.start_two()
        await f.wait_until(0.5)
        a.cut_off = a.state_down = True
        await f.wait_until(13)
        a.heal()
        await until(lambda: b"report/" in b"".join(f.lease.entries.values()), within=10, every=0.1)
        a.kill()
        await f.wait_until(60)
        assert f.told == [("b", "onFailure", "unknown")]
        assert [row.outcome for row in await b.read_rows()] == ["failure"]


@virtual
async def test_a_leader_that_stays_cut_off_reports_its_failure_itself():
    async with Cluster().running() as f:
        a = await f.start("a")
        await f.wait_until(0.5)
        a.cut_off = True
        await f.wait_until(27)
        assert f.told == [("a", "onFailure", "failure")]


@virtual
async def test_the_report_of_an_interruption_outlives_its_sender():
    async with Cluster(lasts=100).running() as f:
        a, b = await f.start_two()
        f.down = {"onFailure"}
        await f.wait_until(1)
        a.kill()
        await until(lambda: b.logged("interrupted"), within=30, every=0.1)
        b.kill()
        f.down = set()
        await f.start("c")
        await f.wait_until(70)
        assert f.told == [("c", "onFailure", "unknown")]


@virtual
async def test_an_interruption_that_is_only_in_the_history_is_reported():
    class Dying(Machine):
        async def reach_state(self, operation, *arguments):
            await super().reach_state(operation, *arguments)
            if self.name == "b" and f.list_stored():
                await anyio.sleep_forever()

        async def reach_election(self, point, operation):
            await super().reach_election(point, operation)
            if self.name == "b" and self.logged("interrupted"):
                await anyio.sleep_forever()

    async with Cluster(lasts=100).running() as f:
        f.node_class, f.down = Dying, {"onFailure"}
        a, b = await f.start_two()
        await f.wait_until(1)
        a.kill()
        await until(f.list_stored, within=30, every=0.1)
        b.kill()
        f.down = set()
        assert b"report/" not in f.log
        await f.start("c")
        await f.wait_until(70)
        assert f.told == [("c", "onFailure", "unknown")]


@virtual
async def test_a_rerun_starts_once_although_the_list_of_the_dead_node_cannot_be_deleted():
    class Keeping(Machine):
        async def reach_state(self, operation, *arguments):
            if operation == "delete":
                raise StoreUnavailable("access is denied")
            await super().reach_state(operation, *arguments)

    async with Cluster(
        JOB | {"onUnfinishedClaim": "rerun"}, setup=("lease", "shared"), fails=False, lasts=5
    ).running() as f:
        f.node_class = Keeping
        a, b = await f.start_two()
        await f.wait_until(1)
        a.kill()
        await f.wait_until(40)
        await b.stop()
        await f.start("c")
        await f.wait_until(80)
        assert [(start.node, start.attempt) for start in f.starts] == [("a", 0), ("b", 1)]


@virtual
async def test_a_stopping_daemon_reports_although_its_state_store_is_away():
    async with Cluster().running() as f:
        a = await f.start("a")
        await f.wait_until(0.5)
        a.state_down, a.send_time = True, 1.0
        await a.stop()
        assert f.told == [("a", "onFailure", "failure")]


@virtual
async def test_a_failure_just_before_a_stop_is_reported_once():
    async with Cluster().running() as f:
        a, _ = await f.start_two()
        a.row_time = 0.1
        await f.wait_until(1.01)
        await a.stop()
        await f.wait_until(40)
        assert f.told == [("a", "onFailure", "failure")]


@pytest.mark.parametrize("is_down", [False, True])
@virtual
async def test_a_failure_during_a_stop_is_reported_once_although_the_last_note_expires(is_down):
    async with Cluster().running() as f:
        a = await f.start("a")
        f.down = {"onFailure"} if is_down else set()
        await f.wait_until(0.5)
        await a.stop()
        f.down = set()
        f.lease.entries.clear()
        await f.start("b")
        await f.wait_until(40)
        assert f.told == [("b" if is_down else "a", "onFailure", "failure")]


@pytest.mark.rotate("retries")
@pytest.mark.slow
@pytest.mark.parametrize("retries", [0, 1])
@pytest.mark.parametrize("is_down", [False, True])
@pytest.mark.parametrize(("after", "lasts"), [(0, 30), (0, 900), (3, 30), (3, 900)])
@virtual
async def test_a_failure_whose_note_has_expired_is_reported_once_despite_a_state_outage(after, lasts, is_down, retries):
    retry = {"maximumRetries": retries, "initialDelay": 20, "maximumDelay": 20, "backoffMultiplier": 1}
    async with Cluster(JOB | {"onFailure": REPORT | {"retry": retry}, "onPermanentFailure": REPORT}).running() as f:
        a = await f.start("a")
        f.down = {"onFailure", "onPermanentFailure"} if is_down else set()
        await f.wait_until(0.5)
        await a.stop()
        f.down = set()
        f.lease.entries.clear()
        b = await f.start("b", wait=after)
        b.state_down = True
        await anyio.sleep(lasts)
        b.state_down = False
        await anyio.sleep(200)
        told = sorted((each.event, each.record.key.attempt) for each in f.messages)
        assert told == [*(("onFailure", attempt) for attempt in range(retries + 1)), ("onPermanentFailure", retries)]
        assert len(f.list_stored()) == retries + 1


# -- alerts


@pytest.mark.parametrize(("setup", "state_down"), [(BOTH, True), (("claims", None), False)])
@virtual
async def test_an_alert_that_no_store_has_passes_to_the_next_leader(setup, state_down):
    async with Cluster(JOB | {"onFailure": {}, "alert": REPORT}, setup=setup).running() as f:
        a, _ = await f.start_two()
        await f.wait_until(0.5)
        a.state_down, f.down = state_down, {"onFailure"}
        await f.wait_until(4)
        a.kill()
        f.down = set()
        await f.wait_until(40)
        assert f.told == [("b", "failing", "failure")]
        assert f.messages[0].alert.streak == 1


@pytest.mark.parametrize("how", ["kill", "stop"])
@virtual
async def test_an_alert_that_was_stored_late_is_not_repeated(how):
    async with Cluster(JOB | {"onFailure": {}, "alert": REPORT, "schedule": "0,20 0 * * * * *"}).running() as f:
        a, _ = await f.start_two()
        await f.wait_until(0.5)
        a.state_down = True
        await f.wait_until(3)
        a.state_down = False
        await f.wait_until(12)
        await lose(a, how)
        await f.wait_until(50)
        assert f.told == [("a", "failing", "failure")]
        (incident,) = (doc for name, doc in f.get_contents().documents.items() if name.startswith("alerts/"))
        assert json.loads(incident.data)["data"]["streak"] == 2


@virtual
async def test_an_inherited_alert_is_followed_by_the_recovery_that_it_missed():
    async with Cluster(JOB | {"onFailure": {}, "alert": REPORT, "schedule": "0,5 0 * * * * *"}).running() as f:
        a, _ = await f.start_two()
        await f.wait_until(0.5)
        a.state_down, f.down, f.failing = True, {"onFailure"}, set()
        await f.wait_until(2)
        a.kill()
        f.down = set()
        await f.wait_until(50)
        assert f.told == [("b", "failing", "failure"), ("b", "recovered", "success")]


@virtual
async def test_an_alert_that_a_stopping_daemon_delivered_is_not_passed_on():
    async with Cluster(JOB | {"onFailure": {}, "alert": REPORT}, setup=("claims", None)).running() as f:
        a, _ = await f.start_two()
        a.send_time = 0.8
        await f.wait_until(0.5)
        await a.stop()
        await f.wait_until(40)
        assert f.told == [("a", "failing", "failure")]


# -- rows


@pytest.mark.parametrize("fault", ["state_down", "hangs"])
@pytest.mark.parametrize("how", ["kill", "stop"])
@pytest.mark.parametrize("fails", [False, True])
@virtual
async def test_an_unstored_result_passes_to_the_next_leader(fault, how, fails):
    async with Cluster(fails=fails).running() as f:
        a, _ = await f.start_two()
        await f.wait_until(0.5)
        setattr(a, fault, True)
        await f.wait_until(1.5)
        await lose(a, how)
        # The restarted node finds the run in its old run list, but has no row for it.
        f.delete_copies()
        await f.start("a")
        await f.wait_until(70)
        assert f.list_stored() == [("failure" if fails else "success", "a")]
        assert [outcome for _, _, outcome in f.told] == ["failure"] * fails


@virtual
async def test_a_result_that_the_next_leader_and_the_reserve_both_store_counts_once():
    async with Cluster(fails=True).running() as f:
        a, _ = await f.start_two()
        await f.wait_until(0.5)
        a.state_down = True
        await f.wait_until(1.5)
        await a.stop()
        a = await f.start("a")
        await f.wait_until(70)
        assert f.list_stored() == [("failure", "a")] * 2
        assert (await type_in(a, "runs job")).text.startswith("1 run, ")
        assert [outcome for _, _, outcome in f.told] == ["failure"]


@virtual
async def test_an_unstored_result_blocks_no_run():
    job = JOB | {"schedule": "*/2 * * * * * *", "concurrencyPolicy": "Forbid"}
    async with Cluster(job, fails=False).running() as f:
        a, _ = await f.start_two()
        await f.wait_until(0.5)
        a.hangs = True
        await f.wait_until(9.5)
        await a.stop()
        await f.wait_until(41.5)
        assert [start.at - DUE for start in f.starts if start.at >= DUE] == list(range(0, 41, 2))
        assert {row["runId"] for row in f.read_stream("runs/job")} >= {start.run_id for start in f.starts}


@virtual
async def test_a_row_that_the_store_refused_is_written_again():
    async with Cluster(setup=(None, "local"), fails=False).running() as f:
        node = await f.start()
        node.refuses = True
        await until(lambda: node.snapshot().state.write_error, within=60, every=1)
        await anyio.sleep(120)
        assert f.list_stored() == []
        node.refuses = False
        await anyio.sleep(30)
        assert not node.snapshot().state.dropped
        assert f.list_stored() == [("success", "a")]


@pytest.mark.slow
@virtual
async def test_a_burst_of_successes_needs_no_outbox_entry_and_no_more_appends():
    sizes = []
    for state in (None, "shared"):
        jobs = (JOB | {"name": f"job{n}", "onFailure": {}} for n in range(200))
        async with Cluster(*jobs, setup=("claims", state), fails=False, lasts=0.01).running() as f:
            (await f.start()).row_time = 0.03
            await f.wait_until(10)
            assert len(f.starts) == 200
            assert b"duty/" not in f.log
            records = list(f.lease.records.values())
            if state == "shared":
                last = decode_record(records.pop())
                assert (last.starts, list(last.changes.metadata)) == ((), ["stamp"])
            sizes.append(sum(decode_record(record).head.at >= DUE for record in records))
    assert 0 < sizes[1] <= sizes[0]


@pytest.mark.parametrize("dies_at", [2.1, 45])
@virtual
async def test_a_logged_skip_gets_its_row_from_the_next_leader(dies_at):
    job = JOB | {"schedule": "0,2 0 * * * * *", "concurrencyPolicy": "Forbid"}
    async with Cluster(job, JOB | {"name": "tick", "schedule": "*/5 * * * * * *"}, fails=False, lasts=3).running() as f:
        a, _ = await f.start_two()
        await f.wait_until(1)
        a.hangs = True
        await f.wait_until(dies_at)
        a.kill()
        await f.wait_until(dies_at + 30)
        skips = [row for row in f.read_stream("runs/job") if row["outcome"] == "skipped"]
        assert [(row["scheduledAt"] - DUE, row["skipReason"]) for row in skips] == [(2, "concurrency-forbid")]


@virtual
async def test_a_stored_skip_is_not_stored_again():
    job = JOB | {"schedule": "0,2 0 * * * * *", "concurrencyPolicy": "Forbid"}
    async with Cluster(job, fails=False, lasts=3).running() as f:
        a, _ = await f.start_two()
        await f.wait_until(4)
        a.kill()
        await f.wait_until(30)
        assert f.list_stored() == [("skipped", "a"), ("success", "a")]
