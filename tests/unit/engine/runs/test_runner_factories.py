"""A runner's lifespan is entered once, closed at shutdown and replaced after a failure."""

import sys
from contextlib import asynccontextmanager
from types import SimpleNamespace

import anyio
import pytest

from cronstable.api import RunnerBackend
from cronstable.plugin.errors import PluginError
from cronstable.testing.clock import VirtualClock, run_virtual
from cronstable.testing.host import FakeHost
from cronstable_daemon.engine.runs.runner_factories import RunnerFactories


class Plugin:
    def __init__(self):
        self.events, self.refuses = [], False

    @asynccontextmanager
    async def lifespan(self, host):
        await host.clock.sleep(1)
        if self.refuses:
            raise ValueError("hunter2")
        self.events.append("open")
        try:
            async with anyio.create_task_group() as tasks:
                yield tasks
        finally:
            self.events.append("close")

    def make(self, settings, host, shared):
        return shared

    def run(self, scenario):
        backend = RunnerBackend(name="acme", factory="acme:make", lifespan="acme:lifespan", schema={})
        backends = {"acme": SimpleNamespace(descriptor=backend, plugin="acme")}

        async def main():
            host = self.host = FakeHost(VirtualClock.of_loop())
            async with anyio.create_task_group() as tasks:
                factories = RunnerFactories(tasks=tasks, backends=backends, host=host)
                await scenario(lambda: factories.create("acme", None))
                tasks.cancel_scope.cancel()

        run_virtual(main)


@pytest.fixture
def plugin(monkeypatch):
    monkeypatch.setitem(sys.modules, "acme", Plugin())
    return sys.modules["acme"]


def test_simultaneous_runs_share_one_lifespan(plugin):
    async def scenario(create):
        async with anyio.create_task_group() as runs:
            for _ in range(5):
                runs.start_soon(create)
        assert plugin.events == ["open"]

    plugin.run(scenario)
    assert plugin.events == ["open", "close"]


def test_a_failed_lifespan_is_replaced_and_its_error_text_is_hidden(plugin):
    async def crash():
        raise ValueError("hunter2")

    async def scenario(create):
        plugin.refuses = True
        with pytest.raises(PluginError, match=r"cannot create its runner: ValueError$"):
            await create()
        plugin.refuses = False
        first = await create()
        first.start_soon(crash)
        await VirtualClock.of_loop().sleep(1)
        assert await create() is not first

    plugin.run(scenario)
    assert plugin.events == ["open", "close"] * 2
    assert plugin.host.logged("the lifespan of the runner acme failed")
    assert not plugin.host.logged("hunter2")
