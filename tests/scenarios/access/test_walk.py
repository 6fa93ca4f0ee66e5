"""Walks /openapi.json with a limited token. No answer tells of another's job, and no POST touches one.

The names and the output of those jobs have a mark. A token for all jobs must see it, or the walk proves nothing.
"""

import dataclasses
from urllib.parse import urlencode

import anyio
import pytest

from cronstable.api import HostSnapshot, MuteJobs, Pause, StartRun
from cronstable_daemon.builtin.web.limits import snapshot as limits
from tests.daemons import DUE, virtual
from tests.log_stores import Places, add_plugin
from tests.scenarios.access.sites import CONTROL, SITES, job

MARK = "zebra"
TOKENS = {"admin": CONTROL, "team": {**CONTROL, "jobs": ["web-*"]}}
RETRY = {"retry": {"maximumRetries": 3, "initialDelay": 3000, "maximumDelay": 3000, "backoffMultiplier": 1}}
HIDDEN = [
    job("zebra-running", tags=["shared", "zebra-tag"], description="zebra's text"),
    job("zebra-failed", onMissed="run-all", tags=["shared"], command="same"),
    job("zebra-retrying", onFailure=RETRY, command="same"),
    job("zebra-paused", onMissed="run-all", tags=["shared"]),
    job("zebra-done", "*/5 * * * *"),
]
REMOVED = job("zebra-removed")
OWN = [job("web-running"), job("web-failed", "0 */2 * * *", tags=["shared"])]

LOGS = {f"/jobs/{{name}}/{end}" for end in ("logs", "logs/page", "logs/search", "logs/text", "output")}
OF_ONE_JOB = {
    "/jobs/{name}",
    *(f"/jobs/{{name}}/{end}" for end in ("calendar.ics", "decisions", "definition", "resources", "runs", "trends")),
    *LOGS,
}
OF_ALL_JOBS = {
    *("/actions", "/activity", "/audit", "/audit/repair-plan", "/audit/to-repair", "/calendar.ics", "/definitions"),
    *("/audit/confirm-plan", "/events", "/jobs", "/runs", "/status", "/summary"),
    *(f"/schedule/{end}" for end in ("duplicates", "next", "pressure", "starts", "why")),
}
SOMETIMES_OF_JOBS = {"/cluster", "/fleet", "/handover", "/schedule/preview", "/schedule/suggest", "/state"}
WITHOUT_JOBS = {
    *("/healthz", "/job-set-id", "/leadership", "/members", "/node", "/node/history", "/openapi.json", "/readyz"),
    *("/version", "/whoami"),
}
FORBIDDEN = {"/metrics", "/state/documents", "/state/records", "/drain", "/drain/status", "/undrain", "/shutdown"}
BODIES = {
    **{f"/jobs/{{name}}/{end}": lambda _: {} for end in ("start", "cancel", "pause", "resume", "rerun")},
    "/jobs/{name}/cancel/runs": lambda _: {"runs": [], "pending": True},
    "/jobs/{name}/dismiss": lambda _: {"scheduledAt": "2027-01-15T08:00:00Z", "reason": "no"},
    "/pause": lambda name: {"jobs": ["web-failed", name]},
    "/resume": lambda name: {"patterns": [name]},
    "/mute": lambda name: {"jobs": [name]},
    "/unmute": lambda name: {"patterns": [name]},
    "/rerun/step": lambda name: {"occurrences": [{"job": "web-failed"}, {"job": name}]},
    "/rerun": lambda name: {"occurrences": [{"job": "web-failed"}, {"job": name}]},
}
CLASSIFIED = OF_ONE_JOB | OF_ALL_JOBS | SOMETIMES_OF_JOBS | WITHOUT_JOBS | FORBIDDEN | BODIES.keys()


def script(process):
    process.lasts = 1 if process.job.endswith(("failed", "retrying", "done")) else 10_000
    process.exit_code = int(process.job.endswith(("failed", "retrying")))
    process.stderr = f"output of {process.job}\n".encode() if process.job != "zebra-done" else b""


async def prepare(site):
    """Have hidden jobs that are running, failed, retrying, paused, muted, removed and invalid."""
    site.script = script
    nodes = await site.start_all()
    await site.wait_until(-5)
    await nodes[0].do(Pause("zebra-paused", DUE + 9000, "zebra's note", protect=True))
    await nodes[0].do(MuteJobs(("zebra-paused",), (), DUE + 9000, "zebra's note"))
    await site.wait_until(5)
    await nodes[1].do(StartRun("zebra-running"))
    for jobs in ([*OWN, *HIDDEN], [*OWN, *HIDDEN, job("zebra-invalid", "61 * * * *")]):
        for node in nodes:
            await node.reload(*jobs)
        await anyio.sleep(10)
    return nodes[:2]


def list_urls(site, path, name):
    """Return the requests to a route about the job ``name``, with the runs of all hidden jobs too."""
    query = {"/schedule/why": {"job": name, "at": "2027-01-15T08:00:00Z"}, "/schedule/preview": {"job": name}}
    queries = [query.get(path, {"from": "2027-01-15T09:00:00Z"} if path == "/schedule/starts" else {"fleet": "true"})]
    if path in LOGS:
        runs = [(each.run_id, each.node) for each in site.starts if MARK in each.job]
        queries = [{"text": "output"}]
        queries += [{"text": "output", "run": run, **place} for run, node in runs for place in ({}, {"node": node})]
    return [f"{path.replace('{name}', name)}?{urlencode(each)}" for each in queries]


async def read(site, node, token, url, headers=()):
    answer = await site.ask(node, token, url, headers=headers, wait=1 if "/logs?" in url else 40)
    answer.close()
    assert answer.status != 500, url
    return answer


