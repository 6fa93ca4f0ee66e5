"""Checks the table in the docstring of ``saved/states.py`` against the code, and against whole daemons."""

import ast
import re
import sys
from copy import deepcopy
from pathlib import Path

import pytest

from cronstable.api import CancelRun
from cronstable.engine.retry.saved import states
from cronstable.engine.retry.saved.states import RetryState, SavedRetry
from cronstable.model.lease import Full
from cronstable.testing.memory import MemoryLeaseStore
from tests.daemons import virtual
from tests.scenarios.retry.world import ALONE, ELECTED, FENCED, World, job

TABLE = set(re.findall(r"^([A-Z]{2,}|held) +([A-Z]+) .* (\w+\.\w+)$", states.__doc__, re.MULTILINE))
"""The state before, the state after and the method of each row."""
HELD = ("WAITING", "LAUNCHING", "LAUNCHED")


def changes_state(method):
    return any(
        isinstance(node, ast.Attribute)
        and (node.attr in ("move_to", "continue_as") or (node.attr == "state" and isinstance(node.ctx, ast.Store)))
        for node in ast.walk(method)
    )


def test_the_table_has_each_state_and_each_method_that_changes_one():
    trees = [ast.parse(path.read_text()) for path in Path(states.__file__).parents[1].rglob("*.py")]
    classes = [node for tree in trees for node in tree.body if isinstance(node, ast.ClassDef)]
    methods = {f"{cls.name}.{method.name}" for cls in classes for method in cls.body if changes_state(method)}
    assert methods - {"SavedRetry.move_to", "SavedRetry.continue_as"} == {method for _, _, method in TABLE}
    assert {after for _, after, _ in TABLE} == {state.name for state in RetryState}


async def start_without_a_store():
    async with World(job(retries=1)).running() as world:
        await world.start_until(61)


async def start_once_and_cancel():
    async with World(**ALONE).running() as world:
        (node,) = await world.start_until(61)
        await node.do(CancelRun("job"))


async def wait_for_the_store():
    world = World(**ALONE)
    world.state_keys = {"onStoreUnavailable": "fail-closed"}
    async with world.running():
        (node,) = await world.start_until(20)
        node.state_down = True
        await world.wait_until(80)


async def lose_it_while_frozen():
    async with World(**ELECTED).running() as world:
        frozen, _ = await world.start_until(20, "ab")
        frozen.pause()
        world.leader = "b"
        await world.wait_until(95)
        world.leader = "all"
        frozen.heal()
        await world.wait_until(100)


async def find_the_log_full():
    async with World(**FENCED).running() as world:
        await world.start_until(20, "ab")
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(MemoryLeaseStore, "commit_append", lambda *_: Full())
            await world.wait_until(70)


async def find_it_claimed():
    async with World(**FENCED).running() as world:
        (node,) = await world.start_until(20)
        backup = deepcopy(world.get_contents())
        await world.wait_until(65)
        await node.stop()
        world.stores["all"] = backup
        await world.start_until(75)


async def hand_it_over():
    async with World(**ELECTED).running() as world:
        await world.start_until(20, "ab")
        world.leader = "b"
        await world.wait_until(62)


async def hand_it_over_without_the_store():
    async with World(**ELECTED).running() as world:
        former, _ = await world.start_until(20, "ab")
        world.leader, former.state_down = "b", True
        await world.wait_until(62)
        await former.stop()


async def stop_before_it_is_stored():
    async with World(**ALONE).running() as world:
        (node,) = await world.start_until(-1)
        node.state_down = True
        await world.wait_until(10)
        await node.stop()


@pytest.mark.slow
@virtual
async def test_daemons_make_each_change_of_the_table_and_no_other(monkeypatch):
    seen = set()

    def move_to(retry, state):
        frame = sys._getframe(1)
        method = (frame.f_back if frame.f_code.co_name == "continue_as" else frame).f_code.co_qualname
        before = retry.state.name
        if state is not retry.state:
            seen.add(
                ("held" if before in HELD and ("held", state.name, method) in TABLE else before, state.name, method)
            )
        retry.state = state

    monkeypatch.setattr(SavedRetry, "move_to", move_to)
    await start_without_a_store()
    await start_once_and_cancel()
    await wait_for_the_store()
    await lose_it_while_frozen()
    await find_the_log_full()
    await find_it_claimed()
    await hand_it_over()
    await hand_it_over_without_the_store()
    await stop_before_it_is_stored()
    assert seen == TABLE
