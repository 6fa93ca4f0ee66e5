"""The open alert or page of a job that an edit disables, removes or renames."""

from dataclasses import replace

import pytest
from msgspec import structs

from cronstable.api import template_variables
from cronstable_daemon.engine.state.rules.records import decode, encode
from tests.daemons import REPORT, Fleet, virtual
from tests.scenarios.crontabs import COPY, PURGE, Crontabs
from tests.scenarios.paging_site import PAGER, edit_all, list_subjects, run_with_pager
from tests.setups import Containers, GossipCluster, Guide, OneMachine

PAY = {"name": "pay", "command": "pay", "schedule": "0 8 * * *"}
OTHER = {"name": "other", "command": "other", "schedule": "@manual", "alert": PAGER}
ALARMS = {
    "alert": ({"alert": PAGER}, "'pay' has failed"),
    "onLate": ({"onLate": PAGER, "sla": {"maxTimeSinceSuccessSeconds": 10}}, "'pay' is late"),
    "onFailure": ({"onFailure": PAGER}, "'pay' failed"),
}
WAYS = [
    (OneMachine, "reload"),
    (OneMachine, "down"),
    (Guide, "reload"),
    (Containers, "rollout"),
    (GossipCluster, "down"),
]


@pytest.mark.rotate("way")
@pytest.mark.parametrize("way", WAYS, ids=lambda way: f"{way[0].__name__}-{way[1]}")
@pytest.mark.parametrize("edit", ["removed", "disabled"])
@pytest.mark.parametrize("alarm", ALARMS)
@virtual
async def test_an_edit_ends_the_alarm_once(alarm, edit, way):
    (keys, first), (setup, by) = ALARMS[alarm], way
    job = {**PAY, **keys}
    async with run_with_pager(setup(job, OTHER)) as site:
        site.failing = {"pay"}
        await site.wait_until(70)
        left = [{**job, "enabled": False}] if edit == "disabled" else []
        await edit_all(site, *left, OTHER, by=by)
        await site.wait_until(190)
        await site.restart(await site.wait_for_leader())
        await site.wait_until(250)
    last = [] if alarm == "onFailure" else [f"'pay' was {edit}, so its alert ends"]
    assert list_subjects(site) == [first, *last]
    assert site.pages == [("pay", "open"), ("pay", "close")]
    assert "recovered" not in template_variables(site.messages[-1])["message"]


@pytest.mark.rotate("way")
@pytest.mark.parametrize("way", WAYS, ids=lambda way: f"{way[0].__name__}-{way[1]}")
@pytest.mark.parametrize("alarm", ALARMS)
@virtual
async def test_a_renamed_job_closes_the_page_under_its_old_name(alarm, way):
    (keys, first), (setup, by) = ALARMS[alarm], way
    job = {**PAY, **keys, "schedule": "0,3 8 * * *"}
    if alarm == "onLate":
        job["sla"] = {"maxTimeSinceSuccessSeconds": 70}
    async with run_with_pager(setup(job)) as site:
        site.failing = {"pay"}
        await site.wait_until(70)
        await edit_all(site, {**job, "name": "charge"}, by=by)
        await site.wait_until(175)
        assert site.pages == [("pay", "open")]
        await site.wait_until(245)
    assert list_subjects(site) == ([first, "'charge' has recovered"] if alarm == "alert" else [first])
    assert site.pages.count(("pay", "close")) == 1


@pytest.mark.rotate("way")
@pytest.mark.parametrize("way", WAYS, ids=lambda way: f"{way[0].__name__}-{way[1]}")
@pytest.mark.parametrize(
    ("alarm", "left"),
    [*((alarm, {}) for alarm in ALARMS), ("alert", {"alert": {**PAGER, "enabled": False}})],
    ids=[*ALARMS, "muted"],
)
@virtual
async def test_a_job_that_loses_its_alarm_closes_the_page_once(alarm, left, way):
    (keys, first), (setup, by) = ALARMS[alarm], way
    async with run_with_pager(setup({**PAY, **keys}, OTHER)) as site:
        site.failing = {"pay"}
        await site.wait_until(70)
        await edit_all(site, {**PAY, **left}, OTHER, by=by)
        await site.wait_until(190)
    last = [] if alarm == "onFailure" else ["'pay' was edited, so its alert ends"]
    assert list_subjects(site) == [first, *last]
    assert site.pages == [("pay", "open"), ("pay", "close")]


@pytest.mark.parametrize("by", ["reload", "down"])
@pytest.mark.parametrize("alarm", ALARMS)
@virtual
async def test_a_page_moves_to_the_new_pager_if_the_former_one_is_known(alarm, by):
    job = {**PAY, **ALARMS[alarm][0]}
    async with run_with_pager(OneMachine(job)) as site:
        site.failing = {"pay"}
        await site.wait_until(70)
        await edit_all(
            site, {**job, alarm: {"report": {"apprise": {"url": {"fromEnvVar": "PAGER"}, "timeout": 5}}}}, by=by
        )
        await site.wait_until(190)
    moves = ["close", "open"] if by == "reload" else []
    assert [action for _, action in site.pages] == ["open", *moves]
    assert len(site.nodes[-1].logged("close any page there by hand")) == (by == "down")


