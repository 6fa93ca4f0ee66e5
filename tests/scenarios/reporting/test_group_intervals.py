"""During a long outage, ``alert.groupInterval`` sends one message in each interval."""

from cronstable.api import template_variables
from tests.daemons import Fleet, virtual

ALERT = {"groupInterval": 60, "report": {"webhook": {"url": {"value": "https://chat.invalid/ops"}}}}
SCHEDULES = {"first": "0 0", "grouped": "10 0", "after-group": "10 1", "after-quiet": "10 3"}


@virtual
async def test_a_sent_group_begins_the_next_interval():
    jobs = [
        {"name": name, "command": name, "schedule": f"{at} 8 * * * *", "alert": ALERT} for name, at in SCHEDULES.items()
    ]
    async with Fleet(*jobs).running() as fleet:
        fleet.failing = set(SCHEDULES)
        await fleet.start()
        for second, count in (1, 1), (59, 1), (61, 2), (119, 2), (121, 3), (191, 4):
            await fleet.wait_until(second)
            assert [template_variables(each)["jobs"][0] for each in fleet.messages] == [*SCHEDULES][:count], second
