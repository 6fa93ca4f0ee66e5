"""On the users' socket, a user reaches the jobs of her own crontab on this server, and nothing else."""

import pwd
from contextlib import asynccontextmanager
from unittest.mock import patch

import anyio
import pytest

from cronstable_daemon.builtin.web.limits import host as limited_host
from cronstable_daemon.builtin.web.server.route_rights import FOR_USERS
from cronstable_daemon.builtin.web.server.users import MAX_PER_USER
from tests.daemons import virtual
from tests.scenarios.access.sites import CONTROL, StoreSite, job

ANN, BOB, STRANGER = "daemon", "bin", "nobody"  # Each Linux has these accounts.
MARK = "zebra"
SPOOL = "/var/spool/cron/crontabs"
HOUR = {"durationSeconds": 3600}


def imported(name, user=ANN, crontab=f"{SPOOL}/{ANN}", host="a", **origin):
    origin = {"host": host, "crontab": crontab, "lineChecksum": "1f", **origin}
    keys = {key: value for key, value in origin.items() if value}
    return job(name, user=user, importedFrom=keys, clusterPolicy="EveryNode")


OWN = [imported("own"), imported("z*")]
OTHERS = [
    imported("zebra-of-bob", BOB, f"{SPOOL}/{BOB}"),
    imported("zebra-of-a-namesake", host="b"),
    imported("zebra-of-cron-d", crontab=f"/etc/cron.d/{ANN}"),
    imported("zebra-added-by-root", lineChecksum=None),
    imported("zebra-now-of-root", "root"),
    job("zebra-with-her-user", user=ANN),
]


class Site(StoreSite):
    async def ask_as(self, node, user, path, body=None, token=None, **keys):
        return await self.ask(node, token, path, body, uid=pwd.getpwnam(user).pw_uid, **keys)

    async def list_jobs(self, node, user):
        return [each["name"] for each in (await self.ask_as(node, user, "/jobs")).json]


@asynccontextmanager
async def open_site(tokens=None, **web):
    site = Site(*OWN, *OTHERS, tokens={"root": CONTROL} if tokens is None else tokens)
    site.web = web
    async with site.running():
        nodes = await site.start_all()
        await site.wait_until(-5)
        yield site, *nodes


async def start_long_run(site, node):
    site.script = lambda process: setattr(process, "lasts", 100)
    answer = await site.ask_as(node, ANN, "/jobs/own/start", {})
    await anyio.sleep(0.5)
    return answer.status


@pytest.mark.parametrize("tokens", [{}, {"root": CONTROL}], ids=["no token", "token"])
@virtual
async def test_no_route_tells_of_another_job_whatever_the_other_listeners_allow(tokens):
    async with open_site(tokens, metrics={"public": True}, anonymousScopes=["control"]) as (site, a, b):
        assert await site.list_jobs(a, ANN) == ["own", "z*"]
        assert await site.list_jobs(a, BOB) == ["zebra-of-bob"]
        assert await site.list_jobs(b, ANN) == ["zebra-of-a-namesake"]
        await site.wait_until(5)
        paths = (await site.ask(a, None, "/openapi.json")).json["paths"]
        assert paths.keys() >= FOR_USERS
        refusals = set()
        for path, methods in {**paths, "/": ["get"], "/absent": ["get"]}.items():
            body = None if "get" in methods else {}
            url = path.replace("{name}", "own")
            own = await site.ask_as(a, ANN, url, body, token="root", wait=15)
            own.close()
            assert MARK not in own.text, path
            assert (own.status == 403) == (path not in FOR_USERS), path
            assert own.status < 500, path
            if "{name}" in path:
                for other in OTHERS:
                    answer = await site.ask_as(a, ANN, path.replace("{name}", other["name"]), body)
                    assert answer.status == (404 if path in FOR_USERS else 403), (path, other)
            stranger = await site.ask_as(a, STRANGER, url, body, token="root")
            refusals.add((stranger.status, stranger.text))
        assert [status for status, _ in refusals] == [403]


@pytest.mark.parametrize("selection", [{"jobs": ["own"]}, {"patterns": ["o*"]}, {"all": True, "keepOthers": True}])
@virtual
async def test_she_cannot_end_the_pause_of_root(selection):
    async with open_site() as (site, a, b):
        await site.ask(b, "root", "/pause", selection | HOUR)
        await a.stop()
        a = await site.start("a", wait=10)
        requests = [("/jobs/own/resume", {}), ("/resume", {"all": True}), ("/jobs/own/pause", {"durationSeconds": 1})]
        for path, body in (*requests, ("/jobs/own/pause", {"durationSeconds": 7200, "by": "root"})):
            answer = await site.ask_as(a, ANN, path, body)
            assert (answer.status, "only root can change the pause of" in answer.text) == (409, True), path
        assert [node.host.snapshot().paused["own"].by for node in (a, b)] == ["root", "root"]


@virtual
async def test_her_resume_ends_only_her_own_pause_and_root_can_end_hers():
    async with open_site() as (site, a, b):

        def list_paused():
            return {name: each.by for name, each in a.host.snapshot().paused.items() if MARK not in name}

        await site.ask_as(a, ANN, "/pause", {"all": True, "durationSeconds": 7200})
        assert {*a.host.snapshot().paused} == {"own", "z*"}
        await site.ask(b, "root", "/pause", {"all": True, "keepOthers": True} | HOUR)
        await site.ask_as(a, ANN, "/jobs/own/resume", {})
        assert list_paused() == {"own": "root", "z*": f"user {ANN}"}
        await site.ask(b, "root", "/resume", {"all": True, "keepOthers": True})
        assert list_paused() == {"z*": f"user {ANN}"}
        await site.ask(b, "root", "/resume", {"jobs": ["z*"]})
        assert list_paused() == {}


@virtual
async def test_a_reload_that_takes_a_job_from_her_ends_her_stream():
    async with open_site() as (site, a, _):
        await start_long_run(site, a)
        stream = await site.ask_as(a, ANN, "/jobs/own/logs", wait=1)
        assert (stream.status, stream.is_over) == (200, False)
        await a.reload(imported("own", "root"), OWN[1], *OTHERS)
        await anyio.sleep(1)
        assert stream.is_over
        assert await site.list_jobs(a, ANN) == ["z*"]


@virtual
async def test_streams_that_she_has_left_count_against_her_and_not_against_others():
    async with open_site() as (site, a, _):
        await start_long_run(site, a)
        for _ in range(MAX_PER_USER):
            (await site.ask_as(a, ANN, "/jobs/own/logs", wait=0.5)).close()
        assert (await site.ask_as(a, ANN, "/jobs")).status == 429
        assert await site.list_jobs(a, BOB) == ["zebra-of-bob"]
        await anyio.sleep(30)
        assert await site.list_jobs(a, ANN) == ["own", "z*"]


@virtual
async def test_her_starts_end_at_a_limit():
    with patch.object(limited_host, "MAX_USER_RUNS", 2):
        async with open_site() as (site, a, _):
            assert [await start_long_run(site, a) for _ in range(3)] == [200, 200, 409]
