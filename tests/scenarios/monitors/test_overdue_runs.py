"""A run is stuck by its job's own record, in whole daemons on virtual time."""

import json
import math

import anyio
import pytest

from cronstable.api import StartRun, make_judge, template_variables
from cronstable.cron.lengths import DAY
from cronstable.testing.clock import until
from cronstable_daemon.engine.state.longest_successes import DOCUMENT, LongestSuccesses
from tests.daemons import REPORT, virtual
from tests.scenarios.flows import job
from tests.setups import SETUPS, Containers, GossipCluster, Guide, OneContainer, OneMachine
from tests.terminal import fetch

STUCK, LATE = "Cron job 'sync' is stuck", "Cron job 'sync' is late"
MONTHLY = "0 3 1 * *"


def poller(**keys):
    return job("sync", "*/5 * * * * * *", concurrencyPolicy="Forbid", alert=REPORT, **keys)


def list_subjects(site):
    return [template_variables(message)["subject"] for message in site.messages]


async def list_health(site):
    """Return the job's health on the nodes that do not stop."""
    found = set()
    for node in (node for node in site.running_nodes if not node.snapshot().stopping):
        await node.snapshot().cluster_runs.refresh("sync")
        snapshot = node.snapshot()
        found.add(make_judge(snapshot).judge(snapshot.jobs["sync"]).name)
    return found


async def begin_run(site, lasts):
    """Give only the next scheduled run this length, and wait for its start."""
    count = len(site.starts)
    site.lasts = lasts
    await until(lambda: len(site.starts) > count, within=120, every=0.5)
    site.lasts = 0


async def run_by_hand(site, lasts, **keys):
    site.lasts = lasts
    await (await site.wait_for_leader()).do(StartRun("sync", **keys))
    await anyio.sleep(2 if lasts == math.inf else lasts + 2)


async def pass_days(site, days):
    site.clock.step_wall(days * DAY)
    await anyio.sleep(45)


def drop_history(site):
    for contents in {id(each): each for each in map(site.get_contents, site.machines)}.values():
        for name in [name for name in contents.streams if name.startswith(("runs/", "results/", "fleet/"))]:
            contents.streams[name].clear()


def count_writes(site):
    return sum(call[1:3] == ("put", DOCUMENT) for call in site.state_calls)


@pytest.mark.rotate("setup")
@pytest.mark.parametrize("setup", [OneMachine, Containers, GossipCluster])
@virtual
async def test_one_batch_teaches_all_later_daemons(setup):
    async with setup(poller()).running() as site:
        await site.start_all()
        await begin_run(site, 25)
        await anyio.sleep(140)  # Newer rows push the batch out of the memory.
        drop_history(site)
        for node in site.running_nodes:
            await site.restart(node)
            await anyio.sleep(8)
        await anyio.sleep(30)
        site.messages.clear()  # A gossip cluster misses a time when its leader changes.
        await begin_run(site, math.inf)
        await anyio.sleep(68)
        assert (await list_health(site), site.messages) == ({"running"}, [])
        await anyio.sleep(30)
        assert (await list_health(site), list_subjects(site)) == ({"stuck"}, [STUCK])
        text = template_variables(site.messages[0])["message"]
        assert "no recent success took more than 25 s (to allow more, set sla.maxRuntimeSeconds)" in text


@virtual
async def test_the_history_of_the_last_release_teaches_before_it_is_trimmed(monkeypatch):
    async with OneMachine(poller()).running() as site:
        with monkeypatch.context() as patch:
            patch.setattr(LongestSuccesses, "add_row", lambda self, row: None)
            node = await site.start()
            await begin_run(site, 25)
            await anyio.sleep(140)
            await node.stop()
        assert count_writes(site) == 0
        await site.start(wait=5)
        drop_history(site)
        await begin_run(site, 70)
        await anyio.sleep(80)
        assert site.messages == []


@virtual
async def test_a_success_that_a_crash_has_kept_from_the_document_is_found_in_the_history(monkeypatch):
    async with OneMachine(poller()).running() as site:
        monkeypatch.setattr(LongestSuccesses, "on_restored", lambda self, job, rows: None)
        with monkeypatch.context() as patch:
            patch.setattr(LongestSuccesses, "add_row", lambda self, row: None)
            node = await site.start()
            await begin_run(site, 25)
            await anyio.sleep(37)
            node.kill()
        await site.start()
        await begin_run(site, 70)
        await anyio.sleep(80)
        assert site.messages == []


@virtual
async def test_ordinary_runs_cost_no_write():
    async with OneMachine(job("sync", "* * * * *"), lasts=40).running() as site:
        site.script = lambda process: setattr(process, "lasts", 40 + len(site.starts) % 4)
        await site.start()
        await site.wait_until(900)
        assert count_writes(site) == 1


