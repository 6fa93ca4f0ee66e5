"""A result that arrives after a run was given up as lost corrects its row."""

from functools import partial
from types import SimpleNamespace

import anyio
import pytest
from msgspec import structs

from cronstable.api import Outcome, RunEnd, RunnerBackend, RunnerUnavailable
from cronstable_daemon.engine.runs import lost_runs
from tests.daemons import DUE, REPORT, virtual

LOST = RunEnd(1, "no worker has it", lost=True)


class Runner:
    """Gives each run up after 10 s. Later calls get ``engine.end``, which may be an error."""

    def __init__(self, engine, settings, host):
        self.engine, self.host, self.is_lost = engine, host, False

    async def start(self, request):
        return str(request.occurrence.scheduled_at - DUE)

    async def find(self, occurrence):
        return str(occurrence.scheduled_at - DUE)

    async def follow(self, handle, write):
        if not self.is_lost:
            await anyio.sleep(10)
            self.is_lost = True
            return LOST
        self.engine.asked.append(handle)
        await write("stdout", b"done\n")
        if self.engine.end is None:
            await anyio.sleep_forever()
        if isinstance(self.engine.end, Exception):
            raise self.engine.end
        return self.engine.end


@pytest.fixture
def engine(fleet):
    engine = SimpleNamespace(end=LOST, asked=[])
    parse = partial(partial, Runner, engine)
    backend = RunnerBackend(name="engine", factory="operator:call", schema={"type": "object"}, parse=parse)
    provided = structs.replace(fleet.plugins.runners["http"], descriptor=backend)
    fleet.plugins = structs.replace(fleet.plugins, runners={"engine": provided})
    fleet.work = {"engine": {}, "captureStdout": True, "onSuccess": REPORT}
    return engine


def summarize(rows):
    return [(row.outcome, row.fail_reason, row.handle) for row in rows if row.key.run_id]


@pytest.mark.rotate("setup", "meanwhile")
@pytest.mark.parametrize(
    ("setup", "meanwhile"),
    [("log+shared", LOST), ("single", RunnerUnavailable("down")), ("single", ValueError("hunter2"))],
)
@pytest.mark.parametrize(("end", "outcome"), [(RunEnd(), Outcome.SUCCESS), (RunEnd(2, "it broke"), Outcome.FAILURE)])
@virtual
async def test_a_late_result_replaces_the_row_on_every_node(fleet, engine, meanwhile, end, outcome):
    async with fleet.running() as nodes:
        engine.end = meanwhile
        await fleet.wait_until(60)
        assert summarize(nodes[0].get_rows()) == [(Outcome.FAILURE, "lost: no worker has it", "0")]
        engine.end = end
        await fleet.wait_until(120)
        assert nodes[0].get_rows()[-1].stdout == "done\n"
        if fleet.state is not None:
            nodes.append(await fleet.start("c", wait=10))
        for node in nodes:
            assert summarize(await node.read_rows()) == [(outcome, end.failure, "0")]
            runs = node.snapshot().cluster_runs.get_job(node.snapshot().jobs["job"])
            assert summarize(runs.history) == summarize([runs.last.run]) == [(outcome, end.failure, "0")]
            assert runs.streak == (outcome is Outcome.FAILURE)
        assert summarize(fleet.reports) == [(Outcome.FAILURE, "lost: no worker has it", "0")]


@pytest.mark.parametrize("setup", ["log+shared"])
@virtual
async def test_a_run_that_was_taken_over_is_corrected_too(fleet, engine):
    async with fleet.running() as (first, second):
        await fleet.wait_until(2)
        first.kill()
        await fleet.wait_until(60)
        engine.end = RunEnd()
        await fleet.wait_until(120)
        assert summarize(await second.read_rows()) == [(Outcome.SUCCESS, None, "0")]


@pytest.mark.parametrize("setup", ["single"])
@virtual
async def test_only_the_newest_runs_are_asked_for_and_not_for_ever(fleet, engine, monkeypatch):
    monkeypatch.setattr(lost_runs, "MAX_RUNS", 2)
    monkeypatch.setattr(lost_runs, "MAX_WAIT", 300)
    async with fleet.running(schedule="0-2 0 * * * * *"):
        for second, handles in ((20, {"1", "2"}), (320, set())):
            await fleet.wait_until(second)
            engine.asked.clear()
            await anyio.sleep(100)
            assert set(engine.asked) == handles


@pytest.mark.parametrize("setup", ["single"])
@virtual
async def test_a_shutdown_does_not_wait_for_a_lost_run(fleet, engine):
    engine.end = None
    async with fleet.running() as (node,):
        await fleet.wait_until(20)
        assert engine.asked == ["0"]
        with anyio.fail_after(0.5):
            await node.stop()
