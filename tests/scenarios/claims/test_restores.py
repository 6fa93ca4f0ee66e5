"""Tests that a restored database repeats no work, and that one which has lost nothing still catches up."""

from collections import Counter
from copy import deepcopy

import anyio
import pytest

from cronstable.api import (
    DismissOccurrences,
    Done,
    HealthChange,
    Pause,
    Refused,
    RerunOccurrence,
    Resume,
    Standing,
    StartRun,
    template_variables,
)
from cronstable.leadership import LeaseTiming
from cronstable.testing.clock import until
from cronstable.testing.memory import MemoryLease
from cronstable_daemon.engine.state.client import StateClient
from cronstable_daemon.features.control.actions.records import ROLLBACKS
from tests.daemons import DUE, REPORT, virtual
from tests.scenarios.flows import ALERT, CLUSTER, Site, child, job
from tests.terminal import type_in

NIGHT = 180
NIGHTLY = "*/3 * * * *"
STEP = {"onMissed": "run-all", "concurrencyPolicy": "Queue", "alert": ALERT}
RETRY = {"retry": {"maximumRetries": 3, "initialDelay": 30}}
BILLING = (
    job("invoice", NIGHTLY, onUnfinishedClaim="rerun", onFailure=RETRY, **STEP),
    child("charge", "invoice", **STEP),
)
WAYS = [
    pytest.param(how, first, marks=() if first == in_ci else pytest.mark.release)
    for how, in_ci in {"running": "a", "reloaded": "b", "restarted": None, "killed": "b"}.items()
    for first in "ab"
]
"""What happens to the daemons while the database is away, and which node reaches it first. Node a has led."""


def remembers(how):
    """Return True if the daemons still have the forgotten runs in memory."""
    return how in ("running", "reloaded")


