"""An occurrence keeps its date and its zone, whatever is edited after it was due."""

import json

import anyio
import pytest

from cronstable_daemon.engine.state.rules import records
from tests.daemons import DUE, REPORT, virtual
from tests.scenarios.crontabs import Crontabs
from tests.scenarios.flows import HOURLY, Flow, child, job
from tests.setups import SETUPS, WITH_SERVERS, GossipCluster, Guide, OneMachine
from tests.terminal import type_in

DAILY, NIGHT, HAWAII = "0 8 * * *", "2027-01-15T08:00:00Z", "Pacific/Honolulu"
IN_UTC, IN_HAWAII = ("2027-01-15", "UTC"), ("2027-01-14", HAWAII)
RERUN = f"rerun charge --scheduled-at {NIGHT}"
RUN = f"run charge --scheduled-at {NIGHT}"
BACKFILL = f"backfill charge --from {NIGHT} --to {NIGHT} --force"  # Gossip needs the force.
REPAIR = "rerun --to-repair --yes"


def list_dates(site, name=None):
    starts = (each for each in site.starts if name in (None, each.job))
    return [(each.env["CRONSTABLE_SCHEDULED_DATE"], each.env["CRONSTABLE_TIMEZONE"]) for each in starts]


def set_zone(site, zone=HAWAII):
    site.sections["defaults"] = {"timezone": zone}


async def deploy(site, *jobs):
    for node in site.nodes:
        if node.is_running:
            await node.reload(*jobs)


async def fail_the_night(site, name="charge"):
    site.failing.add(name)
    await site.start_all()
    await site.wait_until(10)
    site.failing.clear()


def make_rows_old(site):
    """Leave the rows as 2.7 wrote them."""
    stream = site.get_contents().streams["runs/charge"]
    for number, raw in stream.items():
        row = dict(records.decode(raw))
        del row["date"], row["zone"]
        stream[number] = records.encode(row)


def lose_versions(site):
    del site.get_contents().streams["roster/versions"]


@pytest.mark.rotate("setup")
@pytest.mark.parametrize("setup", SETUPS)
@pytest.mark.parametrize("schedule", [DAILY, HOURLY])
@pytest.mark.parametrize("command", [RERUN, RUN, BACKFILL, REPAIR])
@virtual
async def test_a_repair_keeps_the_date_after_a_rolling_restart(setup, schedule, command):
    async with setup(job("charge", schedule, onMissed="run-all")).running() as site:
        await fail_the_night(site)
        set_zone(site)
        for node in site.running_nodes:
            await site.restart(node)
            await anyio.sleep(10)
        result = await type_in(await site.wait_for_leader(), command)
        await anyio.sleep(5)
        assert list_dates(site) == [IN_UTC] * 2, result.text


@pytest.mark.rotate("election", "state")
@pytest.mark.parametrize(("election", "state"), [(None, None), ("claims", None), ("claims", "shared")])
@virtual
async def test_waiting_descendants_keep_the_date(election, state):
    steps = job("a", DAILY), job("b", DAILY), child("both", "a", "b"), child("last", "both")
    own = job("own", "0 17 * * *", after="a", timezone="Asia/Tokyo")
    async with Flow(*steps, own, election=election, state=state).running() as site:
        await site.start()
        await site.wait_until(5)
        set_zone(site)
        await deploy(site)
        await site.wait_until(40)
        assert [list_dates(site, step["name"]) for step in steps] == [[IN_UTC]] * 4
        assert list_dates(site, "own") == [("2027-01-15", "Asia/Tokyo")]


@pytest.mark.rotate("setup")
@pytest.mark.parametrize("setup", [*WITH_SERVERS, OneMachine])
@virtual
async def test_blocked_descendants_keep_the_date_when_a_zone_is_taken_back(setup):
    async with setup(job("charge", "0 22 * * *"), child("mail", "charge"), child("file", "mail")).running() as site:
        set_zone(site)
        await fail_the_night(site)
        set_zone(site, "UTC")
        await deploy(site)
        await type_in(await site.wait_for_leader(), f"{RERUN} --wait")
        assert list_dates(site) == [IN_HAWAII] * 4


@pytest.mark.rotate("setup")
@pytest.mark.parametrize("setup", [Guide, OneMachine])
@virtual
async def test_a_retry_and_its_child_keep_the_date_on_a_machine_in_another_zone(setup):
    retry = {"retry": {"maximumRetries": 1, "initialDelay": 40, "maximumDelay": 40, "backoffMultiplier": 1}}
    async with setup(job("charge", DAILY, utc=False, onFailure=retry), child("mail", "charge")).running() as site:
        site.environ = {"TZ": "UTC"}
        await fail_the_night(site)
        site.environ = {"TZ": HAWAII}
        for node in site.running_nodes:
            await site.restart(node)
        await site.wait_until(100)
        assert list_dates(site) == [IN_UTC] * 3


