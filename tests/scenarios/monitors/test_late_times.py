"""GET /jobs says when a job becomes late, and the monitor then finds it late."""

from datetime import datetime

import pytest

from cronstable.api import Pause, StartRun
from tests.daemons import DUE, virtual
from tests.scenarios.access.sites import StoreSite, job

NO_SUCCESS = {"maxTimeSinceSuccessSeconds": 300}


def make_site(sla=NO_SUCCESS, **keys):
    """Return a site whose job starts at second 0, which is 08:00 UTC, and then no more."""
    return StoreSite(job("job", "0 8 * * *", sla=sla), tokens={}, **{"lasts": 10.0, **keys})


def window(minute, length):
    return {"name": f"at {minute}", "schedule": f"{minute} 8 * * *", "for": length, "jobs": ["job"]}


async def read_sla(site, node):
    """Return the second of ``late_at``, and the state."""
    (entry,) = (await site.ask(node, None, "/jobs")).json
    sla = entry["sla"]
    assert sla == (await site.ask(node, None, "/jobs/job")).json["sla"]
    at = round(datetime.fromisoformat(sla["late_at"]).timestamp() - DUE) if "late_at" in sla else None
    return at, sla["state"]


@pytest.mark.parametrize(
    ("sla", "keys", "second"),
    [
        (NO_SUCCESS, {}, 310),
        (NO_SUCCESS | {"maxRuntimeSeconds": 90}, {"lasts": 1000.0}, 90),
        (NO_SUCCESS, {"maintenance": [window(1, "2m")]}, 430),
        (NO_SUCCESS, {"maintenance": [window(5, "7m"), window(13, "5m")]}, 730),
    ],
    ids=["no success", "long run", "window before the limit", "limit inside a window"],
)
@virtual
async def test_the_time_is_that_of_the_monitor(sla, keys, second):
    async with make_site(sla, **keys).running() as site:
        node = await site.start()
        await site.wait_until(20)
        assert await read_sla(site, node) == (second, "ok")
        await site.wait_until(second - 1)
        assert await read_sla(site, node) == (second, "ok")
        await site.wait_until(second + 60)
        assert (await read_sla(site, node))[1] == "late"


@pytest.mark.parametrize("is_watched", [True, False])
@virtual
async def test_a_pause_puts_the_time_off(is_watched):
    async with make_site().running() as site:
        node = await site.start()
        await site.wait_until(20)
        assert await read_sla(site, node) == (310, "ok")
        await node.do(Pause("job", DUE + 420))
        if is_watched:
            assert await read_sla(site, node) == (None, "ok")
        await site.wait_until(430)
        assert await read_sla(site, node) == (710, "ok")


@virtual
async def test_a_success_on_another_node_moves_the_time_before_the_next_check():
    async with make_site().running() as site:
        first, second = await site.start_all()
        await site.wait_until(20)
        assert await read_sla(site, second) == (310, "ok")
        await first.do(StartRun("job"))
        await site.wait_until(40)
        assert await read_sla(site, second) == (330, "ok")
