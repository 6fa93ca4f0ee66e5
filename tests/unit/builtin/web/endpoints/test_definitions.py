"""Job definitions: secrets are masked, and only the control scope gets seals."""

from typing import Any

import pytest

from cronstable.api import seal, sealing_key

pytestmark = pytest.mark.anyio

TOKENS: dict[str, Any] = {
    "authToken": {"value": "root"},
    "authTokens": [
        {"value": "seer", "scopes": ["view"], "label": "wallboard"},
        {"value": "doer", "scopes": ["control"]},
    ],
}
WEBHOOK = {"onFailure": {"report": {"webhook": {"url": {"value": "https://hooks.example/T0"}, "method": "PUT"}}}}


@pytest.fixture
def make_job_with_secrets(make_job: Any) -> Any:
    return make_job("back/up", environment=(("PIN", "1234"),), raw=WEBHOOK, shell="/bin/bash")


async def test_a_definition_masks_only_secrets(
    serve: Any, host: Any, make_job: Any, make_job_with_secrets: Any
) -> None:
    host.add(make_job("plain", command=("a", "b c")), make_job_with_secrets)
    async with serve() as call:
        every, one, none = [
            await call("GET", path) for path in ("/definitions", "/jobs/back%2Fup/definition", "/jobs/x/definition")
        ]
    assert every.json == {
        "node_name": "node-a",
        "job_set_id": "v1:" + "a" * 64,
        "nonce": None,
        "jobs": [
            {"name": "plain", "source": "", "keys": {"command": ["a", "b c"], "schedule": "0 3 * * *"}, "hidden": {}},
            {
                "name": "back/up",
                "source": "",
                "keys": {
                    "command": "true",
                    "schedule": "0 3 * * *",
                    "shell": "/bin/bash",
                    "environment": {"PIN": "<redacted>"},
                    "onFailure": {"report": {"webhook": {"url": {"value": "<redacted>"}, "method": "PUT"}}},
                },
                "hidden": {"environment": None, "onFailure": None},
            },
        ],
    }
    assert one.json == {**every.json, "jobs": every.json["jobs"][1:]}
    assert none.status == 404
    assert b"1234" not in every.body
    assert b"hooks.example" not in every.body


@pytest.mark.parametrize("token", ["root", "doer"])
async def test_the_control_scope_gets_comparable_seals(
    serve: Any, host: Any, make_job_with_secrets: Any, token: str
) -> None:
    host.add(make_job_with_secrets)
    async with serve(**TOKENS) as call:
        replies = [await call("GET", "/definitions", {"Authorization": f"bearer  {token}"}) for _ in range(2)]
    nonces = [reply.json["nonce"] for reply in replies]
    assert nonces[0] != nonces[1]
    for nonce, reply in zip(nonces, replies, strict=True):
        hidden = reply.json["jobs"][0]["hidden"]
        key = sealing_key(token.encode(), nonce)
        assert hidden["environment"] == seal(key, "back/up", "environment", b'[["PIN","1234"]]')
        assert hidden["environment"] != seal(key, "back/up", "environment", b'[["PIN","1235"]]')


async def test_the_view_scope_gets_no_seals(serve: Any, host: Any, make_job_with_secrets: Any) -> None:
    host.add(make_job_with_secrets)
    async with serve(**TOKENS, anonymousScopes=["view"]) as call:
        for headers in ({}, {"Authorization": "Bearer seer"}):
            for path in ("/definitions", "/jobs/back%2Fup/definition"):
                found = (await call("GET", path, headers)).json
                assert (found["nonce"], found["jobs"][0]["hidden"]) == (None, {"environment": None, "onFailure": None})


class RecordingThreads:
    def __init__(self, threads: Any) -> None:
        self._threads = threads
        self.lanes: list[str] = []

    async def run(self, call: Any, *, timeout: float, lane: str = "default") -> Any:
        self.lanes.append(lane)
        return await self._threads.run(call, timeout=timeout, lane=lane)


async def test_all_definitions_are_rendered_in_their_own_thread_lane(
    serve: Any, host: Any, make_job_with_secrets: Any
) -> None:
    host.add(make_job_with_secrets)
    host.threads = noted = RecordingThreads(host.threads)
    async with serve() as call:
        noted.lanes.clear()
        await call("GET", "/definitions")
        await call("GET", "/jobs/back%2Fup/definition")
    assert noted.lanes == ["definitions", "web"]


async def test_definitions_need_a_token(serve: Any, host: Any, make_job_with_secrets: Any) -> None:
    host.add(make_job_with_secrets)
    async with serve(**TOKENS) as call:
        assert (await call("GET", "/definitions")).status == 401