class Company(Site):
    """Two nodes, whose lease and state are in one database."""

    def __init__(self, *jobs, events=("store_rollback",), **keys):
        notify, cluster = {"events": list(events), **REPORT}, {"catchUp": {"window": 60}}
        super().__init__(*(jobs or BILLING), notify=notify, cluster=cluster, **CLUSTER, **keys)
        self.timing = LeaseTiming.for_ttl(15)

    @property
    def up(self):
        return [node for node in self.nodes if node.is_running]

    async def dump(self, at):
        await self.wait_until(at)
        return deepcopy((self.lease, self.get_contents()))

    async def lose_database(self, at, how):
        await self.wait_until(at)
        for node in self.up:
            node.cut_off = True
        for node in self.up:
            if how == "killed":
                node.kill()
            elif how == "restarted":
                await node.stop()

    async def restore(self, dump, at, how, first, *, is_slow=False):
        """With ``is_slow``, each election reaches the database later than its state store does."""
        await self.wait_until(at)
        for live, saved in zip((self.lease, self.get_contents()), dump, strict=True):
            for name in getattr(saved, "__slots__", None) or vars(saved):
                setattr(live, name, getattr(saved, name))
        self.sections["cluster"]["connectTimeout"] = 9  # Like a new address, this restarts the election.
        for name in sorted("ab", key=lambda name: name != first):
            node = next((node for node in self.up if node.name == name), None) or await self.start(name, wait=0)
            node.election_down = is_slow
            if how == "reloaded":
                await node.reload()
            await anyio.sleep(5 if is_slow or how == "reloaded" else 0.1)
            node.cut_off = node.election_down = False
            await until(lambda: any(node.leads for node in self.up), within=60, what="a leader")

    async def resume_and_repair(self, name):
        leader = next(node for node in self.up if node.leads)
        await leader.do(Resume(name))
        await anyio.sleep(5)
        await type_in(leader, "rerun --to-repair --yes")

    def count(self, name):
        """Return the number of starts of each night."""
        return Counter((start.at - DUE) // NIGHT for start in self.starts if start.job == name)

    async def expect_doubtful(self, nights):
        """Stop all nodes. By the store alone, these nights of each step may have run, and the others are done."""
        for node in self.up:
            await node.stop()
        node = await self.start("auditor", wait=2)
        for history in await node.snapshot().histories.read(["invoice", "charge"], DUE - 1, 1000):
            found = history.judge_each(DUE, int(self.clock.now().wall), 100)
            found = [(each.first, each.standing, each.may_have_run) for each in found if each.cause != "success"]
            assert found == [(DUE + night * NIGHT, Standing.NOT_DONE, True) for night in nights], history.job.name
        await node.stop()

    @property
    def notices(self):
        return [message for message in self.messages if isinstance(message, HealthChange)]


@pytest.mark.parametrize(("how", "first"), WAYS)
@virtual
async def test_forgotten_nights_wait_and_the_next_one_runs(how, first):
    async with Company().running() as site:
        await site.start_all()
        dump = await site.dump(30)
        await site.lose_database(2 * NIGHT + 30, how)
        await site.restore(dump, 2 * NIGHT + 100, how, first)
        await site.wait_until(3 * NIGHT - 20)
        # The other node has seen the rollback too, and must not act on it again.
        await next(node for node in site.up if node.leads).stop()
        await site.wait_until(3 * NIGHT + 30)
        assert site.count("invoice") == site.count("charge") == dict.fromkeys(range(4), 1)
        await site.expect_doubtful([] if remembers(how) else [1, 2])
        assert [message.event for message in site.messages] == ["store_rollback"]


@pytest.mark.parametrize(("how", "first"), WAYS)
@pytest.mark.parametrize("listed", ["run", "retry", "backlog"])
@virtual
async def test_work_that_the_dump_lists_does_not_start_again(listed, how, first):
    async with Company(bad=[("invoice", 0)] if listed == "retry" else []).running() as site:
        await site.start_all()
        last = 2 if listed == "backlog" else 0
        if listed == "backlog":
            await site.lose_database(-5, "running")
            await site.restore(await site.dump(-5), last * NIGHT + 1, "running", "a")
        await until(lambda: site.starts, within=60, what="the first run")
        dump = await site.dump(site.starts[0].when - DUE + (15 if listed == "retry" else 5))
        await site.lose_database(last * NIGHT + 80, how)
        before = len(site.starts)
        assert site.count("charge") == dict.fromkeys(range(last + 1), 1)
        site.bad.clear()
        await site.restore(dump, last * NIGHT + 100, how, first)
        await site.wait_until((last + 1) * NIGHT + 30)
        following = DUE + (last + 1) * NIGHT
        assert [(each.job, each.at) for each in site.starts[before:]] == [("invoice", following), ("charge", following)]
        await site.expect_doubtful([] if remembers(how) else [*range(last + 1)])
        assert len(site.notices) == 1


LOCAL = {"clusterPolicy": "EveryNode", "onNodes": ["a"], **STEP}
UNCLAIMED = {
    "retry": [job("invoice", NIGHTLY, onFailure=RETRY, **LOCAL)],
    "manual": [job("invoice", "@yearly", onFailure=RETRY, alert=ALERT)],
    "repeat": [job("invoice", NIGHTLY, onUnfinishedClaim="rerun", **LOCAL)],
    "wait": [job("export", NIGHTLY, **LOCAL), child("invoice", "export", **LOCAL)],
    "backlog": [job("invoice", NIGHTLY, **LOCAL)],
}


@pytest.mark.parametrize("way", ["first", "late", "slow-election", "nothing-lost"])
@pytest.mark.parametrize("listed", UNCLAIMED)
@virtual
async def test_listed_work_without_a_claim_starts_once(listed, way):
    """Node a has the work. If it comes ``late``, it sees only the term that b has begun in the restored database."""
    fails, begin = listed in ("retry", "manual"), NIGHT + 30 if listed == "backlog" else 0
    async with Company(*UNCLAIMED[listed], bad=[("invoice", 0)] if fails else []).running() as site:
        a, _ = await site.start_all()
        if listed == "backlog":
            await site.wait_until(-5)
            await a.stop()
        await site.wait_until(begin)
        if listed == "backlog":
            await site.start("a")
        elif listed == "manual":
            await a.do(StartRun("invoice"))
        dump = await site.dump(begin + (15 if fails else 5))
        await site.lose_database(0 if way == "nothing-lost" else begin + 60, "killed")
        before, site.messages[:] = len(site.starts), []
        await site.restore(dump, begin + 70, "killed", "b" if way == "late" else "a", is_slow=way == "slow-election")
        await site.wait_until(begin + 140)
        if way != "nothing-lost":
            assert site.starts[before:] == []
            assert await site.judge("invoice") == ("missed" if listed in ("manual", "wait") else "failing")
            assert not any("missed 2 runs" in each for each in site.subjects)
        elif listed != "wait":  # whose parent was interrupted
            assert [each.job for each in site.starts[before:]] == ["invoice"]


@pytest.mark.parametrize("lost_at", [5, -10], ids=["after-the-start", "before-the-start"])
@pytest.mark.parametrize("has_copy", [False, True], ids=["no-copy", "copy"])
@virtual
async def test_a_restarted_node_doubts_its_own_runs_around_the_loss_unless_its_copy_has_them(lost_at, has_copy):
    async with Company(job("invoice", NIGHTLY, clusterPolicy="EveryNode", **STEP)).running() as site:
        await site.start_all()
        dump = await site.dump(30)
        await site.lose_database(NIGHT + lost_at, "running")
        await site.lose_database(NIGHT + 30, "killed")
        if not has_copy:
            site.delete_copies()
        await site.restore(dump, NIGHT + 60, "killed", "b")
        await site.wait_until(2 * NIGHT + 30)
        assert site.count("invoice") == dict.fromkeys(range(3), 2)
        assert [message.event for message in site.messages] == ["store_rollback"]
        assert await site.judge("invoice") == ("ok" if has_copy else "undone")


@virtual
async def test_a_retry_that_is_not_due_yet_may_have_been_started_by_hand():
    retry = {"retry": {"maximumRetries": 1, "initialDelay": 120}}
    async with Company(job("invoice", NIGHTLY, onFailure=retry, **STEP), bad=[("invoice", 0)]).running() as site:
        node, _ = await site.start_all()
        dump = await site.dump(15)
        await node.do(RerunOccurrence("invoice", DUE))
        await site.lose_database(40, "killed")
        await site.restore(dump, 50, "killed", "b")
        await site.wait_until(NIGHT + 5)
        assert site.count("invoice") == {0: 2, 1: 1}


@pytest.mark.parametrize("is_retried", [True, False], ids=["retry", "wait"])
@virtual
async def test_work_that_a_pause_in_the_dump_delays_may_have_run(is_retried):
    paused, jobs = "invoice" if is_retried else "charge", (each | {"onPaused": "repair"} for each in BILLING)
    async with Company(*jobs, bad=[("invoice", 0)] if is_retried else []).running() as site:
        node, _ = await site.start_all()
        await site.wait_until(5)
        await node.do(Pause(paused, DUE + 100 * NIGHT))
        dump = await site.dump(50)
        await site.resume_and_repair(paused)
        await site.lose_database(100, "killed")
        assert site.count("charge") == {0: 1}
        before = len(site.starts)
        await site.restore(dump, 105, "killed", "b")
        await anyio.sleep(10)
        await site.resume_and_repair(paused)
        await site.wait_until(NIGHT - 5)
        assert site.starts[before:] == []


@virtual
async def test_a_failure_in_the_dump_may_have_been_repaired():
    async with Company(job("invoice", NIGHTLY, **STEP), BILLING[1], bad=[("invoice", 0)]).running() as site:
        node, _ = await site.start_all()
        dump = await site.dump(30)
        await node.do(RerunOccurrence("invoice", DUE))
        await site.lose_database(60, "killed")
        await site.restore(dump, 70, "killed", "b")
        await anyio.sleep(10)
        await site.expect_doubtful([0])
        node = await site.start("b", wait=10)
        assert isinstance(await node.do(RerunOccurrence("invoice", DUE)), Refused)
        assert isinstance(await node.do(DismissOccurrences("invoice", DUE, DUE, "checked", succeeded=True)), Done)
        await anyio.sleep(20)
        assert (site.count("invoice"), site.count("charge")) == ({0: 2}, {0: 1})


@pytest.mark.rotate("how", "first")
@pytest.mark.parametrize(("how", "first"), WAYS)
@pytest.mark.parametrize(("on_paused", "paused"), [("repair", "invoice"), ("repair", "charge"), ("skip", "charge")])
@virtual
async def test_a_pause_in_the_dump_may_have_ended(on_paused, paused, how, first):
    """The pause skips night 0. After the dump it ends, the list is repaired, and night 1 runs."""
    async with Company(*(each | {"onPaused": on_paused} for each in BILLING)).running() as site:
        node, _ = await site.start_all()
        await node.do(Pause(paused, DUE + 100 * NIGHT))
        dump = await site.dump(30)
        await site.resume_and_repair(paused)
        await site.lose_database(NIGHT + 30, how)
        assert site.count("charge") == dict.fromkeys([0, 1] if on_paused == "repair" else [1], 1)
        before = len(site.starts)
        await site.restore(dump, NIGHT + 40, how, first)
        await anyio.sleep(20)
        await site.resume_and_repair(paused)
        for at in DUE, DUE + NIGHT:
            await site.up[0].do(DismissOccurrences("invoice", at, at, "checked", succeeded=True))
        await site.wait_until(2 * NIGHT - 5)
        assert site.starts[before:] == []
        (history,) = await site.up[0].snapshot().histories.read(["charge"], 0)
        (night,) = history.judge(DUE + NIGHT, DUE + NIGHT)
        assert night.cause == ("success" if remembers(how) else "fate-unknown")


@pytest.mark.rotate("how", "first")
@pytest.mark.parametrize(("how", "first"), WAYS)
@virtual
async def test_a_database_that_has_lost_nothing_catches_up(how, first):
    async with Company().running() as site:
        await site.start_all()
        await site.lose_database(30, how)
        await site.restore(await site.dump(30), 2 * NIGHT + 10, how, first)
        await site.wait_until(2 * NIGHT + 100)
        assert site.count("charge") == dict.fromkeys(range(3), 1)
        assert site.messages == []
        assert not any(node.logged("went back") for node in site.nodes)


@pytest.mark.parametrize("has_log", [True, False], ids=["dump", "state-backup"])
@pytest.mark.parametrize("is_old", [True, False], ids=["restore", "move"])
@virtual
async def test_stopped_nodes_tell_a_move_from_a_restore(is_old, has_log):
    async with Company(*BILLING, job("local", NIGHTLY, clusterPolicy="EveryNode", **STEP)).running() as site:
        await site.start_all()
        dump = await site.dump(30)
        await site.wait_until(NIGHT + 30)
        for node in site.up:
            await node.stop()
        lease, state = dump if is_old else await site.dump(0)
        empty = MemoryLease(last_fence=DUE)  # A real store's first fence is the Unix time.
        await site.restore((lease if has_log else empty, state), 2 * NIGHT + 70, "restarted", "a")
        await site.wait_until(2 * NIGHT + 150)
        doubtful = [] if not is_old else [1, 2] if has_log else [1]
        assert site.count("charge") == dict.fromkeys(range(2 if 2 in doubtful else 3), 1)
        assert site.count("local") == dict.fromkeys(range(2 if 2 in doubtful else 3), 2)
        await site.expect_doubtful(doubtful)
        assert bool(site.messages) == is_old


@pytest.mark.parametrize("event", ["stopped-early", "led-earlier", "restarted-twice"])
@virtual
async def test_a_node_that_has_seen_only_a_part_doubts_the_rest(event):
    async with Company().running() as site:
        a, b = await site.start_all()
        dump = await site.dump(30)
        await site.wait_until(60)
        if event == "led-earlier":
            a.cut_off = True
            await until(lambda: b.leads, within=60, what="the takeover")
            a.cut_off = False
        else:
            await a.stop()
        await site.lose_database(NIGHT + 30, "running")
        if event == "restarted-twice":
            site.lease.record = dump[0].record
            await (await site.start("a", wait=5)).stop()
        await site.restore(dump, NIGHT + 100, "running", "a")
        await site.wait_until(2 * NIGHT + 30)
        assert site.count("charge") == dict.fromkeys(range(3), 1)


@pytest.mark.rotate("how", "first")
@pytest.mark.parametrize(("how", "first"), WAYS)
@virtual
async def test_the_message_names_the_jobs_that_were_edited_after_the_dump(how, first):
    kept, moved, renamed = (job(name, NIGHTLY, **STEP) | {"command": name} for name in ("kept", "moved", "old"))
    async with Company(kept, moved, renamed, job("enabled", NIGHTLY, enabled=False)).running() as site:
        await site.start_all()
        dump = await site.dump(30)
        site.jobs = [kept, moved | {"schedule": "@hourly"}, renamed | {"name": "renamed"}]
        site.jobs += job("added", NIGHTLY), job("enabled", NIGHTLY)
        for node in site.up:
            await node.reload()
        await site.lose_database(NIGHT + 30, how)
        await site.restore(dump, NIGHT + 40, how, first)
        await anyio.sleep(20)
        (notice,) = site.notices
        assert "by their own records: added, enabled, moved, renamed." in template_variables(notice)["message"]


@virtual
async def test_without_the_event_the_alerts_of_the_jobs_name_the_restore():
    async with Company(events=()).running() as site:
        await site.start_all()
        dump = await site.dump(30)
        await site.lose_database(NIGHT + 30, "killed")
        await site.restore(dump, NIGHT + 40, "killed", "b")
        await anyio.sleep(20)
        assert {message.job.name for message in site.messages} == {"invoice", "charge"}
        assert all("as after a restore" in str(template_variables(message)) for message in site.messages)
        # The child's repair is that of its parent, so the reader must check the parent.
        of_child = next(template_variables(each)["message"] for each in site.messages if each.job.name == "charge")
        assert "if invoice has succeeded: cronstable dismiss invoice " in of_child


@pytest.mark.parametrize("how", ["running", "killed"])
@virtual
async def test_the_list_of_actions_names_the_forgotten_period(how):
    async with Company().running() as site:
        await site.start_all()
        dump = await site.dump(30)
        await site.wait_until(60)
        await site.up[0].do(Resume("invoice"))
        await site.lose_database(100, how)
        await site.restore(dump, 120, how, "a")
        await site.wait_until(300)
        for _ in range(3):
            await site.up[0].do(Resume("invoice"))
        await anyio.sleep(5)
        for node in site.up:
            for options in ("", "charge", "--from 2027-01-15T08:00:50Z --to 2027-01-15T08:01:10Z"):
                said = await type_in(node, f"actions {options}")
                assert said.code == 3, options
                assert "the store may have forgotten the actions from 2027-01-15T08:00:" in said.text
            for options in ("-n 2", "--since 1m", "--from 2027-01-15T07:00:00Z --to 2027-01-15T07:59:00Z"):
                assert (await type_in(node, f"actions {options}")).code == 0, options


@virtual
async def test_the_list_of_actions_is_incomplete_if_the_forgotten_periods_cannot_be_read(monkeypatch):
    read = StateClient.read

    async def read_others(self, stream, **keys):
        return None if stream == ROLLBACKS else await read(self, stream, **keys)

    async with Company().running() as site:
        await site.start_all()
        await site.wait_until(30)
        assert (await type_in(site.up[0], "actions")).code == 0
        monkeypatch.setattr(StateClient, "read", read_others)
        said = await type_in(site.up[0], "actions")
        assert said.code == 3
        assert "the state store of a does not answer" in said.text
