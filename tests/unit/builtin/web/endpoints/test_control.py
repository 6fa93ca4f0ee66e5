"""Pausing several jobs and draining over HTTP, and the conditions that go with them."""

from dataclasses import replace

import pytest

from cronstable.api import Drain, JobDifference, ResumeJobs, Undrain
from cronstable_daemon.builtin.web.documents.conditions import describe_conditions

pytestmark = pytest.mark.anyio


@pytest.mark.parametrize(
    ("path", "body"),
    [
        ("/pause", b"{}"),
        ("/pause", b'{"all": true, "jobs": ["a"]}'),
        ("/pause", b'{"jobs": "a"}'),
        ("/resume", b'{"patterns": [1]}'),
        ("/resume", b'{"all": true, "note": "x"}'),
        ("/drain", b'{"force": "no"}'),
    ],
)
async def test_a_wrong_body_is_refused(serve, host, path, body):
    async with serve() as call:
        assert (await call("POST", path, body=body)).status == 400
    assert not host.commands


async def test_the_requests_become_commands(serve, host):
    async with serve() as call:
        await call("POST", "/resume", body=b'{"all": true}')
        await call("POST", "/drain", body=b'{"force": true}')
        await call("POST", "/undrain")
        status = await call("GET", "/drain/status")
    assert [command for command, _ in host.commands] == [ResumeJobs((), ("*",)), Drain(force=True), Undrain()]
    assert (status.json["drained"], status.json["idle"]) == (False, True)


async def test_the_conditions_name_the_drain_and_a_bounded_number_of_differences(host):
    differences = tuple(JobDifference(node, only_there=("x",), is_complete=True) for node in "bcde")
    snapshot = replace(host.snapshot(), node_name="a", drained=True, different_jobs=differences)
    drained, different = describe_conditions(snapshot)["conditions"]
    assert (drained["reason"], different["reason"], len(different["nodes"])) == ("drained", "different-jobs", 4)
    assert different["message"].endswith("a and d have different jobs: only d has x. Also different: e")
