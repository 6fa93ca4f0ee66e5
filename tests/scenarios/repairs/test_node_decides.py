"""The node makes the decisions of its clients."""

import json

import pytest

from tests import terminal
from tests.daemons import DUE, virtual
from tests.scenarios.audit.cluster import job, running
from tests.terminal import type_in

THRICE = "0-2 8 * * *"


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
