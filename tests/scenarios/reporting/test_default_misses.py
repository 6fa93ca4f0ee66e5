"""An ``alert`` that has only an address, and the occurrences that an outage has cost."""

import anyio
import pytest

from cronstable.api import template_variables
from tests.daemons import DUE, Fleet, virtual
from tests.terminal import type_in

CHAT = {"report": {"webhook": {"url": {"value": "https://chat.invalid/ops"}}}}
HOUR = 3600


def make_fleet(count, **alert):
    jobs = [{"name": f"job-{number}", "command": "true", "schedule": "0 * * * *"} for number in range(count)]
    return Fleet(*jobs, state="local", at=DUE - 60, sharedDefaults={"alert": CHAT | alert})


async def miss_one_run(fleet):
    await (await fleet.start(wait=5)).stop()
    await fleet.wait_until(1800)
    return await fleet.start(wait=20)


def take(fleet):
    """Return the kind and the number of jobs of each message since the last call."""
    sent, fleet.messages = [template_variables(message) for message in fleet.messages], []
    return [(each["alert"], len(each["jobs"])) for each in sent]


@virtual
async def test_misses_share_their_messages_and_failures_do_not():
    async with make_fleet(30, repeatAfter=1000).running() as fleet:
        await miss_one_run(fleet)
        assert take(fleet) == [("failing", 1)]
        await fleet.wait_until(2420)
        assert take(fleet) == [("failing", 29)]
        await fleet.wait_until(HOUR - 5)
        assert take(fleet) == [("reminder", 30)]
        await fleet.wait_until(HOUR + 20)
        assert take(fleet) == [("recovered", 30)]
        fleet.failing = {"job-1", "job-2", "job-3"}
        for name in fleet.failing:
            await type_in(fleet.nodes[-1], f"run {name}")
        await anyio.sleep(15)
        assert take(fleet) == [("failing", 1)] * 3


@pytest.mark.parametrize(("alert", "expected"), [({}, ["Cron job 'job-0' has failed"]), ({"onMissed": True}, [])])
@virtual
async def test_the_alert_of_a_miss_does_not_hide_the_next_failure(alert, expected):
    async with make_fleet(1, **alert).running() as fleet:
        node = await miss_one_run(fleet)
        assert take(fleet) == [("failing", 1)]
        fleet.failing = {"job-0"}
        for _ in range(2):
            await type_in(node, "run job-0")
            await anyio.sleep(15)
        assert [template_variables(message)["subject"] for message in fleet.messages] == expected


@virtual
async def test_a_written_interval_of_zero_sends_each_miss_at_once():
    async with make_fleet(3, groupInterval=0).running() as fleet:
        await miss_one_run(fleet)
        assert take(fleet) == [("failing", 1)] * 3


@virtual
async def test_a_restart_sends_the_misses_that_a_dead_daemon_had_grouped():
    async with make_fleet(3).running() as fleet:
        (await miss_one_run(fleet)).kill()
        await fleet.start()
        await fleet.wait_until(2500)
        assert take(fleet) == [("failing", 1), ("failing", 2)]


@pytest.mark.parametrize(("alert", "expected"), [({}, []), ({"onMissed": True}, [("failing", 1)])])
@virtual
async def test_only_a_written_key_alerts_about_a_miss_in_old_history(alert, expected):
    async with make_fleet(1, onMissed=False).running() as fleet:
        await (await miss_one_run(fleet)).stop()
        fleet.sections["sharedDefaults"] = {"alert": CHAT | alert}
        node = await fleet.start(wait=90)
        if not alert:
            await type_in(node, "mute job-0 --for 1m")
            await anyio.sleep(90)
        assert take(fleet) == expected
