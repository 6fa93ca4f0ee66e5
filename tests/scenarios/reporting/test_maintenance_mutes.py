"""Nobody is paged during a maintenance window, and the views show it. Whole daemons on virtual time."""

import json
import re

import anyio
import pytest

from cronstable.model import maintenance
from tests.daemons import DUE, virtual
from tests.scenarios.reporting.test_groups import chat, make_site
from tests.setups import Containers, Etcd, GossipCluster, Guide, OneMachine, Split
from tests.terminal import fetch, type_in

START, END, UNMUTED = 60, 300, 900
ALERT = {"alert": {"report": chat()}}
NOTIFY = {"report": chat()}


def job(name, *seconds, **keys):
    schedule = [f"{second % 60} {second // 60} 8 * * * *" for second in seconds]
    return {"name": name, "command": name, "schedule": schedule, **(keys or ALERT)}


def window(**keys):
    return [{"name": "database", "schedule": "1 8 * * *", "for": END - START, "jobs": ["*"], **keys}]


def list_news(site, after=START):
    """Return the messages since the beginning of the window, as pairs of a subject and an event."""
    read = (each for each in site.read if each["second"] >= after)
    return sorted((each["name" if "jobs" in each else "node"], each.get("alert") or each["event"]) for each in read)


def release(*values):
    return pytest.param(*values, marks=pytest.mark.release)


@pytest.fixture
def unmuted(monkeypatch):
    """The end of a mute that is shorter than the real one, which saves the daemons' idle timers."""
    monkeypatch.setattr(maintenance, "MUTE_TAIL", 60)
    return END + 60


def set_servers_down(site, is_down):
    for server in site.servers:
        server.is_down = is_down


async def restart_all(site):
    for node in site.running_nodes:
        await site.restart(node)


@pytest.mark.parametrize("setup", [Guide, *map(release, (Etcd, Split, Containers, OneMachine))])
@virtual
async def test_a_stopped_store_and_a_reboot_of_all_nodes_page_nobody(setup):
    limits = {"lateAfterSeconds": 90, "maxTimeSinceSuccessSeconds": 3600}
    jobs = job("nightly", 120, sla=limits, **ALERT), job("hooked", 130, onFailure={"report": chat()})
    notify = NOTIFY if setup is OneMachine else {**NOTIFY, "minNodes": 3}
    async with make_site(setup, *jobs, maintenance=window(), notify=notify) as site:
        site.failing.clear()
        await site.start_all()
        await site.wait_until(START + 10)
        set_servers_down(site, True)
        await site.wait_until(150)
        await restart_all(site)
        await site.wait_until(END - 40)
        assert {each["state"] for each in json.loads(await fetch(site.running_nodes[0], "/jobs"))} == {"paused"}
        metrics = await fetch(site.running_nodes[0], "/metrics")
        assert float(re.search(r"(?m)^cronstable_nodes_muted_until\w+ (.*)", metrics)[1]) == DUE + UNMUTED
        set_servers_down(site, False)
        await site.wait_until(END - 1)
        for node in site.running_nodes:
            assert {each["health"] for each in json.loads(await fetch(node, "/jobs"))} == {"ok"}
            assert await type_in(node, "audit --to-repair --digest") == (0, "")
            assert (await type_in(node, "health --strict")).code == 0
        await site.wait_until(UNMUTED + 130)
        assert sorted(each.job for each in site.starts) == ["hooked", "nightly"]
        assert list_news(site) == []


@pytest.mark.release
@pytest.mark.parametrize("setup", [Guide, Split])
@virtual
async def test_a_run_that_fails_without_the_store_is_told_although_the_store_returns_after_the_window(setup):
    jobs = job("broken", 50), job("hooked", 50, onFailure={"report": chat()}), job("nightly", 120)
    async with make_site(setup, *jobs, lasts=30, maintenance=window(), notify=NOTIFY) as site:
        site.failing.remove("nightly")
        await site.start_all()
        await site.wait_until(START + 5)
        set_servers_down(site, True)
        await site.wait_until(150)
        await restart_all(site)
        await site.wait_until(END + 200)
        set_servers_down(site, False)
        await site.wait_until(UNMUTED - 1)
        assert list_news(site) == []
        await site.wait_until(UNMUTED + 130)
        assert list_news(site) == [("broken", "failing"), ("hooked", "onFailure")]
        assert sorted(each.job for each in site.starts) == ["broken", "hooked", "nightly"]


