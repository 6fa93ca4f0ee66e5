"""What a runner says about the end of a run reaches its row and its output."""

from functools import partial
from types import SimpleNamespace

import anyio
import pytest
from msgspec import structs

from cronstable.api import Outcome, RunEnd, RunnerBackend
from tests.daemons import virtual

TIMEOUT = "executionTimeout of 10 s expired"
NOTICE = "[... output may be missing: the line broke ...]\n"


class Runner:
    """Takes 12 s to read the output of a run."""

    def __init__(self, engine, settings, host):
        self.engine = engine

    async def start(self, request):
        return "run"

    async def follow(self, handle, write):
        for stream, data in self.engine.output.items():
            await write(stream, data)
        await anyio.sleep(12)
        return self.engine.end

    async def cancel(self, handle, grace):
        pass


@pytest.fixture
def engine(fleet):
    engine = SimpleNamespace(end=RunEnd(), output={})
    parse = partial(partial, Runner, engine)
    backend = RunnerBackend(name="engine", factory="operator:call", schema={"type": "object"}, parse=parse)
    provided = structs.replace(fleet.plugins.runners["http"], descriptor=backend)
    fleet.plugins = structs.replace(fleet.plugins, runners={"engine": provided})
    fleet.work = {"engine": {}, "captureStdout": True}
    return engine


async def run_once(fleet):
    async with fleet.running() as nodes:
        await fleet.wait_until(30)
        return nodes[0].get_rows()[-1]


@pytest.mark.parametrize("setup", ["single"])
@pytest.mark.parametrize(
    ("duration", "expected"), [(2, (None, 2)), (11, (TIMEOUT, 11)), (None, (TIMEOUT, pytest.approx(12, abs=1)))]
)
@virtual
async def test_a_run_that_has_ended_in_time_does_not_time_out(fleet, engine, duration, expected):
    fleet.work["executionTimeout"], engine.end = 10, RunEnd(duration=duration)
    row = await run_once(fleet)
    assert (row.fail_reason, row.duration) == expected


@pytest.mark.parametrize("setup", ["single"])
@pytest.mark.parametrize(
    ("keys", "output", "expected"),
    [
        ({}, {"stdout": b"begin"}, (Outcome.SUCCESS, "begin", NOTICE)),
        ({}, {"stderr": b"bad row\n"}, (Outcome.FAILURE, "", "bad row\n" + NOTICE)),
        ({"captureStderr": False, "failsWhen": {"producesStdout": True}}, {}, (Outcome.SUCCESS, NOTICE, None)),
    ],
)
@virtual
async def test_missing_output_is_named_and_fails_no_run(fleet, engine, keys, output, expected):
    fleet.work |= keys
    engine.output, engine.end = output, RunEnd(missing_output="the line broke")
    row = await run_once(fleet)
    assert (row.outcome, row.stdout, row.stderr) == expected
