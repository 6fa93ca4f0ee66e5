"""Mutes, and alerts that are turned on, with whole daemons on virtual time."""

import json

import anyio
import pytest

from cronstable.api import MuteJobs, Refused, RerunOccurrence, StartRun, UnmuteJobs, template_variables
from cronstable.testing.clock import VirtualClock
from tests.daemons import DUE, REPORT, virtual
from tests.scenarios.paging_site import PAGER, edit_all, list_subjects, run_with_pager
from tests.scenarios.reporting.test_groups import chat, list_told, make_site
from tests.setups import SETUPS, Containers, GossipCluster, Guide, OneMachine
from tests.terminal import fetch, type_in

END = 200
ALERT = {"alert": {"report": chat()}}


class GossipInContainers(GossipCluster):
    """Each restart brings an empty disk."""

    async def restart(self, node):
        await node.stop()
        self.get_contents(node.name).__init__()
        return await self.start(node.name)


def job(name, *seconds, **keys):
    schedule = [f"{second % 60} {second // 60} 8 * * * *" for second in seconds]
    return {"name": name, "command": name, "schedule": schedule, **(keys or ALERT)}


async def mute(node, *patterns, until=END):
    return await node.do(MuteJobs((), patterns or ("*",), DUE + until))


def list_alerts(site):
    return sorted((each["name"], each["alert"] or each["event"]) for each in site.read)


def find_follower(site):
    return next((node for node in site.running_nodes if not node.leads), site.running_nodes[0])


@pytest.mark.parametrize("setup", SETUPS)
@virtual
async def test_a_mute_sends_nothing_and_then_tells_exactly_the_jobs_that_still_fail(setup):
    jobs = job("broken", 10), job("flaky", 10, 100), job("fine", 10), job("loud", 10)
    async with make_site(setup, *jobs) as site:
        site.failing.remove("fine")
        await site.start_all()
        await site.wait_for_leader()
        done = await mute(find_follower(site), "[bf]*")
        assert (done.detail, done.confirmed) == (3, None if setup is OneMachine else True)
        await site.wait_until(50)
        site.failing.remove("flaky")
        await site.wait_until(END - 1)
        assert list_alerts(site) == [("loud", "failing")]
        assert sorted(each.job for each in site.starts) == ["broken", "fine", "flaky", "flaky", "loud"]
        await site.wait_until(END + 5)
        assert list_alerts(site) == [("broken", "failing"), ("loud", "failing")]
        assert "provider.example answers 503" in site.read[-1]["short_message"]
        for node in site.running_nodes:
            await site.restart(node)
            await anyio.sleep(30)
        await anyio.sleep(130)
        assert len(site.read) == 2


@pytest.mark.parametrize("setup", [OneMachine, Guide, Containers, GossipCluster, GossipInContainers])
@pytest.mark.parametrize("keys", [ALERT, {"onFailure": {"report": chat()}}], ids=["alert", "hook"])
@virtual
async def test_a_failure_is_told_once_although_each_node_has_restarted_during_the_mute(setup, keys):
    async with make_site(setup, job("x", 10, **keys)) as site:
        await site.start_all()
        await mute(await site.wait_for_leader())
        await site.wait_until(20)
        for node in site.running_nodes:
            await site.restart(node)
            await anyio.sleep(40)
        await site.wait_until(END - 1)
        assert site.read == []
        await site.wait_until(END + 200)
        assert list_alerts(site) == [("x", "failing" if keys is ALERT else "onFailure")]


@pytest.mark.parametrize("setup", [Guide, GossipCluster])
@pytest.mark.parametrize("keys", [ALERT, {"onPermanentFailure": {"report": chat()}}], ids=["alert", "hook"])
@virtual
async def test_the_next_leader_tells_the_failure_of_a_leader_that_has_died(setup, keys):
    async with make_site(setup, job("x", 10, **keys)) as site:
        await site.start_all()
        await mute(leader := await site.wait_for_leader())
        await site.wait_until(30)
        leader.kill()
        await site.wait_until(END - 1)
        assert site.read == []
        await site.wait_until(END + 200)
        assert [each["name"] for each in site.read] == ["x"]