@pytest.mark.parametrize("kind", SITES)
@virtual
async def test_a_limited_token_reaches_no_other_job_on_any_route(kind):
    async with SITES[kind](*OWN, *HIDDEN, REMOVED, tokens=TOKENS).running() as site:
        nodes = await prepare(site)
        assert [node.leads for node in nodes] == [True, False]
        paths = (await site.ask(nodes[0], "team", "/openapi.json")).json["paths"]
        assert paths.keys() == CLASSIFIED, "add each new route to one of the sets above"
        for node in nodes:
            await walk_gets(site, node, [path for path in paths if "get" in paths[path] and path != "/events"])
            await walk_posts(site, node, [path for path in paths if "post" in paths[path]])
            await walk_tags(site, node, paths)


async def walk_tags(site, node, paths):
    """A tag that two teams share selects only the token's jobs. Another team's tag looks like an unknown one."""

    async def ask(token, path, tag):
        if path in BODIES:
            return await site.ask(node, token, path, {"tags": [tag], "dryRun": True})
        return await read(site, node, token, f"{path}?tag={tag}")

    parameters = {path: paths[path].get("get", {}).get("parameters", ()) for path in paths}
    gets = [path for path in paths if any(each.get("name") == "tag" for each in parameters[path])]
    assert len(gets) == 6
    for path in (*gets, "/pause", "/resume", "/mute", "/unmute"):
        assert MARK in (await ask("admin", path, "shared")).text, path
        own, other, unknown = [await ask("team", path, tag) for tag in ("shared", "zebra-tag", "web-x-tag")]
        assert (own.status, MARK in own.text) == (200, False), path
        assert (other.status, other.text.replace(MARK, "web-x")) == (404, unknown.text), path


async def walk_gets(site, node, paths):
    for path in paths:
        for url in list_urls(site, path, "web-failed"):
            answer = await read(site, node, "team", url)
            assert MARK not in answer.text, url
            assert answer.status == (403 if path in FORBIDDEN else 200) or "run=" in url or path.endswith("output"), url
        seen = ""
        for url in list_urls(site, path, "zebra-running")[: 3 if path in LOGS else None]:
            seen += (await read(site, node, "admin", url)).text
            if "zebra" in url:
                other, unknown = [await read(site, node, "team", each) for each in (url, url.replace(MARK, "web-x"))]
                assert (other.status, other.text.replace(MARK, "web-x")) == (404, unknown.text), url
        if path in OF_ONE_JOB | OF_ALL_JOBS and path != "/jobs/{name}/output":
            assert MARK in seen, path
        assert MARK not in seen or path not in WITHOUT_JOBS, path
    for run in (each for each in site.starts if MARK in each.job):
        resumed = await read(site, node, "team", "/jobs/web-running/logs?", [f"Last-Event-ID: {run.run_id}:1"])
        assert MARK not in resumed.text


async def walk_posts(site, node, paths):
    before = await site.list_actions(node, "admin")
    for path in paths:
        for name in [each["name"] for each in (*HIDDEN, REMOVED)] if path in BODIES else [""]:
            answer = await site.ask(node, "team", path.replace("{name}", name), BODIES.get(path, dict)(name))
            assert answer.status == (403 if path in FORBIDDEN else 404), (path, name)
    assert await site.list_actions(node, "admin") == before


@pytest.mark.parametrize("kind", SITES)
@virtual
async def test_a_limited_token_gets_only_the_events_of_its_jobs(kind):
    async with SITES[kind](*OWN, *HIDDEN, REMOVED, tokens=TOKENS).running() as site:
        site.script, nodes = script, (await site.start_all())[:2]
        streams = {token: [await site.ask(node, token, "/events", wait=0.1) for node in nodes] for token in TOKENS}
        await site.wait_until(10)
        for node in nodes:
            await node.reload(*OWN, job("zebra-invalid", "61 * * * *"))
        await anyio.sleep(2)
        for own, whole in zip(streams["team"], streams["admin"], strict=True):
            assert "web-failed" in own.text
            assert '"ok":false' in own.text
            assert MARK not in own.text
            assert "zebra-failed" in whole.text


@virtual
async def test_logs_that_are_older_than_the_history_stay_with_their_job():
    site = SITES["store"](
        job("web-job", "@manual"), job("zebra", "@manual"), tokens=TOKENS, state=None, kept={"place": "disk"}
    )
    site.plugins, site.places = add_plugin("kept"), Places()
    site.script = lambda process: setattr(process, "stderr", process.job.encode())
    async with site.running():
        node = await site.start()
        for name in ("web-job", "zebra") * 22:
            await node.do(StartRun(name))
            await anyio.sleep(1)
        own, other = [await site.ask(node, "team", f"/jobs/web-job/logs/page?run={e.run_id}") for e in site.starts[:2]]
        assert [line["line"] for line in own.json["lines"]] == ["web-job"]
        assert MARK not in other.text


def test_each_field_of_a_snapshot_is_classified():
    narrowed = {
        "jobs",
        "hidden_jobs",
        "left_out_jobs",
        "scopes",
        "paused",
        "calendars",
        "reload",
        "state",
        "output_faults",
        "plugin_faults",
        "tally",
        "standby",
    }
    narrowed |= {"fleet", "different_jobs", "undelivered", "cluster_runs", "histories", "actions"}
    known = {*limits.PASSED, *limits.BY_JOB, *limits.JOB_SETS, *narrowed, "certificates", "peer_faults", "warnings"}
    known.add("user_jobs")
    assert {each.name for each in dataclasses.fields(HostSnapshot)} == known, "decide in web/limits/snapshot.py"
