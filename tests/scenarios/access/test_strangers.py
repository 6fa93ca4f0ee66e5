"""Walks /openapi.json from another machine, on nodes without a token. No answer has a command or output.

All that a stranger must not see has a mark. A local caller must see it, or the walk proves nothing.
"""

import anyio
import pytest

from cronstable.api import StartRefused, StartRun
from cronstable_daemon.builtin.web.limits.details import HIDDEN, hide_details
from cronstable_daemon.builtin.web.server.route_rights import STATE_AS_IS, STATE_WITH_DETAILS
from tests.daemons import virtual
from tests.scenarios.access.sites import SITES, StoreSite, job

MARK = "zebra"
STRANGER = "192.0.2.7"
KEYS = {"command": "run zebra", "description": "zebra", "params": {"DAY": {"default": "zebra"}}}
JOBS = [
    job("failed", onMissed="run-all", failsWhen={"outputContains": ["zebra"]}, **KEYS),
    job("unstarted", **KEYS),
    job("owing", onMissed="run-all", **KEYS),
    job("params", **KEYS),  # The name of a field that is removed.
]
STATE = STATE_AS_IS | STATE_WITH_DETAILS | {"/whoami", "/healthz", "/readyz"}
QUERIES = "fleet=true&at=2027-01-15T08:00:00Z&from=2027-01-15T07:00:00Z&each=5"


def script(process):
    if process.job in ("unstarted", "owing"):
        raise StartRefused("/opt/zebra: No such file or directory")
    process.lasts = 1 if process.job == "failed" else 10_000
    process.exit_code = 3
    process.stderr = b"error: zebra\n"


def list_urls(path):
    if path in ("/schedule/why", "/schedule/preview"):
        return [f"{path}?job=failed&{QUERIES}"]
    if "{name}" in path:
        return [f"{path.replace('{name}', each['name'])}?{QUERIES}" for each in JOBS]
    return [path, f"{path}?{QUERIES}"]


@pytest.mark.parametrize("kind", SITES)
@virtual
async def test_another_machine_reads_the_state_and_nothing_else(kind):
    async with SITES[kind](*JOBS, tokens={}).running() as site:
        site.script = script
        nodes = (await site.start_all())[:2]
        events = [await site.ask(nodes[0], None, "/events", wait=1, peer=peer) for peer in ("::1", STRANGER)]
        await site.wait_until(5)
        await nodes[1].do(StartRun("params", params=(("DAY", "zebra-2"),)))
        for node in nodes:
            await node.reload(*JOBS, job("invalid", "zebra"))
        await anyio.sleep(20)
        assert [MARK in each.text for each in events] == [True, False]
        assert [each.text.count("event: finished") for each in events] == [3, 3]
        for each in events:
            each.close()
        paths = (await site.ask(nodes[0], None, "/openapi.json", peer=STRANGER)).json["paths"]
        assert paths.keys() >= STATE
        starts = len(site.starts)
        for node in nodes:
            marked = await walk(site, node, {path: paths[path] for path in paths if path != "/events"})
            assert marked >= {"/jobs", "/jobs/{name}", "/jobs/{name}/runs", "/runs", "/audit", "/audit/to-repair"}
            assert "/summary" in marked
            local, remote = [(await site.ask(node, None, "/jobs", peer=peer)).json for peer in ("::1", STRANGER)]
            assert [each["state"] for each in remote] == [each["state"] for each in local]
        assert len(site.starts) == starts


async def walk(site, node, paths):
    """Return the paths of the state at which a local caller sees the mark."""
    marked = set()
    for path, methods in paths.items():
        for url in list_urls(path):
            answer = await site.ask(node, None, url, {} if "post" in methods else None, peer=STRANGER)
            assert MARK not in answer.text, url
            if path not in STATE:
                assert (answer.status, answer.json["code"]) == (403, "no-tokens"), url
                continue
            local = await site.ask(node, None, url)
            assert answer.status == local.status == 200, url
            if MARK in local.text:
                marked.add(path)
    return marked


@virtual
async def test_a_stream_ends_when_a_reload_closes_the_port():
    async with StoreSite(JOBS[-1], tokens={}).running() as site:
        site.web = {"anonymousScopes": ["view"]}
        site.script = script
        node, _ = await site.start_all()
        await site.wait_until(5)
        streams = [await site.ask(node, None, path, wait=1, peer=STRANGER) for path in ("/events", "/jobs/params/logs")]
        assert MARK in streams[1].text
        site.web = {}
        await node.reload(JOBS[-1])
        await anyio.sleep(1)
        assert [each.is_over for each in streams] == [True, True]


@pytest.mark.parametrize(
    ("reason", "shown"),
    [
        ("failsWhen=nonzeroReturn and retcode=3", None),
        ("failsWhen=nonzeroReturn and retcode=-100 (executionTimeout of 5 s expired)", None),
        ("failsWhen=nonzeroReturn and retcode=1 (task 7 raised zebra)", HIDDEN),
        ("https://zebra answered 500", HIDDEN),
        ("lost: zebra", f"lost: {HIDDEN}"),
        ("interrupted: zebra", f"interrupted: {HIDDEN}"),
    ],
)
def test_only_the_daemons_own_words_about_a_failure_are_shown(reason, shown):
    run = hide_details({"fail_reason": reason, "fail_text": reason, "handle": "zebra"})
    assert run == {"fail_reason": shown or reason, "fail_text": HIDDEN if shown else reason}
