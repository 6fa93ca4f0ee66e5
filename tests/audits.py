"""Asks a daemon on virtual time for GET /audit and GET /runs, and checks each answer against the OpenAPI schema."""

import json
from datetime import datetime
from functools import cache
from types import SimpleNamespace

from multidict import MultiDict

from cronstable_daemon.builtin.web.documents.openapi import build_schemas
from cronstable_daemon.builtin.web.endpoints.periods import PeriodEndpoints
from cronstable_daemon.builtin.web.server.context import ApiContext
from cronstable_daemon.builtin.web.server.routes import collect_routes
from tests.answer_schemas import close, make_validator

COUNTS = ("done", "left_out", "not_done", "open", "unknown")


@cache
def _make_validator(kind):
    name = kind.__name__.removesuffix("Json")
    return make_validator({"$ref": f"#/components/schemas/{name}"}, close(build_schemas([kind])))


def check_document(kind, document):
    """Raise an error unless a response fits the closed schema of that type."""
    _make_validator(kind).validate(document)


async def ask(node, path, query=()):
    """Return the body of a response. ``query`` is a mapping or a list of pairs. A refusal raises ``ApiError``."""
    (route,) = (
        each for each in collect_routes(PeriodEndpoints(ApiContext(node.host, None, None))) if each.path == path
    )
    pairs = MultiDict([(name, str(value)) for name, value in MultiDict(query).items()])
    document = json.loads((await route.endpoint(SimpleNamespace(query=pairs, transport=object()))).body)
    check_document(route.response, document)
    return document


def count(entry):
    """Return the counts of an audit or of one of its jobs that are not 0."""
    assert entry["due"] == sum(entry[name] for name in COUNTS)
    return {name: entry[name] for name in COUNTS if entry[name]}


def to_seconds(iso):
    return int(datetime.fromisoformat(iso).timestamp())


async def take_account(node, first):
    """Return the figures of GET /audit from ``first`` on, and the history that they come from, by job and node."""
    entries = {(each["name"], each["node"]): each for each in (await ask(node, "/audit", {"from": first}))["jobs"]}
    snapshot = node.snapshot()
    histories = await snapshot.histories.read([*snapshot.jobs], first)
    return {(key := (each.job.name, each.node)): (count(entries[key]), each) for each in histories}


def find_series(history, at):
    """Return what a history says about one time, or None if it was no occurrence."""
    return next(iter(history.judge(at, at)), None)
