"""Within ``state.catchUpWindow``, a single daemon starts what fell due during an orderly restart or a freeze."""

import math
from collections import Counter
from contextlib import asynccontextmanager

import anyio
import pytest

from cronstable.api import Pause, StartRun, StoreUnavailable
from tests.daemons import DUE, REPORT, virtual
from tests.scenarios.missed.world import Machine, World, job
from tests.terminal import type_in

ALERT = {"alert": REPORT}
NIGHTLY = job("1 8 * * *")
LONG = job("@manual", name="long")


class Daemon(Machine):
    async def reach_state(self, operation, *arguments):
        if self.fleet.refuses_snapshots and operation == "append" and arguments[0] == "roster/all":
            raise StoreUnavailable("the disk is full")
        await super().reach_state(operation, *arguments)


class Site(World):
    node_class, refuses_snapshots = Daemon, False

    def __init__(self, *jobs, window=None, **keys):
        super().__init__(*jobs, **keys)
        self.state_keys = {} if window is None else {"catchUpWindow": window}

    @asynccontextmanager
    async def stopped(self):
        """Begin with a daemon that runs from second -8, and stops in order at second 10."""
        async with self.running():
            node = await self.start()
            await self.wait_until(10)
            await node.stop()
            yield self

    async def start_at(self, second, wait=20):
        await self.wait_until(second)
        return await self.start(wait=wait)

    async def restart(self, node):
        await node.stop()
        return await self.start(wait=5)

    async def freeze(self, node, since, until, wait=8):
        await self.wait_until(since)
        node.pause()
        await self.wait_until(until)
        node.heal()
        await anyio.sleep(wait)

    def list_times(self, name="job"):
        return [start.at - DUE for start in self.starts if start.job == name]


async def read_skips(node, name="job"):
    rows = reversed(await node.read_rows(name))
    return [(row.key.scheduled_at - DUE, row.occurrences, row.skip_reason) for row in rows if row.skip_reason]


@pytest.mark.parametrize("state", ["local", "shared"])
@pytest.mark.parametrize("end", ["exits", "is killed", "still waits"])
@virtual
async def test_a_stop_that_waits_for_a_long_run_costs_no_other_job_its_night(end, state):
    async with Site(NIGHTLY, LONG, state=state).running() as site:
        first = await site.start()
        site.lasts = 300 if end == "exits" else math.inf
        await first.do(StartRun("long"))
        await site.wait_until(10)
        site.lasts = 1
        first.request_stop()
        await site.wait_until(300)
        assert first.has_exited == (end == "exits")
        if end == "is killed":
            first.kill()
        node = await site.start(wait=5)
        assert node.caught_up == [60]
        await node.stop()
        assert await read_skips(await site.start(wait=5)) == []
        assert site.list_times() == [60]


CASES = {
    "only the newest": (job(), 200, [180], [(60, 2, "coalesced")]),
    "Queue": (job(concurrencyPolicy="Queue"), 200, [180], [(60, 2, "coalesced")]),
    "Forbid": (job(concurrencyPolicy="Forbid"), 200, [180], [(60, 2, "coalesced")]),
    "Replace": (job(concurrencyPolicy="Replace"), 200, [180], [(60, 2, "coalesced")]),
    "a deadline": (job(startingDeadlineSeconds=100), 200, [180], [(60, 2, "coalesced")]),
    "onMissed decides alone": (job(onMissed="run-once"), 200, [180], [(60, 2, "downtime")]),
    "a long stop": (job(), 620, [], [(60, 10, "downtime")]),
}


@pytest.mark.parametrize("case", CASES)
@virtual
async def test_which_times_start_late(case):
    definition, back_at, late, skips = CASES[case]
    async with Site(definition).stopped() as site:
        node = await site.start_at(back_at)
        assert (node.caught_up, await read_skips(node)) == (late, skips)


@virtual
async def test_a_time_is_missed_if_the_stop_has_waited_for_longer_than_the_window():
    async with Site(job(), window=100).running() as site:
        site.lasts = 200
        node = await site.start(wait=10)
        site.lasts = 1
        await node.stop()
        node = await site.start(wait=10)
        assert (node.caught_up, await read_skips(node)) == ([180], [(60, 2, "downtime")])


@virtual
async def test_with_a_window_of_zero_a_restart_and_a_freeze_miss_their_times():
    async with Site(job("1,2 8 * * *"), window=0).stopped() as site:
        node = await site.start_at(70)
        await site.freeze(node, 118, 132)
        assert await read_skips(node) == [(60, 1, "downtime"), (120, 1, "late-resync")]
        assert site.starts == []


