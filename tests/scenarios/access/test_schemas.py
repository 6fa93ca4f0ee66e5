"""A node agrees with its OpenAPI document for each kind of job, so that a generated client works and keeps working."""

import json
from dataclasses import replace
from functools import cache, partial
from itertools import product
from pathlib import Path
from urllib.parse import quote, urlencode

import anyio
import pytest
from msgspec import structs

from cronstable.config import load
from tests.answer_schemas import close, make_validator
from tests.compatibility.replay import list_releases
from tests.conftest import LAST_RELEASE
from tests.daemons import DUE, get_plugins, virtual
from tests.scenarios import runners
from tests.scenarios.access.sites import CONTROL, SITES, StoreSite, job

RELEASED = Path(__file__).parents[2] / "compatibility" / list_releases(LAST_RELEASE)[0] / "openapi.json"
AT, LATER, JSON = "2027-01-15T08:00:00Z", "2027-01-15T10:00:00Z", "application/json"
TOKENS = {"admin": CONTROL, "team": {**CONTROL, "jobs": ["child", "docker", "every*"]}}
RETRY = {"retry": {"maximumRetries": -1, "initialDelay": 900, "maximumDelay": 900}}
RUNNERS = {
    "http": {"url": "http://127.0.0.1:1/"},
    "docker": {"image": "busybox", "host": "tcp://127.0.0.1:1"},
    "ssh": {"hosts": ["127.0.0.1"], "command": ["true"]},
    "kubernetesJob": {"image": "busybox"},
    "celery": {"task": "shop.remind", "broker": "redis://127.0.0.1:1", "resultBackend": "redis://127.0.0.1:1"},
}
JOBS = [
    job("fails", onMissed="run-all", timezone="Europe/Berlin", params={"N": {"default": "1", "choices": ["1", "2"]}}),
    job("child", None, after=["fails"], command=["echo", "a b"], params={"KEY": {"secret": True}}),
    job("every/node fails", clusterPolicy="EveryNode", onFailure=RETRY, sla={"lateAfterSeconds": 1}),
    job("lasts", ["0 * * * *", {"every": "90m"}], pool="db", concurrencyPolicy="Forbid", concurrencyScope="cluster"),
    job("waits", {"cron": "0 * 15 * 5", "dayMatch": "all"}, pool="db", utc=False),
    job("boots", "@reboot", priority="idle", description="Runs once."),
    job("off", "@manual", enabled=False),
    *({"name": name, "schedule": "0 * * * *", name: keys} for name, keys in RUNNERS.items()),
]
UNSUPPORTED = {"alone": ("onMissed", "concurrencyScope"), "store": (), "gossip": ("after", "pool", "concurrencyScope")}
"""The keys that each set-up refuses."""
QUERIES = {
    "/jobs/{name}/output": {"run": "0"},
    "/jobs/{name}/logs/search": {"text": "a", "run": "0"},
    "/schedule/preview": {"job": "{name}"},
    "/schedule/why": {"job": "{name}", "at": AT},
}
"""What a route needs."""
FULL_QUERIES = {
    "/audit": {"each": 5, "parents": "true", "cuts": "1800000000"},
    "/jobs/{name}/decisions": {"fleet": "true"},
    "/readyz": {"problems": "true"},
}
"""What adds further fields to an answer."""
BODIES = {
    "/rerun/step": {"occurrences": [{"job": "{name}"}]},
    "/rerun": {"occurrences": [{"job": "{name}"}]},
    "/jobs/{name}/dismiss": {"scheduledAt": AT, "reason": "checked"},
    "/jobs/{name}/cancel/runs": {"runs": []},
    "/pause": {"jobs": ["{name}"]},
    "/resume": {"jobs": ["{name}"]},
    "/mute": {"jobs": ["{name}"]},
    "/unmute": {"jobs": ["{name}"]},
}
"""What a route needs."""
REPLACES = {"all": ("jobs",), "incident": ("scheduledAt",), "from": ("scheduledAt",), "to": ("scheduledAt",)}
"""The fields that a field takes the place of."""


@cache
def read_released():
    """Return the paths and the schemas of the last release's document. Its answers may get further fields."""
    document = json.loads(RELEASED.read_text())
    paths, schemas = document["paths"], document["components"]["schemas"]
    return paths, {name: each | {"additionalProperties": True} for name, each in schemas.items()}


