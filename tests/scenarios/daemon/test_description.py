"""A job's description and tags are for people. They are no part of what the job does."""

import anyio

from cronstable.api import StartRun
from tests.daemons import Fleet, virtual
from tests.terminal import type_in

RETRY = {"maximumRetries": 1, "initialDelay": 30, "maximumDelay": 30, "backoffMultiplier": 1}
JOB = {"name": "job", "command": "true", "schedule": "@yearly", "failsWhen": {"always": True}}


@virtual
async def test_an_edited_description_keeps_the_job_set_id_and_the_waiting_retry():
    job = JOB | {"onFailure": {"retry": RETRY}}
    async with Fleet(job, state="shared").running() as fleet:
        node = await fleet.start()
        before = node.snapshot()
        await node.do(StartRun("job"))
        await anyio.sleep(5)
        await node.reload(job | {"description": "<b>Copies</b> the database."})
        await anyio.sleep(60)
        texts = [each.jobs["job"].options.description for each in (before, node.snapshot())]
        assert texts == ["", "<b>Copies</b> the database."]
        assert (node.snapshot().job_set_id, len(fleet.starts)) == (before.job_set_id, 2)


@virtual
async def test_edited_tags_keep_the_job_set_id_the_waiting_retry_and_the_past_of_a_renamed_job():
    job = JOB | {"onFailure": {"retry": RETRY}}
    async with Fleet(job, state="shared").running() as fleet:
        node = await fleet.start()
        before = node.snapshot().job_set_id
        await node.do(StartRun("job"))
        await anyio.sleep(5)
        await node.reload(job | {"tags": ["billing"]})
        await anyio.sleep(60)
        assert (node.snapshot().job_set_id, len(fleet.starts)) == (before, 2)
        await node.reload(job | {"name": "renamed", "tags": ["web"]})
        await anyio.sleep(10)
        assert (await type_in(node, "runs renamed --json")).text.count('"run_id"') == 2