@pytest.mark.parametrize("restarted", ["a", "b"])
@virtual
async def test_a_catch_up_of_each_node_has_the_zone_of_its_own_machine(restarted):
    zones = {"a": "UTC", "b": HAWAII}

    class Site(Guide):
        def load(self, hostname):
            self.environ = {"TZ": zones[hostname]}
            return super().load(hostname)

    async with Site(
        job("charge", "* * * * *", utc=False, clusterPolicy="EveryNode", onMissed="run-all")
    ).running() as site:
        nodes = {name: await site.start(name, wait=10) for name in zones}
        await site.wait_until(30)
        await nodes[restarted].stop()
        await site.wait_until(150)
        await site.start(restarted)
        await site.wait_until(170)
        dates = [date for date, each in zip(list_dates(site), site.starts, strict=True) if each.node == restarted]
        assert dates == [IN_UTC if restarted == "a" else IN_HAWAII] * 3


@virtual
async def test_a_catch_up_has_the_old_zone_and_the_next_occurrence_the_new_one():
    async with OneMachine(job("charge", "* * * * *", onMissed="run-all")).running() as site:
        await (await site.start(wait=5)).stop()
        await site.wait_until(30)
        set_zone(site)
        await site.start()
        await site.wait_until(65)
        assert list_dates(site) == [IN_UTC, IN_HAWAII]


@virtual
async def test_a_new_gossip_node_finds_the_date_far_back_in_the_store_of_a_peer():
    async with GossipCluster(job("charge", "0-59 0 * * * * *")).running() as site:
        await site.start("b"), await site.start("c")
        await site.wait_until(65)
        set_zone(site)
        await deploy(site)
        node = await site.start("a", wait=30)
        site.starts.clear()
        await type_in(node, "run charge --scheduled-at 2027-01-15T08:00:05Z --force")
        await anyio.sleep(5)
        assert list_dates(site) == [IN_UTC]


@pytest.mark.parametrize("how", ["reload", "restart"])
@virtual
async def test_a_line_of_a_crontab_keeps_the_date_below_a_new_cron_tz(how):
    line = f"{DAILY} echo purge"
    async with Crontabs([line], state="local").running() as site:
        node = await site.edit(await site.start(wait=20), [f"CRON_TZ={HAWAII}", line], how)
        result = await type_in(node, f"rerun crontab:2 --scheduled-at {NIGHT} --wait")
        assert list_dates(site) == [IN_UTC] * 2, result.text


@virtual
async def test_a_renamed_job_and_a_new_child_keep_the_date():
    async with OneMachine(job("old", DAILY, command="charge")).running() as site:
        await fail_the_night(site, "old")
        set_zone(site)
        await deploy(site, job("charge", DAILY, command="charge"), child("mail", "charge"))
        await type_in(site.nodes[0], f"{RERUN} --wait")
        await type_in(site.nodes[0], f"run mail --scheduled-at {NIGHT} --wait")
        assert list_dates(site) == [IN_UTC] * 3


@virtual
async def test_an_occurrence_keeps_the_date_after_its_row_was_trimmed():
    async with OneMachine(job("charge", "* 0-1 * * * * *")).running() as site:
        site.state_keys = {"maxRunsPerJob": 5}
        await (await site.start(wait=155)).stop()
        assert DUE not in [row["scheduledAt"] for row in site.read_stream("runs/charge")]
        set_zone(site)
        site.starts.clear()
        await type_in(await site.start(wait=5), f"{RERUN} --force --wait")
        assert list_dates(site) == [IN_UTC]


async def restart_in_hawaii(site, *losses):
    await fail_the_night(site)
    await site.nodes[0].stop()
    for lose in losses:
        lose(site)
    set_zone(site)
    return await site.start(wait=5)


@pytest.mark.parametrize("lose", [make_rows_old, lose_versions])
@pytest.mark.parametrize("schedule", [DAILY, HOURLY])
@virtual
async def test_either_the_row_or_the_version_is_enough(schedule, lose):
    async with OneMachine(job("charge", schedule)).running() as site:
        node = await restart_in_hawaii(site, lose)
        await type_in(node, f"{RERUN} --wait")
        assert list_dates(site) == [IN_UTC] * 2


@pytest.mark.parametrize("forced", [RERUN, RUN])
@virtual
async def test_an_unknown_zone_needs_force(forced):
    async with OneMachine(job("charge", DAILY, onMissed="run-all")).running() as site:
        node = await restart_in_hawaii(site, make_rows_old, lose_versions)
        for command in (RERUN, RUN, REPAIR, BACKFILL):
            code, text = await type_in(node, command)
            assert (code, "its date may not be 2027-01-14" in text) == (1, True), (command, text)
        await type_in(node, f"{forced} --force --wait")
        assert list_dates(site) == [IN_UTC, IN_HAWAII]


