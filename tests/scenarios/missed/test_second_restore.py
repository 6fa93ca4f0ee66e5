"""An operator restores the wrong dump of a separate state store, and then a newer one."""

from copy import deepcopy

import anyio

from tests.daemons import DUE, REPORT, Fleet, virtual

JOB = {"name": "charge", "command": "true", "schedule": "*/10 0 8 * * * *", "onMissed": "run-all"}
NOTIFY = {"events": ["store_rollback"], **REPORT}


@virtual
async def test_each_restore_is_told_although_the_second_dump_has_more_stamps():
    async with Fleet(JOB, election="claims", state="shared", at=DUE - 20, notify=NOTIFY).running() as fleet:
        node = await fleet.start()
        dumps = []
        for second in (-5, 45):
            await fleet.wait_until(second)
            dumps.append(deepcopy(fleet.stores))
        await fleet.wait_until(58)
        for count, dump in enumerate(dumps, start=1):
            await node.stop()
            fleet.stores = dump
            node = await fleet.start()
            await anyio.sleep(15)
            assert [message.event for message in fleet.messages] == ["store_rollback"] * count
        assert [start.at - DUE for start in fleet.starts] == [*range(0, 60, 10)]