@virtual
async def test_the_removal_of_on_late_leaves_the_page_of_the_alert_open():
    job = {**PAY, "alert": PAGER}
    async with run_with_pager(OneMachine({**job, **ALARMS["onLate"][0]})) as site:
        site.failing = {"pay"}
        await site.wait_until(70)
        await edit_all(site, job)
        await site.wait_until(130)
    assert site.pages == [("pay", "open")] * 2


@virtual
async def test_muted_jobs_end_their_alerts_in_one_group():
    alert = {"report": {"webhook": {"url": {"value": "http://chat.test"}}}, "groupInterval": 30}
    jobs = [{**PAY, "name": name, "command": name, "alert": alert} for name in ("a", "b")]
    async with run_with_pager(OneMachine(*jobs)) as site:
        site.failing = {"a", "b"}
        await site.wait_until(70)
        await edit_all(site, *({**job, "alert": {**alert, "enabled": False}} for job in jobs))
        await site.wait_until(130)
    assert list_subjects(site)[2:] == ["2 cron jobs were edited, so their alerts end: a, b"]


@pytest.mark.parametrize("edit", [[], [{**PAY, "alert": PAGER, "enabled": False}]], ids=["removed", "disabled"])
@virtual
async def test_an_edit_of_only_the_leader_ends_nothing(edit):
    async with run_with_pager(Guide({**PAY, "alert": PAGER}, OTHER)) as site:
        site.failing = {"pay"}
        await site.wait_until(10)
        await (await site.wait_for_leader()).reload(*edit, OTHER)
        await site.wait_until(190)
    assert site.pages == [("pay", "open")]


@virtual
async def test_a_lone_node_with_older_files_ends_nothing():
    async with run_with_pager(Guide(OTHER)) as site:
        *updated, outdated = site.running_nodes
        await outdated.stop()
        await edit_all(site, {**PAY, "schedule": "1 8 * * *", "alert": PAGER}, OTHER)
        site.failing = {"pay"}
        await site.wait_until(70)
        for node in updated:
            await node.stop()
        site.jobs = [OTHER]
        await site.start(outdated.name)
        await site.wait_until(250)
    assert site.pages == [("pay", "open")]


@pytest.mark.parametrize("left", [[], [{**PAY, "alert": PAGER, "enabled": False}]], ids=["removed", "disabled"])
@virtual
async def test_the_incident_that_an_older_release_has_left_sends_nothing(left):
    async with run_with_pager(OneMachine({**PAY, "alert": PAGER}, OTHER)) as site:
        site.failing = {"pay"}
        await site.wait_until(10)
        await site.nodes[0].stop()
        documents = site.get_contents().documents
        data = decode(documents["alerts/job/pay"].data)
        del data["destinations"]
        documents["alerts/job/pay"] = replace(documents["alerts/job/pay"], data=encode(data))
        site.jobs = [*left, OTHER]
        await site.start()
        await site.wait_until(190)
    assert site.pages == [("pay", "open")]


@pytest.mark.parametrize(("by", "is_told"), [("reload", True), ("down", False)])
@virtual
async def test_only_a_running_daemon_knows_the_reporters_that_no_job_has_any_more(by, is_told):
    async with run_with_pager(OneMachine({**PAY, "alert": REPORT}, OTHER)) as site:
        site.failing = {"pay"}
        await site.wait_until(10)
        await edit_all(site, OTHER, by=by)
        await site.wait_until(70)
    assert len(site.messages) == 1 + is_told
    assert bool(site.nodes[-1].logged("close its open alert or page by hand")) != is_told
    assert site.pages == []


@virtual
async def test_a_daemon_without_a_store_ends_the_alert_at_a_reload():
    async with Fleet({**PAY, "alert": REPORT}).running() as site:
        node = await site.start()
        site.failing = {"pay"}
        await site.wait_until(10)
        await node.reload({**PAY, "name": "other", "command": "other"})
        await site.wait_until(130)
    assert list_subjects(site) == ["'pay' has failed", "'pay' was removed, so its alert ends"]


class AlertingCrontabs(Crontabs):
    def load(self, hostname):
        result = super().load(hostname)
        jobs = [replace(job, options=replace(job.options, raw={"alert": REPORT})) for job in result.config.jobs]
        result.config = structs.replace(result.config, jobs=tuple(jobs))
        return result


@pytest.mark.parametrize("how", ["reload", "restart"])
@virtual
async def test_the_alert_of_a_crontabs_line_follows_its_command(how):
    async with AlertingCrontabs([COPY, PURGE], state="local").running() as site:
        node = await site.start()
        for second, lines in ((10, [PURGE, COPY]), (70, [COPY])):
            await site.wait_until(second)
            node = await site.edit(node, lines, how)
        await site.wait_until(130)
    assert list_subjects(site) == ["'crontab:2' has failed", "'crontab:1' was removed, so its alert ends"]
