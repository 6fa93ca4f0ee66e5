"""Results that a decision needs, and reports that wait for their receiver, outlast skips, trims and restarts."""

import anyio
import pytest

from cronstable.api import NotDelivered, StartRun
from tests.daemons import DUE, REPORT, Fleet, Node, virtual

PAYOUT = {"name": "job", "command": "true", "schedule": "* * * * * * *", "onlyIfLastSucceeded": True}


def make_fleet(*jobs, rows, **keys):
    fleet = Fleet(*jobs, **keys)
    fleet.state_keys = {"maxRunsPerJob": rows}
    return fleet


@pytest.mark.parametrize(
    ("election", "state", "rows", "seconds"),
    [
        (None, "local", 2, 30),
        (None, "local", 5, 30),
        (None, "local", 50, 90),
        ("lease", "shared", 5, 30),
        ("claims", "shared", 5, 30),
        pytest.param(None, "local", 1000, 1300, marks=pytest.mark.slow),
        pytest.param(None, "local", 0, 1300, marks=pytest.mark.slow),
    ],
)
@virtual
async def test_skips_do_not_unblock_a_job_on_the_next_daemon(election, state, rows, seconds):
    async with make_fleet(PAYOUT, rows=rows, election=election, state=state).running() as fleet:
        fleet.failing = {"job"}
        node = await fleet.start("a")
        for name in "bc" if election else "aa":
            await anyio.sleep(seconds)
            await node.stop()
            node, seconds = await fleet.start(name, wait=8), 20
        assert len(fleet.starts) == 1
        assert not rows or len(fleet.read_stream("runs/job")) <= rows * 9 // 8 + 8
        assert [row.outcome for row in await node.host.runs("job", 2000) if row.key.run_id] == ["failure"]
        fleet.failing = set()
        await node.do(StartRun("job"))
        await anyio.sleep(3)
        assert len(fleet.starts) > 2


@virtual
async def test_a_follower_that_missed_the_failure_learns_of_it_when_the_store_is_back():
    async with make_fleet(PAYOUT, rows=5, election="claims", state="shared").running() as fleet:
        a, b = await fleet.start("a"), await fleet.start("b", wait=7)
        b.state_down, fleet.failing = True, {"job"}
        await anyio.sleep(40)
        b.state_down, started = False, len(fleet.starts)
        await anyio.sleep(25)
        await a.stop()
        await anyio.sleep(5)
        assert b.leads
        assert len(fleet.starts) == started


@virtual
async def test_failures_do_not_push_out_the_last_success():
    job = {"name": "job", "command": "true", "schedule": "* * * * * * *"}
    async with make_fleet(job, rows=5, state="local").running() as fleet:
        node = await fleet.start(wait=2)
        fleet.failing, last = {"job"}, fleet.starts[-1]
        await anyio.sleep(40)
        await node.stop()
        node = await fleet.start(wait=1)
        assert [row.key for row in node.get_rows() if row.outcome == "success"] == [last.key]


@virtual
async def test_a_short_history_keeps_the_results_that_waiting_children_need():
    def script(process):
        process.lasts = 30 if (process.job, process.at) == ("slow", DUE) else 0

    parents = [{"name": name, "command": "true", "schedule": "0-19 0 * * * * *"} for name in ("job", "slow")]
    child = {"name": "child", "command": "true", "after": ["job", "slow"]}
    async with make_fleet(*parents, child, rows=2, state="local").running() as fleet:
        fleet.script = script
        node = await fleet.start()
        await fleet.wait_until(25)
        await node.stop()
        await fleet.start(wait=20)
        assert sorted(start.at - DUE for start in fleet.starts if start.job == "child") == list(range(20))


class Sender(Node):
    async def send(self, message):
        if self.fleet.receiver == "hangs":
            await anyio.sleep_forever()
        if self.fleet.receiver == "down":
            raise NotDelivered("connection refused", retry=True)
        await super().send(message)


def make_failing_fleet(count, receiver, **keys):
    job = {"command": "true", "schedule": "0 * * * *"}
    fleet = Fleet(*({"name": f"sync-{n}", **job} for n in range(count)), defaults={"onFailure": REPORT}, **keys)
    fleet.node_class, fleet.receiver, fleet.failing = Sender, receiver, {job["name"] for job in fleet.jobs}
    return fleet


@pytest.mark.slow
@pytest.mark.parametrize(
    ("election", "state", "end"),
    [
        (None, "local", "stop"),
        pytest.param("lease", "shared", "stop", marks=pytest.mark.release),
        pytest.param("claims", "local", "stop", marks=pytest.mark.release),
        ("claims", "shared", "stop"),
        ("claims", "shared", "kill"),
    ],
)
@virtual
async def test_a_thousand_undelivered_reports_survive_their_daemon(election, state, end):
    async with make_failing_fleet(1000, "down", election=election, state=state).running() as fleet:
        node = await fleet.start("a")
        if election is not None:
            await fleet.start("b")
        await fleet.wait_until(20)
        await node.stop() if end == "stop" else node.kill()
        fleet.receiver = "up"
        await fleet.start("a")
        await fleet.wait_until(80)
        assert sorted(message.job.name for message in fleet.messages) == sorted(fleet.failing)
        assert {message.record.outcome for message in fleet.messages} == {"failure"}


@virtual
async def test_a_report_whose_notifier_hangs_is_sent_again():
    async with make_failing_fleet(1, "hangs").running() as fleet:
        await fleet.start()
        await fleet.wait_until(30)
        fleet.receiver = "up"
        await fleet.wait_until(90)
        assert [message.event for message in fleet.messages] == ["onFailure"]