class Client:
    """Asks a node, and checks each answer against the node's document and that of the last release."""

    def __init__(self, site, node, token, document):
        self._ask, self.paths = partial(site.ask, node, token), document["paths"]
        self.schemas = close(document["components"]["schemas"])
        self._checked = set()

    def list_operations(self, method):
        """Return the operations with an answer in JSON, except the one that ends the daemon."""
        found = {path: each[method] for path, each in self.paths.items() if method in each and path != "/shutdown"}
        return {path: each for path, each in found.items() if JSON in each["responses"]["200"]["content"]}

    async def call(self, path, name, query=(), body=None):
        method = "post" if "post" in self.paths[path] else "get"
        query, body = json.loads(json.dumps([QUERIES.get(path, {}) | dict(query), body]).replace("{name}", name))
        url = f"{path.replace('{name}', quote(name, safe=''))}?{urlencode(query, doseq=True)}"
        answer = await self._ask(url, {} if body is None and method == "post" else body, [f"Accept: {JSON}"])
        assert str(answer.status) in {*self.paths[path][method]["responses"], "403"}, (url, body, answer.text)
        if (path, answer.text) in self._checked:
            return answer
        self._checked.add((path, answer.text))
        for paths, schemas in (self.paths, self.schemas), read_released():
            if path in paths:
                schema = paths[path][method]["responses"]["200"]["content"][JSON]["schema"]
                schema = schema if answer.status == 200 else {"$ref": "#/components/schemas/Error"}
                make_validator(schema, schemas).validate(answer.json)
        return answer

    async def read_all(self, names):
        for path in self.list_operations("get"):
            for name in names if "{name}" in path + str(QUERIES.get(path)) else names[:1]:
                for query in ({}, FULL_QUERIES[path]) if path in FULL_QUERIES else ({},):
                    await self.call(path, name, query)


def script(process):
    process.lasts, process.stderr = 10_000 if process.job == "lasts" else 1, b"caf\xe9\n" * ("fails" in process.job)
    process.exit_code = int("fails" in process.job)


def fake_runners(site, monkeypatch):
    """Keep the keys of the installed runners, and let a fake do their work."""
    real, engine = site.plugins.runners, runners.Engine(site)
    monkeypatch.setattr(runners, "make", lambda _, host: runners.Runner(engine, {"lasts": 3}, host), raising=False)
    keys = {"factory": f"{runners.__name__}:make", "lifespan": None}
    fakes = {name: structs.replace(each, descriptor=replace(each.descriptor, **keys)) for name, each in real.items()}
    site.plugins = structs.replace(site.plugins, runners=fakes)


@pytest.mark.parametrize("kind", UNSUPPORTED)
@virtual
async def test_each_answer_about_each_kind_of_job_fits_its_schema(kind, monkeypatch, tmp_path):
    (crontab := tmp_path / "crontab").write_text("0 * * * * echo line\n")
    lines = load(str(crontab), plugins=get_plugins(), environ={}, hostname="a", now=DUE).config.jobs
    jobs = [{key: value for key, value in each.items() if key not in UNSUPPORTED[kind]} for each in JOBS]
    jobs = [each if "after" in each else {"schedule": "@hourly", **each} for each in jobs]
    make_site = SITES.get(kind, partial(StoreSite, election=None, state=None))
    site = make_site(*jobs, *lines, tokens=TOKENS, pools={"db": {"limit": 1}})
    site.script = script
    fake_runners(site, monkeypatch)
    async with site.running():
        node = await site.start() if kind == "alone" else (await site.start_all())[1]
        await site.wait_until(20)
        document, names = (await site.ask(node, "admin", "/openapi.json")).json, [*node.snapshot().jobs]
        assert {"crontab:1", *RUNNERS} < {*names}
        admin, team = (Client(site, node, token, document) for token in TOKENS)
        # The lists have all jobs. One set-up is enough to ask for each of them.
        some = ["fails", "every/node fails", "docker"]
        await admin.read_all(names if kind == "alone" else some)
        for client, own in (team, ["every/node fails", "docker"]), (admin, [*some, "waits", "lasts"]):
            for path in client.list_operations("post"):
                for name in own if "{name}" in path + str(BODIES.get(path)) else own[:1]:
                    await client.call(path, name, body=BODIES.get(path))
            await client.call("/pause", "child", body={"all": True, "by": "ann"})
            await anyio.sleep(1)
            await client.read_all(own[:1])


