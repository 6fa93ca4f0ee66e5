"""Without ``captureStdout`` and ``logs``, stdout is masked, searched and shown, and goes no further."""

import anyio
import pytest

from cronstable.api import template_variables
from cronstable_daemon.engine.memory import recent_output
from tests.daemons import REPORT, virtual
from tests.scenarios.logs.cluster import Cluster

SECRET = [{"key": "DB_PASSWORD", "value": "k9x2q7f3a1"}]
LINES = ["ann earns 5000", "login with k9x2q7f3a1", "ERROR: table orders is missing", "bye"]
SHOWN = [line.replace("k9x2q7f3a1", "[redacted]") for line in LINES]


def dump(fleet):
    contents = fleet.get_contents()
    return repr((contents.streams, contents.documents))


@pytest.mark.parametrize("is_evicted", [False, True], ids=["recent", "after-many-other-runs"])
@virtual
async def test_logs_shows_it_on_every_node(is_evicted, monkeypatch):
    if is_evicted:
        monkeypatch.setattr(recent_output, "FINISHED_RUNS", 0)
    async with Cluster("peers", place=None, environment=SECRET).running() as fleet:
        nodes = [await fleet.start(name, wait=1) for name in "ab"]
        fleet.print(LINES)
        run_id = await nodes[0].start()
        for node in nodes:
            texts, page = await node.walk(run=run_id)
            assert (texts, page["hint"]) == (SHOWN, None)
            assert (await node.stream(run=run_id))[0] == SHOWN
        assert b"stdout]" not in nodes[0].console


@pytest.mark.parametrize(
    ("keys", "exit_code"), [({}, 3), ({"failsWhen": {"outputContains": ["ERROR"]}}, 0)], ids=["code", "text"]
)
@virtual
async def test_reports_and_the_store_get_only_the_error_line(keys, exit_code):
    keys = {**keys, "archiveOutput": True, "alert": {"repeatAfter": 120, **REPORT}, "onFailure": REPORT}
    async with Cluster(place=None, state="local", **keys).running() as fleet:
        node = await fleet.start()
        fleet.print(LINES, exit_code=exit_code, lasts=90)
        await node.start(wait=45)
        stored = dump(fleet)
        await anyio.sleep(240)
        stored += dump(fleet)
        texts = [template_variables(message)["message"] for message in fleet.messages]
        assert len(texts) == 3, "the hook, the alert and its reminder"
        assert all("table orders is missing" in text for text in texts)
        assert all("cronstable logs job --run" in text for text in texts)
        assert "ann earns" not in stored + repr(texts)


@virtual
async def test_it_fails_a_run_with_produces_stdout():
    async with Cluster(place=None, failsWhen={"producesStdout": True}, onFailure=REPORT).running() as fleet:
        node = await fleet.start()
        fleet.print(LINES)
        await node.start()
        (message,) = fleet.messages
        assert message.record.fail_reason == "failsWhen=producesStdout and stdout is not empty"


@virtual
async def test_it_neither_fails_a_run_nor_fills_the_report_of_a_success():
    async with Cluster(place=None, onSuccess=REPORT).running() as fleet:
        node = await fleet.start()
        fleet.print(LINES)
        await node.start()
        (message,) = fleet.messages
        assert (message.event, template_variables(message)["message"]) == ("onSuccess", "")