@pytest.mark.parametrize("setup", [OneMachine, Guide, GossipCluster])
@virtual
async def test_a_mute_that_ends_while_all_nodes_are_down_is_told_after_their_start(setup):
    async with make_site(setup, job("x", 10), job("hooked", 10, onFailure={"report": chat()})) as site:
        nodes = await site.start_all()
        await mute(await site.wait_for_leader())
        await site.wait_until(30)
        for node in nodes:
            await node.stop()
        await site.wait_until(END + 100)
        await site.start_all()
        await anyio.sleep(200)
        assert list_alerts(site) == [("hooked", "onFailure"), ("x", "failing")]


@pytest.mark.parametrize("setup", [OneMachine, Guide, GossipCluster])
@virtual
async def test_unmute_sends_one_group_at_once_and_includes_an_alert_that_was_open_before(setup):
    alert = {"report": chat(), "groupInterval": 600, "repeatAfter": 60}
    jobs = job("early", 0, alert=alert), job("waiting", 2, alert=alert), *(job(name, 30, alert=alert) for name in "xy")
    async with make_site(setup, *jobs) as site:
        await site.start_all()
        await site.wait_until(5)
        assert (await type_in(find_follower(site), "mute --all --for 2h")).code == 0
        await site.wait_until(700)
        assert list_told(site) == ["early"]
        assert (await type_in(find_follower(site), "unmute --all")).code == 0
        await anyio.sleep(10)
        assert [sorted(each["jobs"]) for each in site.read] == [["early"], ["early", "waiting", "x", "y"]]


@virtual
async def test_what_is_to_repair_is_told_although_the_job_runs_again():
    jobs = job("ran-again", 10, 20, 60, onMissed="run-all", **ALERT), job("repaired", 10, onMissed="run-all", **ALERT)
    async with make_site(OneMachine, *jobs) as site:
        [node] = await site.start_all()
        await mute(node)
        await site.wait_until(30)
        site.failing.clear()
        await node.do(RerunOccurrence("repaired"))
        await site.wait_until(END - 1)
        assert site.read == []
        await site.wait_until(END + 100)
        subject = "Cron job 'ran-again' still needs a repair: 2 occurrences are not done"
        assert [each["subject"] for each in site.read] == [subject]


@pytest.mark.parametrize("keys", [ALERT, {"onFailure": {"report": chat()}}], ids=["alert", "hook"])
@virtual
async def test_what_is_to_repair_is_told_while_a_node_with_its_own_store_is_down(keys):
    async with make_site(GossipCluster, job("x", 10, 20, onMissed="run-all", **keys)) as site:
        await site.start_all()
        await mute(leader := await site.wait_for_leader())
        await find_follower(site).stop()
        await site.wait_until(15)
        site.failing.clear()
        await site.wait_until(END - 1)
        assert (site.read, leader.snapshot().unread_jobs) == ([], {"x"})
        await site.wait_until(END + 10)
        assert [each["name"] for each in site.read] == ["x"]
        await site.wait_until(END + 300)
        assert len(site.read) == 1


@virtual
async def test_an_alert_that_waits_for_its_group_through_a_short_mute_is_told_once():
    alert = {"report": chat(), "groupInterval": 600}
    async with make_site(OneMachine, job("first", 0, alert=alert), job("waiting", 2, alert=alert)) as site:
        [node] = await site.start_all()
        await site.wait_until(5)
        await mute(node, "waiting", until=30)
        await site.wait_until(40)
        assert list_told(site) == ["first", "waiting"]
        await site.wait_until(1500)
        assert len(site.read) == 2


@virtual
async def test_missed_runs_are_suppressed_and_a_paused_job_is_told_too():
    async with make_site(OneMachine, job("x", 10, alert={"report": chat(), "onMissed": True})) as site:
        [node] = await site.start_all()
        await mute(node, until=900)
        await node.stop()
        await site.wait_until(700)
        node = await site.restart(node)
        await site.wait_until(890)
        assert (await type_in(node, "pause x")).code == 0
        assert site.read == []
        await site.wait_until(905)
        assert [each["subject"] for each in site.read] == ["Cron job 'x' missed 1 run"]