@pytest.mark.parametrize(("days", "longest"), [(20, "15 min"), (30, "3 min 20 s"), (400, "3 min 20 s")])
@virtual
async def test_the_longest_success_expires_and_the_last_one_does_not(days, longest):
    async with OneMachine(job("sync", "@manual", alert=REPORT)).running() as site:
        node = await site.start()
        await run_by_hand(site, 900)
        await pass_days(site, 10)
        await run_by_hand(site, 200)
        await anyio.sleep(20)
        node.kill()
        drop_history(site)
        await site.start()
        await pass_days(site, days)
        await run_by_hand(site, math.inf)
        await pass_days(site, 1)
        (message,) = site.messages
        assert f"over 1 d; no recent success took more than {longest} " in template_variables(message)["message"]


@pytest.mark.rotate("setup")
@pytest.mark.parametrize("setup", SETUPS)
@virtual
async def test_the_run_of_a_rare_job_is_stuck_after_a_day(setup):
    async with setup(job("sync", MONTHLY, alert=REPORT)).running() as site:
        nodes = await site.start_all()
        await run_by_hand(site, 1)
        await run_by_hand(site, math.inf)
        await pass_days(site, 0.99)
        assert '"stuck"' not in await fetch(nodes[-1], "/jobs")
        assert (await list_health(site), site.messages) == ({"running"}, [])
        await pass_days(site, 0.01)
        assert (await list_health(site), list_subjects(site)) == ({"stuck"}, [STUCK])
        await run_by_hand(site, 1)
        await anyio.sleep(60)
        assert (await list_health(site), list_subjects(site)) == ({"stuck"}, [STUCK])


@virtual
async def test_the_dashboard_shows_a_day_old_run_of_a_job_without_an_alert():
    async with OneMachine(job("sync", "@manual")).running() as site:
        node = await site.start()
        await run_by_hand(site, 1)
        await run_by_hand(site, math.inf)
        await pass_days(site, 0.5)
        version = node.snapshot().cluster_runs.version
        await pass_days(site, 0.5)
        assert node.snapshot().cluster_runs.list_changed(version) == [("sync", "a")]
        assert [each["state"] for each in json.loads(await fetch(node, "/jobs"))] == ["stuck"]


@pytest.mark.parametrize(
    ("keys", "first", "given"),
    [
        ({"executionTimeout": "30d"}, 1, {}),
        ({"sla": {"maxRuntimeSeconds": "3d"}}, 1, {}),
        ({"schedule": "@reboot"}, 1, {}),
        ({"params": {"day": {"default": "today"}}}, 1, {"params": (("day", "all"),)}),
        ({}, None, {}),
    ],
)
@virtual
async def test_a_run_that_may_last_for_days(keys, first, given):
    async with OneMachine({**job("sync", MONTHLY, alert=REPORT), **keys}).running() as site:
        await site.start()
        if first is not None:
            await run_by_hand(site, first)
        await run_by_hand(site, math.inf, **given)
        await pass_days(site, 2)
        assert (await list_health(site), site.messages) == ({"running"}, [])


@pytest.mark.parametrize(("keys", "subject"), [({"onLate": {}}, STUCK), ({"onLate": REPORT}, LATE), ({}, LATE)])
@pytest.mark.parametrize("setup", [Guide, OneContainer])
@virtual
async def test_a_written_limit_replaces_the_age_and_has_one_message_through_a_handover(setup, keys, subject):
    async with setup(poller(sla={"maxRuntimeSeconds": 70}, **keys)).running() as site:
        await site.start_all()
        await site.wait_until(0)
        await begin_run(site, math.inf)
        await anyio.sleep(20)
        await hand_over(site, "d")
        await anyio.sleep(40)
        assert site.messages == []
        await anyio.sleep(90)
        await hand_over(site, "e")
        await anyio.sleep(90)
        assert (await list_health(site), list_subjects(site)) == ({"stuck"}, [subject])
        assert "the limit is 1 min 10 s (sla.maxRuntimeSeconds)" in template_variables(site.messages[0])["message"]


@virtual
async def test_a_pile_does_not_wait_for_the_next_check_of_the_limits():
    async with OneMachine(poller(sla={"maxRuntimeSeconds": 12}, onLate=REPORT)).running() as site:
        await site.start()
        await site.wait_until(1)
        await begin_run(site, 30)
        await site.wait_until(25)
        assert list_subjects(site) == [LATE]
        await site.wait_until(130)
        assert list_subjects(site) == [LATE]


@pytest.mark.parametrize("is_told_before", [False, True])
@virtual
async def test_a_day_old_run_in_the_old_container_has_one_message(is_told_before):
    async with OneContainer(job("sync", MONTHLY, alert=REPORT)).running() as site:
        await site.start()
        await run_by_hand(site, 1)
        await run_by_hand(site, math.inf)
        await pass_days(site, 1 if is_told_before else 0)
        await hand_over(site, "b")
        await pass_days(site, 0.5 if is_told_before else 1)  # After a day, a reminder would follow.
        assert (await list_health(site), list_subjects(site)) == ({"stuck"}, [STUCK])


async def hand_over(site, name):
    """Start another daemon, and stop the leader. It goes on waiting for its run."""
    old = await site.wait_for_leader()
    await site.start(name, wait=1)
    old.request_stop()
    await anyio.sleep(2)
