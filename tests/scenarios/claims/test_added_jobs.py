"""A rolling update adds jobs, and they fall due while a node with the old files leads."""

from datetime import UTC, datetime

import anyio
import pytest

from cronstable.api import Pause
from cronstable.testing.clock import until
from cronstable_daemon.engine.claims.rules import known_jobs
from tests.daemons import DUE, REPORT, Fleet, virtual
from tests.scenarios.crontabs import Crontabs
from tests.setups import WITH_SERVERS, Containers, Guide, Split
from tests.terminal import type_in

NIGHT, EVEN = "0 8 * * *", "*/2 * * * * * *"
TIME = datetime.fromtimestamp(DUE, UTC).isoformat()
WINDOW = {"catchUp": {"window": 10}}
"""The log forgets its decisions after two windows."""


def job(name, schedule=NIGHT, **keys):
    return {"name": name, "command": f"echo {name}", "schedule": schedule, "alert": REPORT, **keys}


def make_local(*jobs, **keys):
    """Return a cluster in which only the claim log tells a leader what the others have done."""
    return Fleet(*jobs, election="claims", state="local", at=DUE - 30, **keys)


SYNC = job("sync", "*/5 * * * * * *")
BILL = job("bill", onMissed="run-once")
ADDED = [
    BILL,
    job("once", {"at": TIME}, onMissed="run-once"),
    job("each", "0,10 0 8 * * * *", onMissed="run-all"),
    job("plain"),
    job("expired", onMissed="run-once", startingDeadlineSeconds=20),
    job("paused", onMissed="run-once"),
    job("off", onMissed="run-once", enabled=False),
    job("past", "45 59 7 * * * *", onMissed="run-once"),
    job("poll", EVEN),
]
POLL_ONCE = job("poll-once", EVEN, onMissed="run-once")


async def give(site, node, *jobs):
    """Get the jobs onto a node. A container is replaced, and the new one starts first."""
    if not isinstance(site, Containers):
        await node.reload(*jobs)
        return node
    site.jobs = list(jobs)
    successor = await site.start(node.name)
    await node.stop()
    return successor


def list_starts(site):
    """Return the starts of the rare jobs. No job has started twice for one time."""
    starts = [(each.job, each.at - DUE) for each in site.starts]
    assert len(starts) == len(set(starts))
    return sorted(each for each in starts if not each[0].startswith(("sync", "poll")))


def list_alerted(site):
    return sorted(each.job.name for each in site.messages if each.job.name)


async def list_repairs(node):
    return (await type_in(node, "audit --to-repair")).commands


async def list_skips(node, name):
    rows = [row for row in await node.read_rows(name) if row.skip_reason]
    return [(row.skip_reason, row.key.scheduled_at - DUE, row.occurrences) for row in rows]


@pytest.mark.rotate("setup")
@pytest.mark.parametrize("setup", [*WITH_SERVERS, make_local])
@pytest.mark.parametrize("end", ["stop", "kill"])
@virtual
async def test_added_jobs_rule_starts_or_reports_each_time_since_the_load(setup, end):
    # A failover outlasts a short window, and costs any frequent job with `run-once` an alert.
    keys, added = ({"cluster": WINDOW}, [*ADDED, POLL_ONCE]) if end == "stop" else ({}, ADDED)
    async with setup(SYNC, **keys).running() as site:
        old, new = await site.start("a"), await site.start("b")
        await site.wait_until(-10.5)
        new = await give(site, new, SYNC, *added)
        await site.wait_until(-5)
        await new.do(Pause("paused", DUE + 20))
        await site.wait_until(60.5)
        await old.stop() if end == "stop" else old.kill()
        await site.wait_until(110)
        assert list_starts(site) == [("bill", 0), ("each", 0), ("each", 10), ("once", 0)]
        assert list_alerted(site) == ["expired", "plain"]
        assert await list_skips(new, "paused") == [("paused", 0, 1)]
        assert (await list_skips(new, "poll"))[0] == ("outside-window", -10, 36)
        assert await list_repairs(new) == [f"rerun {name} --scheduled-at {TIME}" for name in ("plain", "expired")]
        for line in (f"why plain {TIME}", "audit plain", "status plain"):
            assert "the leader did not have the job yet" in (await type_in(new, line)).text
        await type_in(new, "rerun plain")
        await anyio.sleep(2)
        assert ("plain", 0) in list_starts(site)