@pytest.mark.parametrize("is_released", [False, True])
@virtual
async def test_the_window_covers_the_stop_of_a_daemon_without_one_also_of_release_2_8(is_released):
    async with Site(NIGHTLY, window=0).stopped() as site:
        if is_released:
            snapshot = site.read_stream("roster/all")[-1]
            site.add_record("roster/all", {key: value for key, value in snapshot.items() if key != "stoppedAt"})
        site.state_keys = {}
        assert (await site.start_at(70)).caught_up == [60]


@pytest.mark.parametrize(
    ("before", "after"),
    [
        (LONG, NIGHTLY),
        (NIGHTLY | {"enabled": False}, NIGHTLY),
        (NIGHTLY, NIGHTLY | {"enabled": False}),
        (job("0 9 * * *"), NIGHTLY),
    ],
    ids=["new", "enabled", "disabled", "moved"],
)
@virtual
async def test_a_time_that_only_one_of_the_two_daemons_had_does_not_start(before, after):
    async with Site(before).stopped() as site:
        site.jobs = [after]
        await site.start_at(70)
        assert site.starts == []


@pytest.mark.parametrize(("paused_at", "until"), [(5, 65), (5, 100), (65, 100)])
@virtual
async def test_a_pause_at_the_time_or_at_the_restart_skips_it(paused_at, until):
    async with Site(NIGHTLY, LONG).running() as site:
        site.lasts = 76
        first = await site.start()
        await first.do(StartRun("long"))
        await site.wait_until(4)
        first.request_stop()
        await site.wait_until(paused_at)
        await first.do(Pause("job", DUE + until))
        node = await site.start_at(70, wait=60)
        assert await read_skips(node) == [(60, 1, "paused")]
        assert [start.job for start in site.starts] == ["long"]


CHILD = {"name": "child", "command": "true", "after": "job", **ALERT}
CHAINS = {
    "the same times": (job(), CHILD, [180], [180]),
    "a parent with run-all": (job(onMissed="run-all"), CHILD, [60, 120, 180], [60, 120, 180]),
    "a child with run-all": (job(), CHILD | {"onMissed": "run-all"}, [60, 120, 180], [60, 120, 180]),
    "a nightly child": (job(), CHILD | {"schedule": "2 8 * * *"}, [120, 180], [120]),
    "a child for failures": (job(), CHILD | {"after": [{"job": "job", "when": "failure"}]}, [180], []),
}


@pytest.mark.parametrize("case", CHAINS)
@virtual
async def test_a_chain_starts_the_times_that_it_needs_and_sends_nothing(case):
    parent, child, parent_times, child_times = CHAINS[case]
    async with Site(child, parent | ALERT).stopped() as site:
        site.lasts = 5
        node = await site.start_at(190, wait=45)
        late = [(start.job, start.at - DUE) for start in site.starts if start.at > DUE]
        assert sorted(late) == [*(("child", at) for at in child_times), *(("job", at) for at in parent_times)]
        assert all(late.index(("job", at)) < late.index(("child", at)) for at in child_times)
        assert (await type_in(node, "audit --to-repair")).code == 0
        assert site.messages == []


@virtual
async def test_a_time_that_a_nightly_child_needs_is_told_at_once_if_it_cannot_start():
    async with Site(CHILD | {"schedule": "2 8 * * *"}, job(concurrencyPolicy="Forbid", **ALERT)).stopped() as site:
        await site.start_at(190)
        assert list_told(site)[0] == ("job", "failing", 2)


# -- what is told of the older times ----------------------------------------------------------------------------------

THRICE = job("1-3 8 * * *", **ALERT)


def list_told(site):
    return [(each.job.name, each.alert.kind, each.alert.missed) for each in site.messages]


@asynccontextmanager
async def after_gap(site, gap):
    """Let the daemon be away from second 10 to second 200."""
    async with site.running():
        node = await site.start()
        if gap == "freeze":
            await site.freeze(node, 10, 200)
        else:
            await site.wait_until(10)
            await node.stop()
            node = await site.start_at(200, wait=8)
        yield node


@pytest.mark.parametrize("gap", ["restart", "freeze"])
@pytest.mark.parametrize("keys", [{}, {"onMissed": "run-once"}, {"skipExitCodes": [1]}], ids=str)
@virtual
async def test_the_older_times_send_nothing_if_the_next_run_goes_well(gap, keys):
    site = Site(THRICE | keys)
    site.failing = {"job"} if "skipExitCodes" in keys else set()
    async with after_gap(site, gap) as node:
        assert (await type_in(node, "audit --to-repair")).code == 0
        assert (await type_in(node, "health --strict")).code == 0
        assert "missed" in (await type_in(node, "audit --since 1h")).text
        node = await site.restart(node)
        site.clock.step_wall(4000)
        await anyio.sleep(60)
        assert (site.list_times(), site.messages) == ([180], [])


