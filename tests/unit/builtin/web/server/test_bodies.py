"""Checks the one reader of request bodies against each type of body."""

import json
from types import SimpleNamespace
from typing import get_type_hints

import pytest

from cronstable_daemon.builtin.web.server.bodies import read_body
from cronstable_daemon.builtin.web.server.responses import ApiError
from cronstable_daemon.http_api import requests

pytestmark = pytest.mark.anyio

OCCURRENCES = {"occurrences": [{"job": "a"}]}
REQUIRED = {"CancelRunsJson": {"runs": []}, "RerunJobsJson": OCCURRENCES, "RerunStepJson": OCCURRENCES}
KINDS = ["RerunJson", "PauseJson", "DrainJson", "StartJson", *(kind.__name__ for kind in requests.REQUIRED_BODIES)]


async def read(kind, body):
    async def read_bytes():
        return body if isinstance(body, bytes) else json.dumps(body).encode()

    return await read_body(SimpleNamespace(read=read_bytes), getattr(requests, kind))


@pytest.mark.parametrize("kind", KINDS)
async def test_each_field_refuses_a_value_of_another_type_by_its_name(kind):
    for name in get_type_hints(getattr(requests, kind)):
        with pytest.raises(ApiError) as caught:
            await read(kind, REQUIRED.get(kind, {}) | {name: [0.5]})
        assert caught.value.status == 400
        assert f"{name} must " in caught.value.reason


@pytest.mark.parametrize(
    ("kind", "body", "reason"),
    [
        ("DrainJson", b"force", "the body must be a JSON object"),
        ("DrainJson", b"[" * 100_000, "the body must be a JSON object"),
        ("DrainJson", {"forced": True}, "unknown key 'forced'; known: force, reason"),
        ("RerunJson", {"dryRun": None}, "dryRun must be true or false"),
        ("RerunJson", {"node": ""}, "node must be the name of a node"),
        ("CancelRunsJson", b"", "runs must be a list of run ids"),
        ("RerunJobsJson", {"occurrences": [{}]}, "each occurrence needs the name of a job"),
        ("RerunJobsJson", {"occurrences": [{"job": "a", "at": 1}]}, "unknown key 'at'; known: job, scheduledAt, node"),
        ("PauseJson", {"durationSeconds": True}, "durationSeconds must be a number from 1 to 2592000"),
        ("PauseJson", {"by": "x" * 101}, "by must be text of at most 100 characters"),
    ],
    ids=lambda value: str(value)[:30],
)
async def test_a_wrong_body_is_refused_with_its_remedy(kind, body, reason):
    with pytest.raises(ApiError) as caught:
        await read(kind, body)
    assert caught.value.reason == reason


@pytest.mark.parametrize(
    "body",
    [{}, dict.fromkeys(["durationSeconds", "until", "note", "by", "reason"]), {"jobs": ["caf\udce9"], "by": "x" * 100}],
)
async def test_a_right_body_comes_back_unchanged(body):
    assert await read("PauseJobsJson", body) == body
