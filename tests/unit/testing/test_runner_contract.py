"""The runner contract accepts the reference runner and the guide's runner, and catches every planted bug."""

import json
import runpy
from pathlib import Path

import pytest

from cronstable.api import HttpResponse, Occurrence, StartRequest
from cronstable.testing.clock import VirtualClock
from cronstable.testing.host import FakeHost
from cronstable.testing.kit import violations
from cronstable.testing.memory_runner import BUGS, MemoryEngine
from cronstable.testing.runner_contract import RunnerContract

EXAMPLE = Path(__file__).parents[3] / "example/plugin-runner/src/cronstable_batch/__init__.py"


class TestMemoryRunner(RunnerContract):
    @pytest.fixture
    def harness(self):
        return MemoryEngine()


@pytest.mark.parametrize("bug", BUGS)
def test_a_planted_bug_is_caught(bug):
    assert violations(RunnerContract, lambda: MemoryEngine(bug))


class BatchService(MemoryEngine):
    def __init__(self):
        super().__init__()
        self.plugin = runpy.run_path(str(EXAMPLE))
        (self.backend,) = self.plugin["cronstable_runners"]()

    def runner(self):
        return self.plugin["Batch"]({"url": ""}, FakeHost(VirtualClock.of_loop(), http=self))

    async def request(self, method, url, **_):
        name = url[1:].partition("?")[0]
        if self.is_down:
            return HttpResponse(503, {}, b"")
        if method == "PUT":
            await super().runner().start(StartRequest(Occurrence("", *name.split("-"))))
        if (run := self.runs.get(name)) is None:
            return HttpResponse(404, {}, b"")
        if method == "DELETE":
            await self.finish(name, 143, b"")
        state = {"exit": run.exit_code if run.ended.is_set() else None, "log": run.output.decode()}
        return HttpResponse(200, {}, json.dumps(state).encode())


def test_the_runner_of_the_guide_passes_in_fifty_lines():
    assert violations(RunnerContract, BatchService) == {}
    assert len(EXAMPLE.read_text().splitlines()) <= 50