@pytest.mark.parametrize("hook", ["alert", "onFailure"])
@virtual
async def test_a_page_that_is_open_closes_during_a_mute_and_a_suppressed_one_opens_after_it(hook):
    site = OneMachine(job("open", 0, 60, **{hook: PAGER}), job("muted", 30, 300, **{hook: PAGER}))
    site.failing = {"open", "muted"}
    async with run_with_pager(site):
        await site.wait_until(5)
        await mute(site.running_nodes[0])
        await site.wait_until(40)
        site.failing = set()
        await site.wait_until(END - 1)
        assert site.pages == [("open", "open"), ("open", "close")]
        await site.wait_until(310)
        assert site.pages[2:] == [("muted", "open"), ("muted", "close")]


@virtual
async def test_a_page_that_waits_for_a_repair_closes_after_a_further_failure_during_a_mute():
    retry = {"retry": {"maximumRetries": 1, "initialDelay": 2, "maximumDelay": 2}}
    site = OneMachine(job("x", 0, 10, 40, alert=PAGER, onMissed="run-all", onFailure=retry))
    async with run_with_pager(site):
        for second, failing in (-1, {"x"}), (5, set()), (20, {"x"}):
            await site.wait_until(second)
            site.failing = failing
        await mute(node := site.running_nodes[0])
        told = list(site.pages)
        await site.wait_until(60)
        site.failing = set()
        assert (await type_in(node, "rerun --to-repair --yes")).code == 0
        await site.wait_until(END + 100)
        assert site.pages == [*told, ("x", "close")]


@virtual
async def test_shell_hooks_and_check_ins_go_on_but_the_shell_of_an_alert_waits():
    hooks = {"onFailure": {"report": {**REPORT["report"], **chat()}}}
    monitor = {"url": {"value": "https://checks.example.org/x"}, "start": False}
    async with make_site(OneMachine, job("x", 10, alert=REPORT, monitor=monitor, **hooks)) as site:
        [node] = await site.start_all()
        await mute(node)
        await site.wait_until(END - 1)
        assert [(each["room"], each["alert"]) for each in site.read] == [("shell", None)]
        assert ["/fail" in str(url) for url in site.requests] == [True]
        await site.wait_until(END + 100)
        assert sorted((each["room"], each["alert"]) for each in site.read[1:]) == [("ops", None), ("shell", "failing")]


@pytest.mark.parametrize(("setup", "confirmed"), [(OneMachine, ""), (Guide, "; confirmed by a, b, c")])
@virtual
async def test_mute_names_the_monitors_that_go_on(setup, confirmed):
    monitor = {"url": {"value": "https://checks.example.org/x"}}
    jobs = job("db-dump", 900, monitor=monitor), job("db-sync", 900), job("loud", 900, monitor=monitor)
    async with make_site(setup, *jobs) as site:
        await site.start_all()
        node = await site.wait_for_leader()
        advice = "the `monitor` of db-dump still gets the failures, so pause it in its service"
        assert (await type_in(node, "mute db-*")).text.endswith(f"{confirmed}; {advice}\n")
        for command in "mute db-sync", "unmute db-*":
            assert "monitor" not in (await type_in(node, command)).text


def job_from_cron(name, *seconds):
    mail = {"report": {"mailto": {"to": "ann"}}}
    hooks = dict.fromkeys(("onSuccess", "onFailure", "alert"), mail)
    return job(name, *seconds, captureStdout=True, failsWhen={"producesStderr": False}, **hooks)


@pytest.mark.parametrize("restarts", [False, True])
@virtual
async def test_a_job_from_cron_mails_its_successes_during_a_mute_and_one_failure_after_it(restarts):
    def script(process):
        process.stderr = b"" if process.job == "silent" else b"the database is down\n"

    names = "broken", "silent", "chatty"
    async with make_site(OneMachine, *(job_from_cron(name, 10, 20) for name in names)) as site:
        site.script, site.failing = script, {"broken", "silent"}
        [node] = await site.start_all()
        await mute(node)
        await site.wait_until(30)
        if restarts:  # The output of the failures is then gone.
            await site.restart(node)
        await site.wait_until(END - 1)
        assert list_alerts(site) == [("chatty", "onSuccess")] * 2
        site.read.clear()
        await site.wait_until(END + 700)
        assert list_alerts(site) == [("broken", "onFailure"), ("silent", "failing")]