def list_values(key, schema):
    """Return ordinary values and the extremes that a schema allows."""
    match schema:
        case {"anyOf": choices}:
            return [value for each in choices for value in list_values(key, each)]
        case {"enum": values}:
            return values
        case {"type": "null"}:
            return [None]
        case {"type": "boolean"}:
            return [True] if key in REPLACES else [True, False]
        case {"type": "integer" | "number"}:
            return [schema["minimum"], schema["maximum"]]
        case {"format": "date-time"}:
            return [(at := LATER if key == "until" else AT), at.lower(), at.replace("Z", ".000000001+00:00")]
        case {"type": "string"}:
            return ["a"] if key == "node" else ["a", "a" * schema.get("maxLength", 2000)]
        case {"type": "array", "items": {"type": "string"}}:
            return [["fails", "child"]]
    return []


def list_defaults(fields):
    return {key: schema["default"] for key, schema in fields.items() if "default" in schema}


@virtual
async def test_a_body_is_accepted_with_its_defaults_and_any_one_field():
    async with StoreSite(*JOBS[:2], tokens=TOKENS).running() as site:
        site.script, node = script, await site.start()
        await site.wait_until(20)
        client = Client(site, node, "admin", (await site.ask(node, "admin", "/openapi.json")).json)
        for path, operation in client.list_operations("post").items():
            declared = operation["requestBody"]
            schema = client.schemas[declared["content"][JSON]["schema"]["$ref"].rpartition("/")[2]]
            parameters = {each["name"]: each["schema"] for each in operation.get("parameters", ())}
            call, fields = partial(client.call, path, "fails", list_defaults(parameters)), schema["properties"]
            assert ((await call()).status == 400) == declared["required"], path
            needed = list_defaults(fields) | BODIES.get(path, {})
            assert ((await call(needed | {"other": 1})).status == 400) == ("additionalProperties" in schema), path
            for key in fields:
                body = {name: each for name, each in needed.items() if name not in REPLACES.get(key, ())}
                body |= {"from": AT, "to": AT} if key in ("from", "to") else {}
                if key == "keepOthers":  # It is valid only with `all`.
                    del body["jobs"]
                    body["all"] = True
                for value in list_values(key, fields[key]):
                    # Null leaves a field out, so the others must then be complete without it.
                    sent = body | {key: value} if value is not None else {key: None} | needed
                    answer = await call(sent)
                    assert answer.status != 400, (path, key, answer.text)


@virtual
async def test_a_query_is_accepted_with_its_defaults_and_any_one_parameter():
    async with StoreSite(*JOBS[:2], tokens=TOKENS).running() as site:
        node = await site.start()
        client = Client(site, node, "admin", (await site.ask(node, "admin", "/openapi.json")).json)
        for path, operation in (client.list_operations("get") | client.list_operations("post")).items():
            fields = {each["name"]: each["schema"] for each in operation.get("parameters", ()) if each["in"] == "query"}
            # The schema of a text cannot say what a time, a zone or a cursor is.
            for key in (key for key, each in fields.items() if each["type"] != "string" or "enum" in each):
                for value in list_values(key, fields[key]):
                    value = json.dumps(value) if isinstance(value, bool) else value
                    answer = await client.call(path, "fails", list_defaults(fields) | {key: value}, BODIES.get(path))
                    assert answer.status != 400, (path, key, answer.text)


@virtual
async def test_the_published_answers_leave_room_for_further_fields_and_values():
    async with StoreSite(tokens=TOKENS).running() as site:
        schemas = (await site.ask(await site.start(), "admin", "/openapi.json")).json["components"]["schemas"]
    rules = ['"additionalProperties": false', '"enum"', '"const"', '"propertyNames"']
    closed = {name for name, rule in product(schemas, rules) if rule in json.dumps(schemas[name])}
    assert closed == {
        "CancelRuns",
        "Dismiss",
        "Drain",
        "MuteJobs",
        "Pause",
        "PauseJobs",
        "Rerun",
        "RerunJobs",
        "RerunOccurrence",
        "RerunStep",
        "ResumeJobs",
    }