@pytest.mark.parametrize("gap", ["restart", "freeze"])
@pytest.mark.parametrize("after_failures", [1, 3])
@virtual
async def test_a_next_run_that_fails_tells_of_the_older_times_in_its_one_message(gap, after_failures):
    site = Site(THRICE | {"alert": {"afterFailures": after_failures, **REPORT}})
    site.failing = {"job"}
    async with after_gap(site, gap) as node:
        await site.restart(node)
        site.clock.step_wall(4000)
        await anyio.sleep(400)
        assert list_told(site) == [("job", "failing", 2)]


@virtual
async def test_a_retry_that_succeeds_makes_up_for_the_older_times():
    site = Site(THRICE | {"onFailure": {"retry": {"maximumRetries": 1, "initialDelay": 30}}})
    site.failing = {"job"}
    async with after_gap(site, "restart"):
        site.failing = set()
        await anyio.sleep(60)
        assert (site.list_times(), site.messages) == ([180, 180], [])


@pytest.mark.parametrize("restarts", [False, True])
@pytest.mark.parametrize("fate", ["cancelled", "paused"])
@virtual
async def test_the_older_times_are_told_if_no_run_makes_up_for_them(fate, restarts):
    site = Site(THRICE)
    site.lasts = math.inf
    async with after_gap(site, "restart") as node:
        await type_in(node, "cancel job")
        if restarts:
            node = await site.restart(node)
        await anyio.sleep(60)
        assert site.messages == []
        if fate == "paused":
            await node.do(Pause("job", DUE + 1000))
        else:
            site.clock.step_wall(3600)
        await anyio.sleep(30)
        assert list_told(site) == [("job", "failing", 2)]
        await site.restart(node)
        await anyio.sleep(400)
        assert len(site.messages) == 1


@virtual
async def test_the_older_times_are_told_after_an_hour_if_the_next_run_hangs():
    site = Site(THRICE)
    site.lasts = math.inf
    async with after_gap(site, "freeze"):
        site.clock.step_wall(3600)
        await anyio.sleep(30)
        assert list_told(site) == [("job", "failing", 2)]


@virtual
async def test_a_freeze_that_outlasts_the_window_is_told_at_once():
    async with after_gap(Site(THRICE, window=100), "freeze") as node:
        assert list_told(node.fleet)[0] == ("job", "failing", 2)


# -- the places -------------------------------------------------------------------------------------------------------

CROWD = [job(f"{59 - number} 1 8 * * * *", name=f"j{number}", **ALERT) for number in range(40)]