@virtual
async def test_the_failure_mail_of_a_job_from_cron_outlasts_a_restart_while_the_mail_server_is_down():
    async with make_site(OneMachine, job_from_cron("x", 10)) as site:
        site.down = {"mailto"}
        [node] = await site.start_all()
        await site.wait_until(30)
        await node.stop()
        site.down = set()
        await site.restart(node)
        await site.wait_until(700)
        assert list_alerts(site) == [("x", "onFailure")]


MUTED_HOOKS = {
    "onFailure": {"onFailure": {"report": chat()}},
    "onPermanentFailure": {"onPermanentFailure": {"report": chat()}},
    "onLate": {"onLate": {"report": chat()}, "sla": {"maxTimeSinceSuccessSeconds": 70}},
}


@pytest.mark.parametrize(
    ("setup", "event"),
    [
        (OneMachine, "restart"),
        (OneMachine, "crash"),
        (Guide, "restart"),
        (Guide, "death"),
        (Containers, "restart"),
        (GossipCluster, "restart"),
    ],
)
@virtual
async def test_suppressed_reports_outlast_their_daemon_while_the_receiver_is_down(setup, event):
    jobs = [job(hook, 10, **keys) for hook, keys in MUTED_HOOKS.items()]
    own = job("on-one-node", 10, clusterPolicy="PreferLeader", **MUTED_HOOKS["onFailure"])
    async with make_site(setup, *jobs, own) as site:
        site.down = {"ops"}
        await site.start_all()
        await mute(leader := await site.wait_for_leader())
        await site.wait_until(END + 70)
        if event == "restart":
            await leader.stop()
        else:
            leader.kill()
        site.down = set()
        if event != "death":
            await site.restart(leader)
        await site.wait_until(END + 400)
        assert list_alerts(site) == sorted([("on-one-node", "onFailure"), *((hook, hook) for hook in MUTED_HOOKS)])


@pytest.mark.parametrize("setup", [Guide, GossipCluster])
@virtual
async def test_the_suppressed_report_of_a_followers_own_job_outlasts_its_restart(setup):
    async with make_site(setup, job("x", 10, clusterPolicy="EveryNode", **MUTED_HOOKS["onFailure"])) as site:
        site.down = {"ops"}
        await site.start_all()
        await mute(await site.wait_for_leader())
        await site.wait_until(END + 70)
        await (follower := find_follower(site)).stop()
        site.down = set()
        await site.restart(follower)
        await site.wait_until(END + 400)
        assert list_alerts(site) == [("x", "onFailure")] * 3


@pytest.mark.parametrize("restarts", [False, True])
@virtual
async def test_a_breach_is_told_after_an_outage_of_its_receiver(restarts):
    async with make_site(OneMachine, job("x", 10, **MUTED_HOOKS["onLate"])) as site:
        site.down = {"ops"}
        [node] = await site.start_all()
        await site.wait_until(300)
        if restarts:
            await site.restart(node)
        site.down = set()
        await site.wait_until(700)
        assert list_alerts(site) == [("x", "onLate")]
        assert (site.read[0]["sla_check"], site.read[0]["threshold_seconds"]) == ("maxTimeSinceSuccess", 70)


@pytest.mark.parametrize("setup", [OneMachine, Guide, GossipCluster])
@virtual
async def test_only_a_breach_that_lasts_is_told_after_a_mute(setup):
    keys = {"sla": {"maxTimeSinceSuccessSeconds": 70}, "onLate": {"report": chat()}}
    async with make_site(setup, job("stale", 0, **keys), job("back", 0, END - 5, END + 50, **keys)) as site:
        site.failing.clear()
        await site.start_all()
        await mute(await site.wait_for_leader())
        await site.wait_until(END - 10)
        assert site.read == []
        assert (await site.wait_for_leader()).snapshot().late.keys() == {"stale", "back"}
        await site.wait_until(END + 90)
        assert list_alerts(site) == [("stale", "onLate")]


