"""Walks /openapi.json from another machine, on nodes without a token, and lists what that caller is shown.

All that a stranger must not see has a mark. A local caller must see it, or the walk proves nothing.

The list of 3.0 was recorded in an export of commit 16421a3c, with this file copied into it. Never record over it:

    PYTHONPATH=$(echo . plugins/*/src | tr ' ' :) python -m tests.scenarios.access.stranger_story > strangers.json
"""

import json
import re
from collections import defaultdict
from functools import partial

import anyio

from cronstable.api import Pause, StartRefused, StartRun
from cronstable.testing.clock import run_virtual
from tests.daemons import DUE
from tests.scenarios.access.sites import SITES, job

MARK = "zebra"
STRANGER = "192.0.2.7"
KEYS = {"command": "run zebra", "description": "zebra", "params": {"DAY": {"default": "zebra"}}}
JOBS = [
    job("failed", onMissed="run-all", failsWhen={"outputContains": ["zebra"]}, **KEYS),
    job("unstarted", **KEYS),
    job("owing", onMissed="run-all", **KEYS),
    job("resting", **KEYS),
    job("params", sla={"maxRuntimeSeconds": 600}, **KEYS),  # The name of a private field.
]
NAMES = {each["name"] for each in JOBS}
QUERIES = "fleet=true&at=2027-01-15T08:00:00Z&from=2027-01-15T07:00:00Z&each=5"
MISTAKES = ("/jobs/none", "/jobs?words=maybe", "/summary?node=none", "/none")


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


class Walk:
    """``shown`` has the names that the stranger gets, by their place. ``marked`` and ``refused`` have paths."""

    def __init__(self, site):
        self.site, self.shown, self.marked, self.refused = site, defaultdict(set), set(), set()

    async def visit(self, node, path, url, body=None, headers=()):
        answer = await self.site.ask(node, None, url, body, headers, peer=STRANGER)
        assert MARK not in answer.text, url
        if answer.status == 403:
            assert answer.json["code"] == "no-tokens", url
            self.refused.add(path)
        else:
            local = await self.site.ask(node, None, url, headers=headers)
            assert answer.status == local.status, url
            assert (answer.status == 200) is (url not in MISTAKES), url
            if MARK in local.text:
                self.marked.add(path)
        if answer.status != 200:
            self.add_json("errors", answer.json)
        elif b"application/json" not in answer.raw.partition(b"\r\n\r\n")[0]:
            self.add_text(path, answer.text)
        elif path != "/openapi.json":
            self.add_json(path, answer.json)

    def add_json(self, place, value):
        """Add the fields of a value. A field that has a placeholder is another one than the field with its text."""
        if isinstance(value, list):
            for item in value:
                self.add_json(place, item)
        elif isinstance(value, dict):
            is_by_job = value.keys() <= NAMES
            for key, item in value.items():
                name = "JOB" if is_by_job else key
                is_hidden = isinstance(item, str) and "(hidden without a token)" in item
                self.shown[place].add(f"{name} (hidden)" if is_hidden else name)
                self.add_json(f"{place} {name}", item)

    def add_text(self, path, text):
        """Add the metrics with their labels, a calendar's properties, or the words of the status."""
        if path == "/metrics":
            samples = re.findall(r"(?m)^(\w+)(\{.*\})? ", text)
            names = [" ".join([name, *re.findall(r'(\w+)="', labels)]) for name, labels in samples]
        elif path.endswith(".ics"):
            names = re.findall(r"(?m)^[A-Z-]+", text)
        else:
            names = re.findall(r"[a-z]+", text) if path == "/status" else []
        self.shown[f"{path} as text"].update(names)

    def add_events(self, text):
        for kind, data in re.findall(r"(?m)^event: (.*)\ndata: (.*)", text):
            self.add_json(f"/events {kind}", json.loads(data))


async def play(kind):
    """Return the walk through a site with failures, a pause and a faulty reload."""
    async with SITES[kind](*JOBS, tokens={}).running() as site:
        site.script = script
        walk = Walk(site)
        nodes = (await site.start_all())[:2]
        events = [await site.ask(nodes[0], None, "/events", wait=1, peer=peer) for peer in ("::1", STRANGER)]
        await site.wait_until(-5)
        await nodes[0].do(Pause("resting", DUE + 9000, "a note"))
        await site.wait_until(5)
        await nodes[1].do(StartRun("params", params=(("DAY", "zebra-2"),)))
        for node in nodes:
            await node.reload(*JOBS, job("invalid", "zebra"))
        await anyio.sleep(20)
        assert [MARK in each.text for each in events] == [True, False]
        assert events[0].text.count("event: finished") == events[1].text.count("event: finished") >= 3
        walk.add_events(events[1].text)
        for each in events:
            each.close()
        paths = (await site.ask(nodes[0], None, "/openapi.json", peer=STRANGER)).json["paths"]
        del paths["/events"]
        starts = len(site.starts)
        for node in nodes:
            for path, methods in paths.items():
                for url in list_urls(path):
                    await walk.visit(node, path, url, {} if "post" in methods else None)
            for path in ("/status", "/job-set-id"):
                await walk.visit(node, path, path, headers=["Accept: application/json"])
            for url in MISTAKES:
                await walk.visit(node, url, url)
            local, remote = [(await site.ask(node, None, "/jobs", peer=peer)).json for peer in ("::1", STRANGER)]
            assert [each["state"] for each in remote] == [each["state"] for each in local]
        assert len(site.starts) == starts
    return walk


if __name__ == "__main__":
    shown = defaultdict(set)
    for each in SITES:
        for where, found in run_virtual(partial(play, each)).shown.items():
            shown[where] |= found
    lines = [f"{json.dumps(where)}: {json.dumps(sorted(shown[where]))}" for where in sorted(shown)]
    print("{", ",\n".join(lines), "}", sep="\n")
