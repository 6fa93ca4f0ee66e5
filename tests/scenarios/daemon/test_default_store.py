"""A daemon without ``state`` and ``cluster`` keeps its state in ``$STATE_DIRECTORY``."""

import pytest

from cronstable.api import Pause
from tests.daemons import DUE, Fleet, virtual

NIGHTLY = {"command": "true", "schedule": "0 8 * * *"}


class Volume(Fleet):
    """Containers that mount one volume. Their files have no ``state``."""

    def __init__(self, *jobs, **keys):
        super().__init__(*jobs, **keys)
        self.environ = {"STATE_DIRECTORY": "/var/lib/cronstable"}

    def get_contents(self, node="a"):
        return super().get_contents("a")


@pytest.mark.parametrize("next_name", ["a", "b"])
@virtual
async def test_the_next_container_continues_pauses_retries_history_and_catch_up(next_name):
    jobs = (
        {"name": "export", **NIGHTLY, "onFailure": {"retry": {"maximumRetries": 1, "initialDelay": 100}}},
        {"name": "paused", "command": "true", "schedule": "2 8 * * *"},
        {"name": "late", "command": "true", "schedule": "1 8 * * *", "onMissed": "run-all"},
    )
    async with Volume(*jobs).running() as site:
        site.failing.add("export")
        first = await site.start()
        await first.do(Pause("paused", DUE + 3600))
        await site.wait_until(10)
        await first.stop()
        site.failing.clear()
        await site.wait_until(70)
        await site.start(next_name)
        await site.wait_until(200)
        assert [(start.job, start.at - DUE) for start in site.starts] == [("export", 0), ("late", 60), ("export", 0)]
        assert [row["outcome"] for row in site.read_stream("runs/export")] == ["failure", "success"]


@virtual
async def test_reboot_runs_at_each_start():
    async with Volume({"name": "warm", "command": "true", "schedule": "@reboot"}).running() as site:
        for _ in range(2):
            await (await site.start(wait=10)).stop()
        assert len(site.starts) == len(site.read_stream("runs/warm")) == 2


@virtual
async def test_a_reload_that_writes_the_section_or_removes_it_costs_and_repeats_nothing():
    jobs = (
        {"name": "night", **NIGHTLY, "onMissed": "run-all"},
        {"name": "paused", "command": "true", "schedule": "* * * * *"},
    )
    async with Volume(*jobs).running() as site:
        node = await site.start()
        await node.do(Pause("paused", DUE + 3600))
        for second, state in ((10, "local"), (70, None)):
            await site.wait_until(second)
            site.state = state
            await node.reload(*jobs)
            assert node.host.snapshot().state.is_default == (state is None)
        await node.stop()
        await site.start()
        await site.wait_until(130)
        assert [start.job for start in site.starts] == ["night"]