@pytest.mark.rotate("setup")
@pytest.mark.parametrize("setup", [OneMachine, Guide])
@pytest.mark.parametrize("edit", [{"timezone": "Asia/Tokyo"}, {"schedule": "0 7 * * *"}])
@virtual
async def test_a_date_that_had_another_time_is_not_run_again(setup, edit):
    async with setup(job("charge", DAILY)).running() as site:
        await site.start_all()
        await site.wait_until(10)
        await deploy(site, job("charge", DAILY) | edit)
        await anyio.sleep(5)
        for command, expected in [
            ("backfill charge --from 2027-01-15 --to 2027-01-15", 0),
            ("rerun charge --scheduled-at 2027-01-15 --dry-run", 1),
            ("rerun charge --scheduled-at 2027-01-15", 1),
            ("run charge --scheduled-at 2027-01-15", 1),
            ("run charge --scheduled-at 2027-01-15 --repair", 1),
        ]:
            code, text = await type_in(site.nodes[-1], command)
            assert "an earlier schedule or zone then, and its time for 2027-01-15 was 2027-01-15T08:00:00+00" in text
            assert (code, "force" in text) == (expected, False), text
        assert list_dates(site) == [IN_UTC]
        _, text = await type_in(site.nodes[-1], "rerun charge --scheduled-at 2027-01-14")
        assert "is from before the job was added" in text


@virtual
async def test_a_date_does_not_select_the_next_night_after_a_zone_that_keeps_the_instant(tmp_path):
    keys = {"onMissed": "run-all", "alert": {"repeatAfter": 3600, **REPORT}}
    moved = job("charge", "0 22 * * *", timezone=HAWAII, **keys)
    (tmp_path / "new.yaml").write_text(json.dumps({"jobs": [moved]}))
    async with OneMachine(job("charge", DAILY, **keys)).running() as site:
        site.failing.add("charge")
        node = await site.start()
        await site.wait_until(86_400 + 10)
        assert "deploy just after" not in (await type_in(node, f"diff {tmp_path}/new.yaml")).text
        await deploy(site, moved)
        await anyio.sleep(3700)
        assert "the last scheduled date is 2027-01-16" in site.messages[-1].alert.to_repair[0].text
        for command, expected in [
            ("run charge --scheduled-at DATE", 1),
            ("rerun charge --scheduled-at DATE --force", 1),
            ("rerun char* --scheduled-at DATE", 1),
            ("backfill charge --from DATE --to DATE", 1),
            ("dismiss charge --scheduled-at DATE --reason waived", 1),
            ("dismiss charge --from DATE --to DATE --reason waived", 1),
            ("dismiss char* --from DATE --to DATE --succeeded", 1),
            ("why charge DATE", 0),
        ]:
            code, text = await type_in(node, command.replace("DATE", "2027-01-15"))
            assert "2027-01-15 selects the occurrence of 2027-01-16" in text, (command, text)
            assert (code, "was 2027-01-14T22:00:00-10:00" in text) == (expected, True), (command, text)
        assert len(site.starts) == 2


@virtual
async def test_a_manual_run_for_a_full_time_of_the_new_schedule_gets_a_warning():
    async with OneMachine(job("charge", DAILY)).running() as site:
        await site.start_all()
        await site.wait_until(10)
        await deploy(site, job("charge", "0 7 * * *"))
        code, text = await type_in(site.nodes[0], "run charge --scheduled-at 2027-01-15T07:00:00Z --wait")
        assert (code, "warning: 2027-01-15 07:00 UTC was never due" in text) == (0, True), text


@pytest.mark.parametrize(("zone", "notes"), [(HAWAII, 2), ("Asia/Tokyo", 0)])
@virtual
async def test_the_lists_name_a_date_that_the_time_does_not_show(zone, notes):
    async with OneMachine(job("charge", DAILY, onMissed="run-all"), child("mail", "charge")).running() as site:
        await fail_the_night(site)
        set_zone(site, zone)
        await deploy(site)
        await anyio.sleep(5)
        for command in ("audit", "audit --to-repair", "rerun --to-repair --dry-run"):
            _, text = await type_in(site.nodes[0], command)
            assert text.count("the scheduled date is 2027-01-15") == notes, text


@pytest.mark.parametrize(
    ("edit", "is_told"),
    [
        ({"timezone": HAWAII, "schedule": "0 22 * * *"}, True),
        ({"timezone": HAWAII, "schedule": "0 22 * * *", "enabled": False}, False),
        ({"timezone": HAWAII, "schedule": "@manual"}, False),
        ({"timezone": HAWAII}, False),
        ({"schedule": "0 7 * * *"}, False),
    ],
)
@virtual
async def test_diff_names_a_new_date_of_the_next_run(tmp_path, edit, is_told):
    (tmp_path / "new.yaml").write_text(json.dumps({"jobs": [job("charge", DAILY) | edit]}))
    async with OneMachine(job("charge", DAILY), at=DUE - 600).running() as site:
        code, text = await type_in(await site.start(), f"diff {tmp_path}/new.yaml")
    assert (code, "changes the date" in text) == (3, is_told)
    assert (f"from 2027-01-15 (UTC) to 2027-01-14 ({HAWAII})" in text) == is_told