@pytest.mark.rotate("setup")
@pytest.mark.parametrize("setup", [Guide, Containers, make_local])
@pytest.mark.parametrize(
    ("edited", "alerted"),
    [
        ([BILL], ["bill"]),
        ([BILL, job("charge", "0 9 * * *")], ["bill"]),
        ([BILL, job("charge", enabled=False)], ["bill"]),
        ([job("charge", "5 0 8 * * * *", onMissed="run-once")], []),
        ([job("charge", onMissed="run-once") | {"name": "bill"}], []),
    ],
    ids=["unrecognized rename", "added and moved", "added and disabled", "only moved", "recognized rename"],
)
@virtual
async def test_added_jobs_rule_starts_nothing_that_may_have_run_under_another_name_or_time(setup, edited, alerted):
    async with setup(SYNC, job("charge"), cluster=WINDOW).running() as site:
        old, new = await site.start("a"), await site.start("b")
        await site.wait_until(-10)
        new = await give(site, new, SYNC, *edited)
        await site.wait_until(40)
        await old.stop()
        await site.wait_until(60)
        assert (list_starts(site), list_alerted(site)) == ([("charge", 0)], alerted)
        if alerted:
            assert "may have done its work" in (await type_in(new, "audit bill")).text


@pytest.mark.rotate("setup")
@pytest.mark.parametrize("setup", [Guide, make_local])
@pytest.mark.parametrize("before", [job("bill", clusterPolicy="EveryNode"), job("bill", enabled=False)])
@virtual
async def test_added_jobs_rule_covers_an_enabled_job_but_none_that_each_node_has_run(setup, before):
    async with setup(SYNC, before).running() as site:
        old, new = await site.start("a"), await site.start("b")
        await site.wait_until(-10)
        await new.reload(SYNC, BILL)
        await site.wait_until(10)
        await old.stop()
        await site.wait_until(30)
        assert (list_starts(site), list_alerted(site)) == ([("bill", 0)], [])


@pytest.mark.rotate("setup")
@pytest.mark.parametrize("setup", [Guide, make_local])
@pytest.mark.parametrize("edited", [[], [{**BILL, "enabled": False}]], ids=["removed", "disabled"])
@virtual
async def test_added_jobs_rule_leaves_out_a_job_whose_removal_the_next_leader_has_missed(setup, edited):
    async with setup(SYNC, BILL).running() as site:
        leader, stale = await site.start("a"), await site.start("b")
        await site.wait_until(-10)
        await leader.reload(SYNC, *edited)
        await site.wait_until(10)
        await leader.stop()
        await site.wait_until(30)
        assert (stale.leads, list_starts(site), list_alerted(site)) == (True, [], [])


async def lead_in_turn(site, leader, successor, second):
    """Stop the leader at a second, and let only the successor see that in time."""
    others = [node for node in site.nodes if node.is_running and node not in (leader, successor)]
    await site.wait_until(second)
    for node in others:
        node.pause()
    await leader.stop()
    await until(lambda: successor.leads, within=10)
    for node in others:
        node.heal()


@pytest.mark.parametrize("setup", [Guide, make_local])
@virtual
async def test_added_jobs_rule_repeats_nothing_when_the_lead_goes_back_and_forth(setup):
    bill = job("bill", "0,20,50 0 8 * * * *", onMissed="run-all")
    async with setup(SYNC, cluster=WINDOW).running() as site:
        old, new, stale, last = [await site.start(name) for name in "abcd"]
        await site.wait_until(-10)
        await new.reload(SYNC, bill)
        await last.reload()
        await lead_in_turn(site, old, new, 10)
        await lead_in_turn(site, new, stale, 30)
        await lead_in_turn(site, stale, last, 90)
        await site.wait_until(110)
        assert [(each.node, each.at - DUE) for each in site.starts if each.job == "bill"] == [
            ("b", 0),
            ("b", 20),
            ("d", 50),
        ]
        assert list_alerted(site) == []


