"""A job's description and tags are for people. They are no part of what the job does."""

import anyio

from cronstable.api import StartRun
from tests.daemons import Fleet, virtual
from tests.terminal import type_in

JOB = {"name": "job", "command": "true", "schedule": "@yearly"}


@virtual
async def test_an_edited_description_and_tags_keep_the_job_set_id_and_the_past_of_a_renamed_job():
    async with Fleet(JOB, state="shared").running() as fleet:
        node = await fleet.start()
        before = node.snapshot()
        await node.do(StartRun("job"))
        await anyio.sleep(5)
        await node.reload(JOB | {"description": "<b>Copies</b> the database.", "tags": ["billing"]})
        await anyio.sleep(1)
        texts = [each.jobs["job"].options.description for each in (before, node.snapshot())]
        assert texts == ["", "<b>Copies</b> the database."]
        assert node.snapshot().job_set_id == before.job_set_id
        await node.reload(JOB | {"name": "renamed", "tags": ["web"]})
        await anyio.sleep(10)
        assert (await type_in(node, "runs renamed --json")).text.count('"run_id"') == 1