@virtual
async def test_the_views_show_the_failure_and_the_mute():
    async with make_site(Guide, job("x", 10), job("y", 10)) as site:
        await site.start_all()
        await site.wait_for_leader()
        node = find_follower(site)
        muted = await type_in(node, "mute x --until 2027-01-15T10:00Z --reason upgrade")
        assert muted.text == "muted x until 2027-01-15 10:00 UTC; confirmed by a, b, c\n"
        await site.wait_until(30)
        status = (await type_in(node, "status")).text
        assert "2 jobs, 2 failed, 1 muted" in status
        assert "muted until 2027-01-15 10:00 UTC: upgrade" in status
        why = (await type_in(node, "why x")).text
        assert why.startswith("x failed")
        assert "x is muted until 2027-01-15 10:00 UTC (upgrade)." in why
        for command in "audit", "audit --to-repair", "audit --to-repair --digest":
            assert "\nmuted, so no alert is sent for now: x\n" in (await type_in(node, command)).text, command
        metrics = (await fetch(node, "/metrics")).splitlines()
        assert {'cronstable_job_muted{job_name="x"} 1.0', 'cronstable_job_muted{job_name="y"} 0.0'} <= set(metrics)
        assert (await type_in(node, "unmute x --reason over")).text == "unmuted x; confirmed by a, b, c\n"
        actions = json.loads(await fetch(node, "/actions"))["actions"]
        assert [(each["action"], each["reason"]) for each in actions] == [("unmute", "over"), ("mute", "upgrade")]
        assert (await type_in(node, "unmute x")).text.startswith("x was not muted;")
        await type_in(node, "mute y")
        assert (await type_in(node, "unmute --all")).text.startswith("unmuted 1 job;")


@pytest.mark.parametrize("setup", [Guide, GossipCluster])
@virtual
async def test_a_mute_names_a_node_that_does_not_answer_but_not_one_that_has_stopped(setup):
    async with make_site(setup, job("x", 3000)) as site:
        a, b, c = await site.start_all()
        await site.wait_for_leader()
        await anyio.sleep(3)
        await c.stop()
        await anyio.sleep(1)
        assert (await mute(a)).message == "confirmed by a, b"
        b.pause()
        result = await type_in(a, "mute x --strict")
        assert (result.code, "not confirmed: no answer from b;" in result.text) == (1, True), result.text


@virtual
async def test_a_mute_and_a_pause_of_one_job_do_not_touch_each_other():
    async with make_site(Guide, job("x", 10)) as site:
        await site.start_all()
        node = await site.wait_for_leader()
        await mute(node)
        assert (await type_in(node, "resume --all --yes")).code == 0
        assert [(set(each.snapshot().muted), set(each.snapshot().paused)) for each in site.nodes] == [
            ({"x"}, set())
        ] * 3
        assert (await type_in(node, "pause x")).code == 0
        await node.do(UnmuteJobs(("x",), ()))
        assert (set(node.snapshot().muted), set(node.snapshot().paused)) == (set(), {"x"})
        assert isinstance(await node.do(MuteJobs(("x",), (), DUE + END, protect=True)), Refused)


@virtual
async def test_mutes_leave_the_room_of_the_pauses_free_and_reach_all_nodes_beyond_their_own():
    names = [f"job-{number:03}" for number in range(60)]
    async with make_site(Guide, *(job(name, 3000) for name in names)) as site:
        await site.start_all()
        node = await site.wait_for_leader()
        outcomes = [await node.do(MuteJobs((name,), (), DUE + 3600, "n" * 400)) for name in names]
        assert (outcomes[0].confirmed, outcomes[-1].confirmed) == (True, False)
        assert (await type_in(node, "pause job-000 --strict")).code == 0
        await anyio.sleep(20)
        assert [len(each.snapshot().muted) for each in site.nodes] == [60] * 3


# -- an alert that is turned on


@pytest.mark.parametrize("setup", [OneMachine, Guide, GossipCluster])
@pytest.mark.parametrize("by", ["reload", "rollout", "down"])
@virtual
async def test_a_job_that_is_failing_when_its_alert_is_turned_on_is_told_once(setup, by):
    def make_jobs(**alert):
        keys = {"alert": {**PAGER, **alert}}
        tolerated = job("tolerated", 0, alert={**keys["alert"], "afterFailures": 2})
        return job("broken", 0, **keys), job("recovered", 0, 20, **keys), tolerated

    site = setup(*make_jobs(enabled=False))
    site.failing = {"broken", "recovered", "tolerated"}
    async with run_with_pager(site):
        await site.wait_until(10)
        site.failing = set()
        await site.wait_until(40)
        await edit_all(site, *make_jobs(), by=by)
        await site.wait_until(200)
        assert list_subjects(site) == ["'broken' has failed"]
        await edit_all(site, *make_jobs(), by="rollout")
        await site.wait_until(400)
        await (await site.wait_for_leader()).do(StartRun("broken"))
        await site.wait_until(450)
        assert list_subjects(site) == ["'broken' has failed", "'broken' has recovered"]