@virtual
async def test_added_jobs_rule_reports_the_times_that_a_short_term_has_left():
    async with Split(SYNC).running() as site:
        old, new, last = await site.start_all()
        await site.wait_until(-10)
        await new.reload(SYNC, BILL)
        await last.reload()
        await site.wait_until(8)
        site.state_server.is_down = True  # The gap waits for the state store.
        await lead_in_turn(site, old, new, 10)
        await anyio.sleep(3)
        new.kill()
        site.state_server.is_down = False
        await site.wait_until(60)
        assert (list_starts(site), await list_skips(last, "bill")) == ([], [("outside-window", 0, 1)])


@pytest.mark.parametrize("setup", [Guide, Containers])
@virtual
async def test_added_jobs_rule_reports_a_time_before_the_next_leader_had_the_job(setup):
    """The old leader gets the edit by a reload, or the container that follows it has started last."""
    jobs = [SYNC, BILL, job("poll", EVEN, onMissed="run-all")]
    async with setup(SYNC).running() as site:
        leader, first, second = await site.start_all()
        await site.wait_until(-10)
        await give(site, first, *jobs)
        await site.wait_until(10)
        second = await give(site, second, *jobs)
        await site.wait_until(20)
        await (lead_in_turn(site, leader, second, 20) if setup is Containers else leader.reload())
        await site.wait_until(50)
        assert (list_starts(site), list_alerted(site)) == ([], ["bill"])
        assert await list_repairs(second) == [f"rerun bill --scheduled-at {TIME}"]


@virtual
async def test_added_jobs_rule_asks_the_other_nodes_also_if_the_next_leader_has_just_started():
    async with Containers(SYNC).running() as site:
        leader, first = await site.start("a"), await site.start("b")
        await site.wait_until(-10)
        await give(site, first, SYNC, BILL)
        await site.wait_until(10)
        last = await site.start("c")
        await lead_in_turn(site, leader, last, 10)
        await site.wait_until(50)
        assert (list_starts(site), list_alerted(site)) == ([], ["bill"])


@pytest.mark.parametrize(("takeover", "starts", "alerted"), [(10, [("bill", 0)], []), (40, [], ["bill"])])
@virtual
async def test_added_jobs_rule_starts_only_what_the_log_still_lists_after_a_leader_of_3_0(
    takeover, starts, alerted, monkeypatch
):
    async with Guide(SYNC, cluster=WINDOW).running() as site:
        with monkeypatch.context() as patch:
            encode = known_jobs.to_builtins
            patch.setattr(known_jobs, "to_builtins", lambda snapshot: encode(snapshot)[:6])
            old, new = await site.start("a"), await site.start("b")
            await site.wait_until(-10)
        await new.reload(SYNC, BILL)
        await site.wait_until(takeover)
        await old.stop()
        await anyio.sleep(20)
        assert (list_starts(site), list_alerted(site)) == (starts, alerted)


@virtual
async def test_added_jobs_rule_repeats_no_start_that_a_restore_has_removed():
    async with Guide(SYNC, cluster=WINDOW).running() as site:
        old, new, last = await site.start_all()
        await site.wait_until(-10)
        await new.reload(SYNC, BILL)
        await last.reload()
        dump = site.election_server.dump()
        await lead_in_turn(site, old, new, -5)
        await site.wait_until(70)
        new.kill()
        site.election_server.restore(dump)
        await site.wait_until(140)
        assert (last.leads, list_starts(site)) == (True, [("bill", 0)])
        assert "outside-window" not in str(await list_skips(last, "bill"))


@pytest.mark.parametrize("how", ["reload", "restart"])
@pytest.mark.parametrize(
    ("lines", "missed"),
    [(["", "0 8 * * * echo copy"], []), (["0 8 * * * echo copy", "0 8 * * * echo new"], ["new"])],
    ids=["shifted", "appended"],
)
@virtual
async def test_added_jobs_rule_tells_a_new_line_of_a_crontab_from_a_shifted_one(lines, missed, how):
    async with Crontabs(["0 8 * * * echo copy"], election="claims", state="shared", at=DUE - 30).running() as site:
        old, new = await site.start("a"), await site.start("b")
        await site.wait_until(-10)
        new = await site.edit(new, lines, how)
        await site.wait_until(10)
        await old.stop()
        await site.wait_until(20)
        skipped = [command for name, command in site.commands["b"].items() if await list_skips(new, name)]
        assert (site.ran, skipped) == (["copy"], missed)
