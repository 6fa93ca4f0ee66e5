"""Each row of ``SCOPES`` against a retry, a catch-up, an interrupted run and an alert, under two names."""

import math
from itertools import product

import anyio
import pytest

from cronstable.api import Outcome
from cronstable.builtin.memory_state import MemoryStateStore
from cronstable_daemon.engine.retry.record_log import RetryLog
from tests.daemons import DUE, REPORT, Fleet, virtual

ROWS = pytest.mark.parametrize(
    ("election", "state", "policy"), list(product([None, "lease"], ["local", "shared"], ["Leader", "EveryNode"]))
)
NAMES = pytest.mark.parametrize("name", ["a", "b"], ids=["same-name", "new-name"])
ENDS = pytest.mark.parametrize("is_killed", [False, True], ids=["stopped", "killed"])
RETRIED = {
    "onFailure": {"retry": {"maximumRetries": 1, "initialDelay": 60, "maximumDelay": 60, "backoffMultiplier": 1}},
    "onPermanentFailure": REPORT,
}


class Volume(Fleet):
    """Daemons of any name mount the same volume."""

    def __init__(self, election=None, state="local", policy="Leader", *, schedule="0 * * * *", **keys):
        job = {"name": "job", "command": "true", "schedule": schedule, "clusterPolicy": policy, **keys}
        super().__init__(job, election=election, state=state, at=DUE - 20)

    def get_contents(self, node="a"):
        return super().get_contents("a")

    async def end(self, node, second, is_killed=False):
        await self.wait_until(second)
        if is_killed:
            node.kill()
        else:
            await node.stop()

    def list_starts(self):
        return sorted((start.at - DUE, start.attempt, start.node) for start in self.starts)


@ROWS
@NAMES
@ENDS
@virtual
async def test_a_waiting_retry_is_made_reported_or_warned_of(election, state, policy, name, is_killed):
    async with Volume(election, state, policy, **RETRIED).running() as fleet:
        fleet.failing = {"job"}
        await fleet.end(await fleet.start("a"), 5, is_killed)
        node = await fleet.start(name)
        await fleet.wait_until(200)
    is_lone = (election, state) == (None, "local")
    is_made = name == "a" or (election, state, policy) == ("lease", "shared", "Leader") or (is_lone and not is_killed)
    assert fleet.list_starts() == [(0, 0, "a"), *[(0, 1, name)] * is_made]
    assert len(fleet.messages) == (is_made or is_lone)
    assert len(node.logged("only a daemon with the node name a")) == (not fleet.messages)
    if is_made and is_lone:
        assert fleet.starts[1].when == pytest.approx(DUE + 60, abs=1)


@pytest.mark.parametrize("names", ["ab", "ba", "bc"])
@virtual
async def test_two_daemons_that_start_together_make_a_left_retry_once(names):
    async with Volume(**RETRIED).running() as fleet:
        fleet.failing = {"job"}
        await fleet.end(await fleet.start("a"), 5)
        for name in names:
            await fleet.start(name, wait=0)
        await fleet.wait_until(200)
    assert ([start.attempt for start in fleet.starts], len(fleet.messages)) == ([0, 1], 1)


@pytest.mark.parametrize("second", [20, 100], ids=["waiting", "made"])
@virtual
async def test_a_name_that_returns_does_not_repeat_the_retry(second):
    async with Volume(**RETRIED).running() as fleet:
        fleet.failing = {"job"}
        await fleet.end(await fleet.start("a"), 5)
        await fleet.end(await fleet.start("b"), second)
        await fleet.start("a")
        await fleet.wait_until(200)
    assert ([start.attempt for start in fleet.starts], len(fleet.messages)) == ([0, 1], 1)


@pytest.mark.parametrize("lasts", [0, 20], ids=["failed-before", "fails-while-stopping"])
@virtual
async def test_a_daemon_that_starts_before_the_old_one_stops_makes_its_retry(lasts):
    async with Volume(**RETRIED).running() as fleet:
        fleet.failing, fleet.lasts = {"job"}, lasts
        old = await fleet.start("a")
        await fleet.wait_until(5)
        await fleet.start("b")
        await fleet.end(old, 10)
        await fleet.wait_until(200)
    assert (fleet.list_starts(), len(fleet.messages)) == ([(0, 0, "a"), (0, 1, "b")], 1)


@pytest.mark.parametrize("is_frozen", [False, True])
@virtual
async def test_the_retry_of_a_live_daemon_starts_once(is_frozen):
    async with Volume(**RETRIED).running() as fleet:
        fleet.failing = {"job"}
        old = await fleet.start("a")
        await fleet.wait_until(5)
        fleet.failing = set()
        await fleet.start("b")
        if is_frozen:
            old.pause()
        await fleet.wait_until(150)
        old.heal()
        await fleet.wait_until(200)
    assert (fleet.list_starts(), len(fleet.messages)) == ([(0, 0, "a"), (0, 1, "a")], is_frozen)


@pytest.mark.rotate("is_killed")
@ROWS
@NAMES
@ENDS
@virtual
async def test_a_missed_run_is_caught_up_once(election, state, policy, name, is_killed):
    async with Volume(election, state, policy, schedule="*/2 * * * *", onMissed="run-all").running() as fleet:
        await fleet.end(await fleet.start("a"), 5, is_killed)
        await fleet.wait_until(140)
        await fleet.end(await fleet.start(name), 170, is_killed)
        await fleet.start(name)
        await fleet.wait_until(230)
    cannot_know = (election, state, policy) == ("lease", "local", "Leader")
    is_new_member = (election, state, policy, name) == ("lease", "shared", "EveryNode", "b")
    assert fleet.list_starts() == [(0, 0, "a"), *[(120, 0, name)] * (not (cannot_know or is_new_member))]


