"""A skip keeps the cause that its rule gave, so its state does not depend on the rule's words."""

import json

import pytest
from cronstable_flow import rule

from cronstable.api import OccurrenceStatus
from tests.daemons import virtual
from tests.scenarios.flows import Flow, child, job
from tests.terminal import fetch, type_in


@pytest.mark.parametrize(("election", "state"), [(None, "local"), ("claims", "shared")])
@pytest.mark.parametrize(
    ("fails", "when", "cause", "word"),
    [(True, "success", "parent-not-ok", "blocked"), (False, "failure", "parent-succeeded", "skipped")],
)
@virtual
async def test_the_cause_decides_the_state_also_after_a_restart(election, state, fails, when, cause, word, monkeypatch):
    # By these words alone, each skip would get the other state.
    monkeypatch.setitem(rule._ENDINGS, OccurrenceStatus.FAILURE, "did not go well")
    monkeypatch.setitem(rule._ENDINGS, OccurrenceStatus.SUCCESS, "never failed")
    jobs = job("a"), child("b", {"job": "a", "when": when})
    flow = Flow(*jobs, bad={("a", 0)} if fails else (), election=election, state=state)
    async with flow.running():
        node = await flow.start()
        await flow.wait_until(60)
        assert f"b was {word} at" in (await type_in(node, "why b")).text
        await node.stop()
        node = await flow.start(wait=30)
        (row,) = json.loads(await fetch(node, "/jobs/b/runs"))["runs"]
        assert row["skip_cause"] == cause
        assert f"b was {word} at" in (await type_in(node, "why b")).text