@pytest.mark.parametrize(("setup", "event"), [(Guide, "quorum_loss"), release(Split, "state_store_failure")])
@virtual
async def test_a_store_that_stays_away_is_told_after_the_mute_by_new_daemons(setup, event, unmuted):
    async with make_site(setup, job("nightly", 120), maintenance=window(), notify=NOTIFY) as site:
        await site.start_all()
        await site.wait_until(START + 10)
        site.state_server.is_down = True
        await restart_all(site)
        await site.wait_until(unmuted - 1)
        assert list_news(site) == []
        await site.wait_until(unmuted + 130)
        assert [each for each in list_news(site) if each[0] != "nightly"] == [(node, event) for node in "abc"]


@pytest.mark.parametrize("setup", [Guide, release(GossipCluster)])
@virtual
async def test_a_node_that_stays_dead_is_told_once_after_the_mute(setup):
    notify = {**NOTIFY, "minNodes": 3}
    async with make_site(setup, job("x", 3000), maintenance=window(pause=False), notify=notify) as site:
        *_, last = await site.start_all()
        await site.wait_until(START + 10)
        last.kill()
        await site.wait_until(END - 60)
        for node in site.running_nodes:
            await site.restart(node)
            await anyio.sleep(20)
        await site.wait_until(UNMUTED - 1)
        assert list_news(site) == []
        await site.wait_until(UNMUTED + 130)
        named = "a" if setup is GossipCluster else "c"  # Restarted peers know that a node is missing, but not which.
        assert list_news(site) == [(named, "node_count_low"), ("c", "node_silence")]


@pytest.mark.parametrize("setup", [OneMachine, *map(release, (Guide, Etcd, Split, Containers, GossipCluster))])
@virtual
async def test_a_window_that_only_mutes_tells_exactly_what_still_fails(setup):
    hook = {"onFailure": {"report": chat()}}
    jobs = job("broken", 70), job("hooked", 70, **hook), job("flaky", 70, END + 100), job("loud", 70)
    async with make_site(setup, *jobs, maintenance=window(pause=False, jobs=["[bhf]*"])) as site:
        await site.start_all()
        await site.wait_until(100)
        site.failing.remove("flaky")
        for node in site.running_nodes:
            await site.restart(node)
            await anyio.sleep(30)
        await site.wait_until(UNMUTED - 1)
        assert list_news(site) == [("loud", "failing")]
        await site.wait_until(UNMUTED + 70)
        assert list_news(site, UNMUTED) == [("broken", "failing"), ("hooked", "onFailure")]


@pytest.mark.release
@pytest.mark.parametrize(("returns", "news"), [(True, []), (False, [("pinned", "failing")])])
@virtual
async def test_the_job_of_a_stopped_node_is_missed_only_if_that_node_stays_away(returns, news, unmuted):
    pinned = job("pinned", 120, onNodes=["c"], clusterPolicy="EveryNode", **ALERT)
    async with make_site(Guide, pinned, maintenance=window()) as site:
        site.failing.clear()
        site.lasts = 600  # No success ends a false alert in time.
        *_, last = await site.start_all()
        await site.wait_until(START + 10)
        last.kill()
        await site.wait_until(END - 20)
        if returns:
            await site.restart(last)
        await site.wait_until(unmuted + 70)
        assert (list_news(site), len(site.starts)) == (news, returns)


@virtual
async def test_removing_a_window_ends_its_mute_at_once():
    async with make_site(OneMachine, job("x", 70), maintenance=window(pause=False)) as site:
        [node] = await site.start_all()
        await site.wait_until(125)
        del site.sections["maintenance"]
        await node.reload(*site.jobs)
        await anyio.sleep(5)
        assert list_news(site) == [("x", "failing")]