def count_starts(site):
    """Return how many runs have started in each ten seconds."""
    return Counter(int(start.when - DUE) // 10 * 10 for start in site.starts if start.job.startswith("j"))


@pytest.mark.parametrize("gap", ["restart", "freeze"])
@pytest.mark.parametrize(("lasts", "step"), [(20, 20), (500, 60)])
@virtual
async def test_late_starts_go_oldest_first_and_sixteen_at_a_time(gap, lasts, step):
    pooled = job("2 8 * * *", name="pooled", pool="db")
    site = Site(*CROWD, pooled, job("30 3 8 * * * *", name="on-time"))
    site.sections["pools"] = {"db": {"limit": 1}}
    site.lasts = lasts
    async with after_gap(site, gap):
        await site.wait_until(340)
        assert count_starts(site) == {200: 16, 200 + step: 16, 200 + 2 * step: 8}
        assert [start.at - DUE for start in site.starts if start.job.startswith("j")] == [*range(80, 120)]
        others = {start.job: int(start.when - DUE) // 10 * 10 for start in site.starts if start.job[0] != "j"}
        assert (others, site.messages) == ({"pooled": 200, "on-time": 210}, [])


@virtual
async def test_a_start_that_waits_for_a_place_is_shown_and_can_be_cancelled():
    site = Site(*CROWD, job("3 8 * * *", **ALERT), job("3 8 * * *", name="kept"))
    site.lasts = 70
    async with after_gap(site, "restart") as node:
        for line in ("status job", "why job"):
            assert "waits for its turn among the late starts" in (await type_in(node, line)).text
        assert (await type_in(node, "cancel job")).code == 0
        assert ("job" in node.snapshot().waiting, "kept" in node.snapshot().waiting) == (False, True)
        await site.wait_until(400)
        assert [start.job for start in site.starts if start.job in ("job", "kept")] == ["kept"]
        assert (await read_skips(node), node.snapshot().waiting, site.messages) == ([(180, 1, "cancelled")], {}, [])


@virtual
async def test_a_waiting_time_gives_way_to_the_next_one_or_to_its_deadline():
    site = Site(*CROWD, job("3,4 8 * * *", **ALERT), job("3 8 * * *", name="urgent", startingDeadlineSeconds=40))
    site.lasts = 70
    async with after_gap(site, "restart") as node:
        assert "still waits" in (await type_in(node, "rerun job --scheduled-at 08:03")).text
        await site.wait_until(241)
        assert (site.list_times(), await read_skips(node)) == ([240], [(180, 1, "coalesced")])
        await site.wait_until(340)
        assert await read_skips(node, "urgent") == [(180, 1, "starting-deadline")]
        assert site.messages == []


@virtual
async def test_a_time_of_the_second_downtime_replaces_a_waiting_one():
    site = Site(*CROWD, job("3,4 8 * * *", **ALERT))
    site.lasts = 15
    async with after_gap(site, "restart") as node:
        await node.stop()
        await site.start_at(250, wait=60)
        assert (site.list_times(), site.messages) == ([240], [])


@pytest.mark.parametrize(("schedule", "at"), [("3 8 * * *", 180), ("2-4 8 * * *", 240)], ids=["waits", "is replaced"])
@virtual
async def test_a_child_follows_a_parent_that_waits_for_a_place_through_a_restart(schedule, at):
    site = Site(*CROWD, CHILD, job(schedule, **ALERT))
    site.lasts = 25
    async with after_gap(site, "restart") as node:
        node = await site.restart(node)
        await site.wait_until(340)
        assert (site.list_times(), site.list_times("child"), site.messages) == ([at], [at], [])
        assert (await type_in(node, "audit --to-repair")).code == 0


@pytest.mark.parametrize("state", ["local", "shared"])
@pytest.mark.parametrize("end", ["stop", "handover", "long stop", "crash"])
@virtual
async def test_the_next_daemon_starts_what_still_waits_or_tells_of_it(end, state):
    site = Site(*CROWD, state=state)
    site.lasts = 20
    async with after_gap(site, "restart") as node:
        if end == "crash":
            node.kill()
        elif end == "handover":
            node.request_stop()
            await anyio.sleep(2)
        else:
            await node.stop()
        site.clock.step_wall(700 if end == "long stop" else 0)
        node = await site.start(wait=10)
        is_lost = end in ("long stop", "crash")
        assert len(site.starts) == (16 if is_lost else 32)
        await site.restart(node)
        await anyio.sleep(30)
        assert sorted(start.at - DUE for start in site.starts) == [*range(80, 96 if is_lost else 120)]
        assert sum(missed for _, _, missed in list_told(site)) == (24 if is_lost else 0)


@virtual
async def test_a_late_time_does_not_replace_a_newer_run():
    async with Site(job(concurrencyPolicy="Replace")).stopped() as site:
        site.lasts, site.slow = 30, {"append": 3}
        node = await site.start_at(118)
        assert (node.caught_up, node.on_time, await read_skips(node)) == ([], [120], [(60, 1, "coalesced")])


@pytest.mark.parametrize("lives", [0, 0.15, 0.35, 0.55, 0.75, 1.15, 1.55, 3.05])
@pytest.mark.parametrize("end", ["stop", "kill"])
@virtual
async def test_a_daemon_that_ends_early_repeats_nothing_and_its_stop_loses_nothing(end, lives):
    async with Site(NIGHTLY).stopped() as site:
        site.slow = {"append": 0.3, "read": 0.1}
        node = await site.start_at(70, wait=lives)
        if end == "stop":
            await node.stop()
        else:
            node.kill()
        await site.start(wait=20)
        assert site.list_times() == [60] or (end == "kill" and site.starts == [])


@virtual
async def test_after_a_crash_nothing_starts_late_because_the_start_may_have_no_row():
    async with Site(NIGHTLY).running() as site:
        node = await site.start()
        await site.wait_until(59)
        node.state_down = True
        await site.wait_until(61)
        node.kill()
        await site.start(wait=10)
        assert site.list_times() == [60]


@virtual
async def test_nothing_starts_late_while_the_store_still_shows_the_stop():
    async with Site(NIGHTLY).stopped() as site:
        site.refuses_snapshots = True
        assert await read_skips(await site.start_at(70, wait=60)) == [(60, 1, "downtime")]
        assert site.starts == []


@virtual
async def test_a_node_that_leaves_an_election_does_not_repeat_the_start_of_the_next_leader():
    async with Site(NIGHTLY, election="scripted").stopped() as site:
        site.leader = "b"
        await site.start("b")
        await anyio.sleep(55)
        site.election = None
        await site.start(wait=10)
        assert [start.node for start in site.starts] == ["b"]


@pytest.mark.parametrize("other", ["stops before the time", "runs it", "runs it, and loses its row in a crash"])
@virtual
async def test_two_hosts_that_take_turns_on_one_store_start_a_time_once(other):
    async with Site(NIGHTLY, state="shared").stopped() as site:
        node = await site.start("b", wait=45)
        node.state_down = "crash" in other
        await site.wait_until(58 if other.startswith("stops") else 65)
        if "crash" in other:
            node.kill()
        else:
            await node.stop()
        await site.start_at(70)
        assert site.list_times() == [60]


FREEZES = {
    "a nightly job": (NIGHTLY, 75, [60], []),
    "only the newest": (job(), 200, [180], [(60, 2, "late-resync")]),
    "Forbid": (job(concurrencyPolicy="Forbid"), 200, [180], [(60, 2, "late-resync")]),
    "the newest is on time": (job(), 185, [], [(60, 2, "late-resync")]),
    "a deadline": (NIGHTLY | {"startingDeadlineSeconds": 12}, 75, [], [(60, 1, "late-resync")]),
    "onMissed decides alone": (job(onMissed="run-all"), 200, [60, 120, 180], []),
    "too late": (NIGHTLY, 665, [], [(60, 1, "late-resync")]),
    "a long freeze": (job("1,30 8 * * *"), 1900, [1800], [(60, 1, "late-resync")]),
}


@pytest.mark.parametrize("state", ["local", None])
@pytest.mark.parametrize("case", FREEZES)
@virtual
async def test_which_times_start_after_a_freeze(case, state):
    definition, back_at, late, skips = FREEZES[case]
    async with Site(definition, state=state).running() as site:
        node = await site.start()
        await site.freeze(node, 50, back_at)
        assert (node.caught_up, await read_skips(node)) == (late, skips)


@virtual
async def test_the_late_run_after_a_clock_jump_is_done_for_the_audit_and_for_the_next_daemon():
    async with Site(NIGHTLY).running() as site:
        node = await site.start(wait=10)
        site.clock.step_wall(100)
        await anyio.sleep(10)
        assert node.caught_up == [60]
        await node.stop()
        node = await site.start(wait=10)
        assert (await type_in(node, "audit --since 1h")).code == 0
        assert site.list_times() == [60]


@pytest.mark.parametrize("state", ["local", None])
@virtual
async def test_a_clock_that_was_behind_at_the_start_does_not_repeat_the_run_of_the_last_daemon(state):
    async with Site(NIGHTLY, state=state).running() as site:
        node = await site.start(wait=80)
        node.kill()
        site.clock.step_wall(-3600)
        await site.start(wait=5)
        site.clock.step_wall(3600)
        await anyio.sleep(10)
        assert site.list_times() == [60]


@pytest.mark.parametrize(("policy", "late"), [("Allow", [60, 120]), ("Forbid", [60])])
@virtual
async def test_a_freeze_during_the_late_run_of_a_restart_follows_the_overlap_policy(policy, late):
    async with Site(job(concurrencyPolicy=policy)).stopped() as site:
        site.lasts = 100
        node = await site.start_at(70)
        await site.freeze(node, 110, 135)
        assert node.caught_up == late
        assert await read_skips(node) == ([(120, 1, "concurrency-forbid")] if policy == "Forbid" else [])


@pytest.mark.parametrize("until", [65, 100])
@virtual
async def test_a_freeze_does_not_start_a_paused_time(until):
    async with Site(NIGHTLY).running() as site:
        node = await site.start(wait=1)
        await node.do(Pause("job", DUE + until))
        await site.freeze(node, 50, 75)
        assert (site.starts, await read_skips(node)) == ([], [(60, 1, "paused")])


@virtual
async def test_a_frozen_host_does_not_repeat_the_run_of_the_host_that_stood_in():
    async with Site(NIGHTLY, state="shared").running() as site:
        first = await site.start(wait=20)
        first.pause()
        await (await site.start("b", wait=60)).stop()
        first.heal()
        await anyio.sleep(10)
        assert [start.node for start in site.starts] == ["b"]
