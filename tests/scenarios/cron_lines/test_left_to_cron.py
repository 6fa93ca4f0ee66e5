"""A time at which cron starts the job's line is skipped, and needs no repair. Here, cron is always due."""

import re

import anyio
import pytest

from cronstable.api import template_variables
from cronstable_daemon.engine.reporting.delivery import MessageDeliverer
from cronstable_daemon.features.cron_lines import feature, skips
from cronstable_daemon.system_cron.machine import Machine
from cronstable_daemon.system_cron.marks import MARK, hash_content, hash_line
from tests.daemons import DUE, REPORT, virtual
from tests.setups import GossipCluster, Guide, OneMachine
from tests.terminal import type_in

LINE = "* * * * * root pay\n"
ORIGIN = {"host": "a", "crontab": "/etc/cron.d/shop", "lineChecksum": hash_line(LINE)}
PAY = {"name": "pay", "command": "pay", "schedule": "* * * * *", "importedFrom": ORIGIN, "clusterPolicy": "EveryNode"}


@pytest.fixture
def crontab(tmp_path, monkeypatch):
    monkeypatch.setattr(feature, "Machine", lambda: Machine(str(tmp_path), "a"))
    monkeypatch.setattr(skips, "select_started", lambda duplicates, *_: duplicates)
    file = tmp_path / "etc/cron.d/shop"
    file.parent.mkdir(parents=True)
    file.write_text(MARK + LINE)
    return file


def list_times(site):
    return [start.at - DUE for start in site.starts if start.at and start.at > DUE]


def list_subjects(site):
    return [template_variables(each)["subject"] for each in site.messages]


@pytest.mark.parametrize("setup", [OneMachine, Guide, GossipCluster])
@virtual
async def test_the_crontab_decides_at_each_time_and_nothing_is_to_repair(crontab, setup):
    sla = {"lateAfterSeconds": 20, "maxTimeSinceSuccessSeconds": 100}
    job = PAY | {"onMissed": "run-all", "onPaused": "repair", "sla": sla, "onLate": REPORT}
    async with setup(job, sharedDefaults={"alert": REPORT}).running() as site:
        node, *_ = await site.start_all()
        await site.wait_until(119)
        crontab.write_text(LINE)
        await site.wait_until(190)
        assert "cron runs line 1 of /etc/cron.d/shop at this time" in (await type_in(node, "why pay")).text
        await type_in(node, "pause pay --for 1m")
        await site.wait_until(359)
        crontab.write_text(MARK + LINE)
        await site.wait_until(370)
        assert list_times(site) == [60, 360]
        assert (await type_in(node, "audit --to-repair")).code == 0
        assert list_subjects(site) == ["jobs can run twice on node a"]
        await site.restart(node)
        await site.wait_until(430)
        assert list_times(site) == [60, 360, 420]


@virtual
async def test_a_manual_run_starts(crontab):
    crontab.write_text(LINE)
    async with OneMachine(PAY).running() as site:
        node = await site.start()
        await site.wait_until(70)
        await type_in(node, "run pay")
        await anyio.sleep(1)
        assert len(site.starts) == 1


@pytest.mark.parametrize(("setup", "times"), [(Guide, [60, 120]), (GossipCluster, [60, 120]), (OneMachine, [])])
@virtual
async def test_a_job_that_fails_over_is_not_skipped(crontab, setup, times):
    crontab.write_text(LINE)
    async with setup(PAY | {"clusterPolicy": "Leader"}).running() as site:
        node, *_ = await site.start_all()
        await site.wait_until(130)
        assert list_times(site) == times
        status = " ".join((await type_in(node, "status")).text.split())
        assert ("that job runs twice" in status) == bool(times)


@virtual
async def test_a_crontab_that_does_not_answer_costs_no_run(crontab, monkeypatch):
    def time_out(*_):
        raise TimeoutError

    crontab.write_text(LINE)
    monkeypatch.setattr(skips, "select_started", time_out)
    async with OneMachine(PAY).running() as site:
        await site.start()
        await site.wait_until(70)
        assert list_times(site) == [60]


@virtual
async def test_a_stop_during_the_read_costs_no_run(crontab, monkeypatch):
    async def hang(*_):
        await anyio.sleep(4)
        return []

    async with OneMachine(PAY).running() as site:
        node = await site.start()
        await site.wait_until(50)
        monkeypatch.setattr(skips.CronStartFinder, "_find_lines", hang)
        await site.wait_until(61)
        await site.restart(node)
        await site.wait_until(110)
        assert list_times(site) == [60]


@virtual
async def test_each_change_is_told_once_and_only_a_tidied_line_leaves_no_warning(crontab):
    async def change(text):
        """Return the number of messages, also after a restart, and whether ``status`` names the crontab."""
        nonlocal node
        site.messages.clear()
        crontab.unlink() if text is None else crontab.write_text(text)
        await anyio.sleep(71)
        node = await site.restart(node)
        await anyio.sleep(200)
        assert set(list_subjects(site)) <= {"a moved crontab has changed on node a"}
        return len(site.messages), "/etc/cron.d/shop" in (await type_in(node, "status")).text

    job = PAY | {"schedule": "0 3 1 * *", "importedFrom": ORIGIN | {"crontabChecksum": hash_content([LINE.strip()])}}
    async with OneMachine(job, sharedDefaults={"alert": REPORT}).running() as site:
        node = await site.start()
        assert await change(f"{MARK}{LINE}@daily root other\n") == (0, False)
        assert await change(f"{MARK}@daily root pay\n") == (1, True)
        assert await change("") == (1, False)
        assert await change(None) == (1, True)


@virtual
async def test_each_owner_learns_only_of_her_own_crontab(crontab, monkeypatch):
    mails = []

    def queue(deliverer, entry, section):
        mails.append((section["to"], re.findall(r"/etc/cron.d/(\w+)", entry.message.detail)))

    def make_job(name, to):
        origin = ORIGIN | {"crontab": f"/etc/cron.d/{name}", "crontabChecksum": "0"}
        return PAY | {"name": name, "importedFrom": origin, "onFailure": {"report": {"mailto": {"to": to}}}}

    monkeypatch.setattr(MessageDeliverer, "add", queue)
    jobs = (
        make_job("a", "ann@shop.test"),
        make_job("b", "bob@shop.test"),
        make_job("c", ""),
        make_job("d", "ops@shop.test"),
    )
    alert = {"report": {"mailto": {"to": "ops@shop.test"}}}
    async with OneMachine(*jobs, sharedDefaults={"alert": alert}).running() as site:
        await site.start()
        await anyio.sleep(200)
    assert sorted(mails) == [("ann@shop.test", ["a"]), ("bob@shop.test", ["b"]), ("ops@shop.test", [*"abcd"])]