@pytest.mark.parametrize("pauses", [True, False])
@virtual
async def test_sla_does_not_count_the_window(pauses):
    limited = job("x", 0, sla={"maxTimeSinceSuccessSeconds": 800}, onLate={"report": chat()})
    async with make_site(OneMachine, limited, maintenance=window(pause=pauses)) as site:
        site.failing.clear()
        await site.start_all()
        await site.wait_until(800 + END - START)
        assert list_news(site) == []
        await anyio.sleep(60)
        assert list_news(site) == [("x", "onLate")]


@virtual
async def test_a_report_that_its_receiver_has_refused_waits_for_the_end_of_the_mute():
    async with make_site(OneMachine, job("x", 0, onFailure={"report": chat()}), maintenance=window()) as site:
        site.down.add("ops")
        await site.start_all()
        await site.wait_until(START + 10)
        site.down.clear()
        await site.wait_until(UNMUTED - 1)
        assert site.read == []
        await site.wait_until(UNMUTED + 100)
        assert list_news(site) == [("x", "onFailure")]


@virtual
async def test_a_restore_is_told_once_after_the_mute_although_all_nodes_have_restarted(unmuted):
    notify = {**NOTIFY, "events": ["store_rollback"]}
    async with make_site(Guide, job("x", 10, 30), maintenance=window(), notify=notify) as site:
        site.failing.clear()
        await site.start_all()
        await site.wait_until(5)
        backup = site.state_server.dump()
        await site.wait_until(START + 10)
        site.state_server.restore(backup)
        await site.wait_until(END - 60)
        await restart_all(site)
        await site.wait_until(unmuted - 1)
        assert site.read == []
        await site.wait_until(unmuted + 130)
        assert [each["event"] for each in site.read] == ["store_rollback"]


@virtual
async def test_the_commands_and_the_metrics_show_the_window():
    jobs = job("nightly", 120), job("hurried", 120, startingDeadlineSeconds=30), job("other", 120)
    async with make_site(OneMachine, *jobs, maintenance=window(jobs=["nightly", "hurried"])) as site:
        site.failing.clear()
        [node] = await site.start_all()
        end = "until 2027-01-15 08:05 UTC"
        waits = f"waits for the maintenance window database, {end}"
        edit = "to end a window early, edit its entry under `maintenance` in the files"
        look_ahead = f"-n 1 --from 2027-01-15T08:00:00Z -c {site.directory / 'a.yaml'}"
        before = {
            "why nightly": f"Its next start {waits}.",
            f"next nightly {look_ahead}": f"2027-01-15T08:02:00Z  {waits}",
            f"next hurried {look_ahead}": "missed: startingDeadlineSeconds ends before the maintenance window database",
            f"next other {look_ahead}": "2027-01-15T08:02:00Z\n",
        }
        inside = {
            "status": f"2 waiting, 2 paused, 2 muted\nthe maintenance window database pauses 2 jobs {end}\n",
            "status nightly": f"; maintenance window database {end}\n",
            "status 'n*'": "in 2 min 30 s  postponed by a maintenance window",
            "why nightly": f"nightly is paused by the maintenance window database {end}.",
            "resume nightly": f"a maintenance window keeps nightly paused {end}; {edit}",
            "resume --all": f"keeps 2 jobs paused {end}",
            "unmute 'n*'": f"keeps nightly muted until 2027-01-15 08:15 UTC; {edit}",
            "unmute other": "other was not muted",
            "run nightly": f"warning: nightly is in the maintenance window database {end}; it starts anyway, and "
            "its alerts are muted; it does not replace the run that waits for the end",
        }
        after = {"status nightly": "muted until 2027-01-15 08:15 UTC: maintenance window database"}
        [time] = json.loads(await fetch(node, "/schedule/preview?job=nightly&count=1"))["next"]
        assert time["postponed"] == {"window": "database", "until_timestamp": DUE + END, "too_late": False}
        for second, answers in ((0, before), (150, inside), (END + 20, after)):
            await site.wait_until(second)
            metrics = await fetch(node, "/metrics")
            assert ('cronstable_job_maintenance{job_name="nightly",window="database"} 1' in metrics) == (second == 150)
            assert ('cronstable_job_muted{job_name="nightly"} 1' in metrics) == (second > 0)
            for line, expected in answers.items():
                assert expected in (await type_in(node, line)).text, line