@pytest.mark.rotate("is_killed")
@ENDS
@pytest.mark.parametrize(("election", "policy"), [(None, "EveryNode"), ("lease", "EveryNode"), (None, "Leader")])
@virtual
async def test_the_run_of_another_daemon_counts_unless_the_job_is_for_every_node(election, policy, is_killed):
    async with Volume(election, "shared", policy, onMissed="run-once").running() as fleet:
        await fleet.start("a")
        await fleet.end(await fleet.start("b"), -10, is_killed)
        await fleet.wait_until(30)
        await fleet.start("b")
        await fleet.wait_until(90)
    assert fleet.list_starts() == [(0, 0, "a"), *[(0, 0, "b")] * (policy == "EveryNode")]


@virtual
async def test_runs_under_a_former_name_do_not_count_as_missed_after_a_crash():
    async with Volume(None, "shared", "EveryNode").running() as fleet:
        await fleet.end(await fleet.start("a"), 20)
        await fleet.end(await fleet.start("b"), 40, is_killed=True)
        node = await fleet.start("b", wait=30)
        assert [row.outcome for row in await node.read_rows()] == [Outcome.SUCCESS]


@ROWS
@NAMES
@virtual
async def test_an_interrupted_run_is_reported_once(election, state, policy, name):
    async with Volume(election, state, policy, onFailure=REPORT, onUnfinishedClaim="rerun").running() as fleet:
        fleet.lasts = math.inf
        await fleet.end(await fleet.start("a"), 5, is_killed=True)
        fleet.lasts = 0
        await fleet.start(name)
        await fleet.wait_until(90)
    is_of_another_node = (state, policy, name) == ("shared", "EveryNode", "b")
    assert [message.record.interrupted for message in fleet.messages] == [True]
    assert fleet.list_starts() == [(0, 0, "a"), *[(0, 1, name)] * (not is_of_another_node)]


@ROWS
@NAMES
@virtual
async def test_an_incident_belongs_to_its_job_or_else_to_a_node_name(election, state, policy, name):
    async with Volume(election, state, policy, schedule="* * * * *", alert=REPORT).running() as fleet:
        fleet.failing = {"job"}
        await fleet.end(await fleet.start("a"), 5)
        fleet.failing = set()
        await fleet.start(name)
        await fleet.wait_until(70)
    is_continued = name == "a" or policy == "Leader"
    assert [message.alert.kind for message in fleet.messages] == ["failing", *["recovered"] * is_continued]


@virtual
async def test_a_left_retry_is_made_although_the_answers_to_its_takeover_are_lost(monkeypatch):
    append, faults = RetryLog.append, ["refused", "unanswered"]

    async def append_badly(log, name, record):
        fault = faults.pop() if getattr(record, "claimed_from", None) and faults else None
        return fault != "refused" and await append(log, name, record) and fault is None

    monkeypatch.setattr(RetryLog, "append", append_badly)
    async with Volume(**RETRIED).running() as fleet:
        fleet.failing = {"job"}
        await fleet.end(await fleet.start("a"), 5)
        await fleet.start("b")
        await fleet.wait_until(200)
    assert fleet.list_starts() == [(0, 0, "a"), (0, 1, "b")]


@virtual
async def test_a_newer_run_ends_the_retry_of_a_killed_name_before_its_record_is_trimmed():
    async with Volume(schedule="*/10 * * * * * *", **RETRIED).running() as fleet:
        fleet.failing = {"job"}
        await fleet.end(await fleet.start("a"), 5, is_killed=True)
        await fleet.start("b")
        await fleet.wait_until(125)
    assert sorted(each.record.key.scheduled_at for each in fleet.messages) == [start.at for start in fleet.starts[:-1]]


@virtual
async def test_the_retry_of_a_removed_job_gets_its_row_under_a_new_name():
    async with Volume(**RETRIED).running() as fleet:
        fleet.failing = {"job"}
        await fleet.end(await fleet.start("a"), 5)
        fleet.jobs[0]["name"] = "other"
        await fleet.start("b", wait=120)
    assert [row["outcome"] for row in fleet.read_stream("runs/job")] == ["failure", "cancelled"]


@virtual
async def test_a_node_that_begins_to_lead_during_a_slow_listing_lists_the_retries_again(monkeypatch):
    async def list_slowly(store, prefix, streams=MemoryStateStore.streams):
        names = await streams(store, prefix)
        await anyio.sleep(3 * (prefix == "retries/"))
        return names

    monkeypatch.setattr(MemoryStateStore, "streams", list_slowly)
    retry = {"maximumRetries": 1, "initialDelay": 5, "maximumDelay": 5, "backoffMultiplier": 1}
    job = {"name": "job", "command": "true", "schedule": "0 * * * *", "onFailure": {"retry": retry}}
    async with Fleet(job, election="lease", state="shared").running() as fleet:
        fleet.failing.add("job")
        leader = await fleet.start("a")
        await fleet.wait_until(-3.5)
        await fleet.start("b")
        await fleet.wait_until(0.1)
        await leader.stop()
        await fleet.wait_until(45)
        assert [(start.node, start.attempt) for start in fleet.starts] == [("a", 0), ("b", 1)]
