"""A runner is warmed up shortly before its job is due, on the node that will start the job."""

from functools import partial

import anyio
import pytest
from msgspec import structs

from cronstable.api import RunEnd, RunnerBackend
from cronstable.testing.clock import run_virtual
from tests.daemons import DUE

pytestmark = pytest.mark.parametrize("setup", ["log"])


class Runner:
    def __init__(self, calls, settings, host):
        self.calls, self.fault, self.host = calls, settings.get("fault"), host

    def record(self, call):
        self.calls[call].append((self.host.snapshot().node_name, round(self.host.clock.now().wall - DUE)))

    async def warm_up(self):
        self.record("warm_up")
        if self.fault == "raises":
            raise ValueError("hunter2")
        if self.fault == "hangs":
            await anyio.sleep_forever()

    async def start(self, request):
        self.record("start")
        return "handle"

    async def follow(self, handle, write):
        return RunEnd()


@pytest.fixture
def play(fleet):
    """Run two nodes for ten minutes, with ``event`` at second 10. Return the (node, second) of warm-ups and starts."""
    calls = {"warm_up": [], "start": []}
    schema = {"type": "object", "properties": {"fault": {}}}
    backend = RunnerBackend(name="slow", factory="operator:call", schema=schema, parse=partial(partial, Runner, calls))
    provided = structs.replace(fleet.plugins.runners["http"], descriptor=backend)
    fleet.plugins, fleet.work = structs.replace(fleet.plugins, runners={"slow": provided}), {"slow": {}}

    async def scenario(event, keys):
        async with fleet.running(**keys):
            await fleet.wait_until(10)
            event()
            await fleet.wait_until(570)
        return calls["warm_up"], calls["start"]

    return lambda event=lambda: None, **keys: run_virtual(partial(scenario, event, keys))


@pytest.mark.slow
@pytest.mark.parametrize("fault", [None, "raises", "hangs"])
def test_the_leader_warms_up_before_each_run_whatever_the_result(play, fault, caplog):
    warm_ups, starts = play(schedule="2,9 * * * *", slow={"fault": fault})
    assert starts == [("a", 120), ("a", 540)]
    for (node, at), (_, due) in zip(warm_ups, starts, strict=True):
        assert node == "a"
        assert 30 <= due - at <= 60
    assert "hunter2" not in caplog.text


@pytest.mark.slow
@pytest.mark.parametrize(("keys", "count"), [({}, 2), ({"enabled": False}, 0)])
def test_a_frequent_job_is_warmed_up_every_five_minutes_at_most(play, keys, count):
    assert len(play(schedule="* * * * *", **keys)[0]) == count


@pytest.mark.slow
def test_the_next_leader_warms_up(play, fleet):
    warm_ups, _ = play(lambda: fleet.nodes[0].kill(), schedule="5 * * * *")
    assert [node for node, _ in warm_ups] == ["b"]


@pytest.mark.slow
def test_a_job_from_a_reload_is_warmed_up(play, fleet):
    def rename_job():
        fleet.jobs[0]["name"] = "renamed"
        fleet.tasks.start_soon(fleet.nodes[0].reload)

    assert len(play(rename_job, schedule="5 * * * *")[0]) == 1
