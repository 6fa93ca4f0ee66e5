"""Without ``onPaused``, a pause drops no night of a job that needs each one. The upgrade revives no earlier night."""

import re

import pytest

from tests.daemons import virtual
from tests.setups import Guide, OneMachine
from tests.terminal import type_in

BILL = {"name": "bill", "command": "true", "schedule": "0,1 8 * * *", "onMissed": "run-all"}
MAIL = {"name": "mail", "command": "true mail", "after": ["bill"]}
FIELDS_OF_2_10 = 13


async def summarise(node):
    found = re.search(r"^to repair: (.*)", (await type_in(node, "audit --to-repair")).text, re.MULTILINE)
    return found and found[1]


@pytest.mark.parametrize(
    ("keys", "paused", "expected"),
    [
        ({}, "--all", "bill (1), mail (1)"),
        ({}, "mail", "mail (1)"),
        ({"onPaused": "skip"}, "bill", None),
        ({"onMissed": "run-once"}, "bill", None),
    ],
)
@virtual
async def test_a_paused_night_is_to_repair_as_the_pause_has_said(keys, paused, expected):
    async with OneMachine(BILL | keys, MAIL).running() as site:
        (node,) = await site.start_all()
        said = await type_in(node, f"pause {paused} --for 40s")
        await site.wait_until(30)
        assert await summarise(node) == expected
        assert ("are to repair after the pause" in said.text) == (expected is not None)


@virtual
async def test_a_later_skip_leaves_the_earlier_night_to_repair():
    async with Guide(BILL).running() as site:
        site.machines = "a"
        (node,) = await site.start_all()
        await type_in(await site.wait_for_leader(), "pause bill --for 100s")
        await site.wait_until(20)
        site.jobs = [BILL | {"onPaused": "skip"}]
        node = await site.restart(node)
        await site.wait_until(90)
        assert await summarise(node) == "bill (1)"


@virtual
async def test_the_upgrade_is_no_edit_and_lists_only_the_later_nights_of_a_pause():
    async with Guide(BILL).running() as site:
        site.machines = "a"
        (node,) = await site.start_all()
        await type_in(await site.wait_for_leader(), "pause bill --for 100s")
        await site.wait_until(20)
        await node.stop()
        record, arrival = site.read_stream("roster/versions")[-1], site.read_stream("roster/versions/a")[-1]
        old_versions = [each[:FIELDS_OF_2_10] for each in record["versions"]]
        site.add_record("roster/versions", {**record, "versions": old_versions})
        site.add_record("roster/versions/a", {key: arrival[key] for key in ("jobs", "at", "is_edit")})
        node = await site.restart(node)
        await site.wait_until(90)
        assert await summarise(node) == "bill (1)"
        assert "08:01" in (await type_in(node, "audit --to-repair")).text
        assert [each[:FIELDS_OF_2_10] for each in site.read_stream("roster/versions")[-1]["versions"]] == old_versions
        assert site.read_stream("roster/versions/a")[-1] == arrival