@virtual
async def test_an_alert_that_was_open_before_it_was_turned_off_comes_back_with_its_reminders():
    alert = {**REPORT, "repeatAfter": 100}
    site = OneMachine(job("x", 0, alert=alert))
    site.failing = {"x"}
    async with site.running():
        await site.start_all()
        for second, enabled in (10, False), (30, True):
            await site.wait_until(second)
            await edit_all(site, job("x", 0, alert={**alert, "enabled": enabled}))
        await site.wait_until(200)
        kinds = [template_variables(each)["alert"] for each in site.messages]
        assert kinds == ["failing", "recovered", "failing", "reminder"]


@virtual
async def test_work_to_repair_is_told_when_the_alert_is_turned_on_and_its_repair_ends_that_alert():
    site = OneMachine(job("x", 0, 20, onMissed="run-all", alert={**REPORT, "enabled": False}))
    site.failing = {"x"}
    async with site.running():
        [node] = await site.start_all()
        await site.wait_until(10)
        site.failing = set()
        await site.wait_until(30)
        await edit_all(site, job("x", 0, 20, onMissed="run-all", alert=REPORT))
        await site.wait_until(40)
        await node.do(RerunOccurrence("x", DUE))
        await site.wait_until(200)
        assert list_subjects(site) == ["'x' still needs a repair: 1 occurrence is not done", "'x' has recovered"]


@virtual
async def test_the_end_of_an_alert_that_is_turned_off_does_not_follow_its_next_beginning():
    grouped = job("grouped", 0, alert={"report": chat(), "groupInterval": 600})
    async with make_site(OneMachine, grouped, job("x", 5)) as site:
        await site.start_all()
        for second, enabled in (10, False), (30, True):
            await site.wait_until(second)
            await edit_all(site, job("x", 5, alert={"report": chat(), "enabled": enabled}), grouped)
        await site.wait_until(700)
        assert [each["alert"] for each in site.read if "x" in each["jobs"]] == ["failing", "failing"]


@virtual
async def test_a_job_that_is_enabled_again_is_not_told_of_the_failure_before():
    site = OneMachine(job("x", 0, alert=REPORT))
    site.failing = {"x"}
    async with site.running():
        await site.start_all()
        for second, enabled in (10, False), (30, True):
            await site.wait_until(second)
            await edit_all(site, job("x", 0, alert=REPORT, enabled=enabled), by="down")
        await site.wait_until(200)
        assert list_subjects(site) == ["'x' has failed", "'x' was disabled, so its alert ends"]


@pytest.mark.parametrize("option", ["--for 31d", "--until 2020-01-01T00:00Z"])
@virtual
async def test_a_mute_without_a_near_end_is_refused_with_its_own_remedy(option):
    async with make_site(OneMachine, job("x", 10)) as site:
        [node] = await site.start_all()
        result = await type_in(node, f"mute x {option}")
        assert (result.code, dict(node.snapshot().muted)) == (1, {})
        assert "a mute must end within the next 30d; for longer, set `alert: {enabled: false}`" in result.text


@virtual
async def test_an_unmute_from_a_node_whose_clock_is_ahead_is_told_once():
    async with make_site(GossipCluster, job("x", 10)) as site:
        for name, ahead in ("a", 0), ("b", 1.5), ("c", 0):
            await site.start(name, clock=VirtualClock.of_loop(wall=site.clock.now().wall + ahead))
        await mute(leader := await site.wait_for_leader())
        await site.wait_until(30)
        await site.nodes[1].do(UnmuteJobs((), ("*",)))
        await anyio.sleep(10)
        await site.restart(leader)  # It then reads the end of the mute by the other clock.
        await anyio.sleep(200)
        assert list_alerts(site) == [("x", "failing")]
