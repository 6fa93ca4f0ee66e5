"""A runner gets one name from all daemons of a site."""

import pytest

from tests.daemons import virtual
from tests.scenarios.runners import Engine, Runner
from tests.setups import SETUPS, Containers, OneMachine

JOB = {"name": "backup", "schedule": "* * * * *", "engine": {"lasts": 1}}


@pytest.fixture
def names(monkeypatch):
    names, start = [], Runner.start

    async def note(self, request):
        assert request.occurrence.run_id == request.variables["CRONSTABLE_RUN_ID"]
        names.append(await request.read_site())
        return await start(self, request)

    monkeypatch.setattr(Runner, "start", note)
    return names


@pytest.mark.parametrize("setup", SETUPS)
@virtual
async def test_the_next_leader_has_the_same_name(setup, names):
    Engine(site := setup(JOB))
    async with site.running():
        await site.start_all()
        await site.wait_until(10)
        await (await site.wait_for_leader()).stop()
        if setup is OneMachine:
            await site.start_all()
        await site.wait_until(70)
    first, second = names
    assert first == second != ""


@virtual
async def test_the_name_outlives_a_restore_with_new_containers(names):
    Engine(site := Containers(JOB))
    async with site.running():
        node = await site.start()
        await site.wait_until(10)
        dump = site.state_server.dump()
        await node.stop()
        site.state_server.restore(dump)
        await site.start()
        await site.wait_until(70)
    first, second = names
    assert first == second
