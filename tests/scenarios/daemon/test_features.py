"""How the daemon builds its features and calls them, and what it does without any."""

import re
import sys
from types import ModuleType

import pluggy
import pytest

from cronstable.api import Refused, StartRun
from cronstable.daemon.components.components import Components
from cronstable.daemon.features import feature_hook
from cronstable.daemon.phases import Phases
from cronstable.engine.advisers import RetryAdviser
from tests.daemons import Fleet, virtual

JOB = {"name": "job", "command": "true", "schedule": "* * * * *"}


def list_noting_phases(log, name):
    async def flush():
        log.info("call: flush %s", name)

    return Phases(on_load=[lambda: log.info("call: load %s", name)], flush_steps=[flush])


class Base:
    def __init__(self, core: Components) -> None:
        self.log = core.log

    @feature_hook
    def list_phases(self):
        return list_noting_phases(self.log, "base")


class Dependent:
    def __init__(self, base: Base) -> None:
        self.log = base.log

    @feature_hook
    def list_phases(self):
        return list_noting_phases(self.log, "dependent")


class SecondAdviser(RetryAdviser):
    def __init__(self) -> None:
        pass

    @feature_hook
    def list_advisers(self):
        return [self]


class Misspelt:
    def __init__(self) -> None:
        pass

    @feature_hook
    def list_phase(self):
        return Phases()


@virtual
async def test_a_feature_loads_after_those_that_it_needs_and_flushes_before_them():
    async with Fleet(JOB).running() as fleet:
        fleet.features = (Base, Dependent)
        node = await fleet.start()
        await node.stop()
        calls = [line.removeprefix("call: ") for line in node.logged("call: ")]
        assert calls == ["load base", "load dependent", "flush dependent", "flush base"]


@pytest.mark.parametrize(
    ("features", "error", "text"),
    [((Dependent, Base), KeyError, "Base"), ((Misspelt,), pluggy.PluginValidationError, "list_phase")],
    ids=["a need that comes later", "an unknown hook"],
)
@virtual
async def test_a_wrong_feature_fails_at_the_start(features, error, text):
    async with Fleet(JOB).running() as fleet:
        fleet.features = features
        with pytest.raises(error, match=text):
            await fleet.start()


@virtual
async def test_a_second_adviser_of_one_kind_fails_at_the_start():
    async with Fleet(JOB).running() as fleet:
        fleet.features = (*fleet.features, SecondAdviser)
        with pytest.raises(
            ValueError, match="one RetryAdviser, but its features list RepairCoordinator and SecondAdviser"
        ):
            await fleet.start()


@virtual
async def test_without_features_a_daemon_runs_its_jobs_and_refuses_commands():
    async with Fleet(JOB).running() as fleet:
        fleet.features = ()
        node = await fleet.start()
        assert isinstance(await node.do(StartRun("job")), Refused)
        await fleet.wait_until(1)
        assert (len(fleet.starts), len(node.get_rows()), node.snapshot().cluster_runs) == (1, 1, None)


@virtual
async def test_the_example_in_the_readme_works(repo, monkeypatch):
    page = (repo / "cronstable_builtin/README.md").read_text("utf-8")
    (source,) = re.findall(r"```python\n(.*?)```", page, re.DOTALL)
    monkeypatch.setitem(sys.modules, "example_feature", module := ModuleType("example_feature"))
    exec(source, vars(module))
    async with Fleet(JOB, state="shared").running() as fleet:
        fleet.features, fleet.failing = (*fleet.features, module.StreaksFeature), {"job"}
        node = await fleet.start()
        await fleet.wait_until(121)
        assert node.logged("in a row") == ["job job: 3 failures in a row"]
