"""A token ends with its file, whatever else is wrong."""

import anyio
import pytest

from tests.daemons import virtual
from tests.scenarios.access.sites import CONTROL, StoreSite, job

CHANGES = {
    "deleted": lambda path: path.unlink(),
    "emptied": lambda path: path.write_text(" \n"),
    "replaced": lambda path: path.write_text("successor\n"),
}


@pytest.mark.parametrize("change", CHANGES)
@virtual
async def test_a_token_and_its_streams_end_within_a_minute_although_reloads_fail(change):
    async with StoreSite(job("job"), tokens={"ops": CONTROL, "leaver": CONTROL}).running() as site:
        node = await site.start()
        await node.reload(job("job", "61 * * * *"))
        kept, ended = [await site.ask(node, token, "/events", wait=1) for token in ("ops", "leaver")]
        CHANGES[change](site.directory / "leaver")
        await anyio.sleep(45)
        assert (kept.is_over, ended.is_over, node.snapshot().reload.ok) == (False, True, False)
        statuses = [(await site.ask(node, token, "/whoami")).status for token in ("ops", "leaver", "successor")]
        assert statuses == [200, 401, 200 if change == "replaced" else 401]
        assert len(node.logged("web: token 'leaver'")) == 1
        assert not node.logged("successor")


@virtual
async def test_losing_the_last_token_closes_the_api_until_its_file_is_back():
    async with StoreSite(job("job"), tokens={"ops": CONTROL}).running() as site:
        node = await site.start()
        (site.directory / "ops").write_text("")
        await node.reload()
        for token, headers in (("ops", []), (None, []), (None, ["Authorization: Bearer "])):
            assert (await site.ask(node, token, "/jobs/job/start", {}, headers)).status == 401
        (site.directory / "ops").write_text("ops")
        await anyio.sleep(45)
        assert (await site.ask(node, "ops", "/jobs/job/start", {})).status == 200


@virtual
async def test_the_streams_of_a_person_behind_a_proxy_end_after_five_minutes():
    async with StoreSite(
        job("job"), tokens={"ops": CONTROL, "web": {**CONTROL, "userHeader": "X-User"}}
    ).running() as site:
        node = await site.start()
        direct, proxied = [await site.ask(node, token, "/events", None, ["X-User: ann"], 0) for token in ("ops", "web")]
        await anyio.sleep(260)
        assert not proxied.is_over
        await anyio.sleep(41)
        assert (direct.is_over, proxied.is_over) == (False, True)
