"""Runs that hang under ``Allow``, in whole daemons on virtual time."""

import math

import anyio
import pytest

from cronstable.api import StartRun, template_variables
from tests.daemons import DUE, REPORT, virtual
from tests.scenarios.flows import CLUSTER, Site, job

STUCK, RECOVERED = "Cron job 'sync' is stuck", "Cron job 'sync' has recovered"


def make_site(schedule="*/12 * * * * * *", *, lasts=2, setup=(), **keys):
    site = Site(job("sync", schedule, alert=REPORT, **keys), **dict(setup))
    site.at, site.lasts = DUE - 11, lasts
    return site


def get_text(site):
    return template_variables(site.messages[0])["message"]


@pytest.mark.parametrize(("setup", "nodes"), [({}, "a"), (CLUSTER, "ab")])
@virtual
async def test_a_pile_has_one_alert_and_one_recovery(setup, nodes):
    async with make_site(setup=setup).running() as site:
        await site.start_all(nodes)
        await site.wait_until(30)
        site.lasts = math.inf
        await site.wait_until(66)
        assert (await site.judge("sync"), site.subjects) == ("running", [])
        await site.wait_until(78)
        assert (await site.judge("sync"), site.subjects) == ("stuck", [STUCK])
        assert "over 36 s, and later runs pile up beside it; no recent success took more than 10 s" in get_text(site)
        await site.wait_until(126)
        site.lasts = 2
        first, *others = list(site.processes.values())
        for process in others:
            process.end()
            await anyio.sleep(6)
        assert (await site.judge("sync"), site.subjects) == ("stuck", [STUCK])
        first.end()
        await anyio.sleep(32)
        assert (await site.judge("sync"), site.subjects) == ("ok", [STUCK, RECOVERED])


@virtual
async def test_runs_that_overlap_by_design_are_not_stuck():
    async with make_site(lasts=61).running() as site:
        await site.start()
        await site.wait_until(400)
        assert (await site.judge("sync"), site.messages, site.most_at_once) == ("running", [], 6)


@pytest.mark.parametrize(("has_succeeded", "expected"), [(False, []), (True, [STUCK])])
@virtual
async def test_manual_runs_are_a_pile_only_beside_a_run_that_is_known_to_be_overdue(has_succeeded, expected):
    async with make_site("@manual").running() as site:
        node = await site.start()
        if has_succeeded:
            await node.do(StartRun("sync"))
            await anyio.sleep(5)
        site.lasts = math.inf
        for _ in range(12):
            await node.do(StartRun("sync"))
            await anyio.sleep(5)
        assert (len(site.processes), site.subjects) == (12, expected)


@virtual
async def test_a_run_that_hangs_under_flock_is_stuck():
    def script(process):
        is_locked = bool(site.processes)
        process.lasts, process.exit_code = (0, 75) if is_locked else (site.lasts, 0)

    site = make_site(skipExitCodes=[75])
    site.script = script
    async with site.running():
        await site.start()
        await site.wait_until(30)
        site.lasts = math.inf
        await site.wait_until(126)
        assert (await site.judge("sync"), site.subjects) == ("stuck", [STUCK])
        assert "and later runs have nothing to do" in get_text(site)
        site.lasts = 2
        (hung,) = site.processes.values()
        hung.end()
        await anyio.sleep(10)
        assert (await site.judge("sync"), site.subjects) == ("ok", [STUCK, RECOVERED])
