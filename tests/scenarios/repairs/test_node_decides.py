"""The node makes the decisions of its clients. For a node before 2.8, a command comes to the same ones."""

import json

import pytest

from cronstable_builtin.remote.repair.backfill_account import Account
from cronstable_builtin.remote.repair.step_client import StepClient
from tests import terminal
from tests.daemons import DUE, virtual
from tests.scenarios.audit.cluster import job, running
from tests.terminal import type_in

THRICE = "0-2 8 * * *"


@pytest.fixture(params=["new", "old"])
def _release(request, monkeypatch):
    """Take from the answers what 2.8 has added, or else take from the commands what they do for an old node."""
    ask = terminal._request

    async def ask_old(node, method, path, body, key):
        if path == "/rerun/step":
            return 404, b'{"error": "there is no /rerun/step"}'
        status, answer = await ask(node, method, path.replace("&parents=true", ""), body, key)
        return status, answer.replace(b'"state":', b'"other":')

    if request.param == "old":
        monkeypatch.setattr(terminal, "_request", ask_old)
    else:
        monkeypatch.delattr(Account, "check_as_parent")
        monkeypatch.delattr(StepClient, "_post_to_old_node")
        monkeypatch.delattr("cronstable_builtin.remote.list_status.add_states")


@pytest.mark.usefixtures("_release")
@virtual
async def test_a_chain_is_shown_and_repaired_in_order():
    jobs = job("charge", THRICE, onMissed="run-all"), job("mail", after="charge")
    async with running("alone", *jobs, failures={("charge", 0), ("charge", 1)}) as (fleet, node):
        await fleet.wait_until(135)
        assert (await type_in(node, "status")).text.count("\nto repair ") == 2
        fleet.lasts = 10
        assert (await type_in(node, "rerun charge --scheduled-at 2027-01-15T08:00:00Z")).code == 0
        code, text = await type_in(node, "rerun --to-repair")
        assert (code, "not rerun" in text, "not in the plan" in text) == (0, False, False), text
        reruns = [(each.job, each.at - DUE) for each in fleet.starts if each.attempt]
        assert reruns == [("charge", 0), ("mail", 0), ("charge", 60), ("mail", 60)]


@pytest.mark.usefixtures("_release")
@pytest.mark.parametrize(("when", "minutes", "left"), [("success", "02", 3), ("failure", "1", 1), ("always", "012", 3)])
@virtual
async def test_a_backfill_goes_by_the_parents_newest_time(when, minutes, left):
    child = job("mail", "30 0-2 8 * * * *") | {"after": [{"job": "charge", "when": when}]}
    async with running("alone", job("charge", THRICE), child, failures={("charge", 1)}) as (fleet, node):
        await type_in(node, "pause mail")
        await fleet.wait_until(160)
        _, text = await type_in(node, "backfill mail --from 2027-01-15 --to 2027-01-15 --dry-run")
        planned = [line.split()[0] for line in text.splitlines() if "would run" in line]
        assert planned == [f"2027-01-15T08:0{each}:30Z" for each in minutes]
        assert f"0 ok, {left} left" in text


@virtual
async def test_a_malformed_step_starts_nothing():
    async with running("alone", job("charge", THRICE), failures={("charge", 0)}) as (fleet, node):
        await fleet.wait_until(10)
        misspelt = [{"job": "charge", "scheduled_at": "2027-01-14T08:00:00Z"}]
        for keys in {"occurrences": []}, {"occurrences": misspelt}, {"cursor": {"started": 1}}, {"dryRun": True}:
            body = json.dumps({"occurrences": [{"job": "charge"}], **keys}).encode()
            assert (await terminal._request(node, "POST", "/rerun/step", body, None))[0] == 400
        assert len(fleet.starts) == 1
