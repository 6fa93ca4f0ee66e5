"""A job's keys and an operator's commands mean the same on every set-up, apart from the listed differences.

``story.py`` describes the stories. A start ends in one of these ways:

- ``beside``, ``replaces``, ``waits``: it runs beside the active run, in its place, or right after it;
- ``later``: it runs after the pause, or after another retry delay;
- ``skipped``, ``refused``, ``cancelled``, ``missed``, ``given-up``: it does not run, and the operator is told so.
"""

from itertools import product

import anyio
import pytest

from cronstable_daemon.builtin.web.server.context import ApiContext
from tests.audits import ask
from tests.daemons import DUE, REPORT, virtual
from tests.scenarios.stories.story import ALONE, EVENTS, GOSSIP, GROUPS, LEASE, POLICIES, SETUPS, Stories, make_fleet
from tests.setups import WITH_SERVERS

TABLE = """
event               | cause    | Allow   Forbid    Queue     Replace
nothing             | schedule | beside  skipped   waits     replaces
nothing             | manual   | beside  refused   waits     replaces
nothing             | rerun    | beside  waits     waits     replaces
nothing             | retry    | beside  waits     waits     replaces
nothing             | repeat   | beside  waits     waits     waits
nothing             | catch-up | beside  waits     waits     waits
cancel              | schedule | beside  skipped   cancelled replaces
cancel              | manual   | beside  refused   cancelled replaces
cancel              | rerun    | beside  cancelled cancelled replaces
cancel              | retry    | beside  cancelled cancelled replaces
cancel              | repeat   | beside  cancelled cancelled cancelled
cancel              | catch-up | beside  waits     cancelled waits
pause               | schedule | beside  skipped   later     replaces
pause               | manual   | beside  refused   waits     replaces
pause               | rerun    | beside  later     later     replaces
pause               | retry    | beside  later     later     replaces
pause               | repeat   | beside  later     later     later
pause               | catch-up | beside  later     later     later
stop before         | schedule | beside  skipped   waits     replaces
stop before         | manual   | beside  beside    beside    beside
stop before         | rerun    | beside  waits     waits     replaces
stop before         | retry    | beside  waits     waits     replaces
stop before         | repeat   | beside  waits     waits     waits
stop before         | catch-up | beside  waits     waits     waits
stop before, cancel | schedule | beside  skipped   cancelled replaces
stop before, cancel | manual   | beside  beside    beside    beside
stop before, cancel | rerun    | beside  cancelled cancelled replaces
stop before, cancel | retry    | beside  cancelled cancelled replaces
stop before, cancel | repeat   | beside  cancelled cancelled cancelled
stop before, cancel | catch-up | beside  waits     cancelled waits
stop after          | schedule | beside  skipped   waits     replaces
stop after          | manual   | beside  refused   missed    replaces
stop after          | rerun    | beside  waits     waits     replaces
stop after          | retry    | beside  waits     waits     replaces
stop after          | repeat   | beside  waits     waits     waits
stop after          | catch-up | beside  waits     waits     waits
"""

DIFFERENCES = {
    "A start falls due while the leader stops": {
        ALONE: """
            stop before; stop before, cancel | schedule                | waits   waits   waits   waits
            stop before; stop before, cancel | manual; rerun           | refused refused refused refused
            stop before                      | retry; repeat; catch-up | waits   waits   waits   waits
        """,
    },
    "The leader stops while a start waits": {
        GOSSIP: """
            stop before; stop before, cancel | repeat; catch-up        | missed  missed  missed  missed
            stop after                       | schedule                | beside  skipped missed  replaces
            stop after                       | rerun                   | beside  missed  missed  replaces
            stop after                       | repeat; catch-up        | beside  missed  missed  missed
        """,
    },
    "The leader stops while a retry is pending": {
        LEASE: """
            stop before; stop before, cancel | retry | given-up given-up given-up given-up
            stop after                       | retry | beside   given-up given-up replaces
        """,
        GOSSIP: """
            stop before                      | retry | later    later    later    later
            stop after                       | retry | beside   later    later    replaces
        """,
    },
    "`cancel` while the leader stops": {
        ALONE: "stop before, cancel | retry; repeat; catch-up | waits waits waits waits",
        LEASE: "",
        GOSSIP: "stop before, cancel | retry | later later later later",
    },
    "`onMissed` after all nodes were down": {GOSSIP: ""},
}
"""The rows that replace those of ``TABLE``, by the row of the guarantees page and by set-up.

A difference without rows is checked by the tests below.
"""


def parse(text):
    """Return the result of each event, cause and policy."""
    found = {}
    for line in text.strip().splitlines():
        events, causes, results = (cell.strip() for cell in line.split("|"))
        for event, cause in product(events.split("; "), causes.split("; ")):
            found |= {(event, cause, policy): end for policy, end in zip(POLICIES, results.split(), strict=True)}
    return found


async def check_stories(setup, event, causes):
    table = parse(TABLE)
    for by_setup in DIFFERENCES.values():
        table |= parse(by_setup.get(setup, ""))
    stories = Stories(setup, causes)
    assert await stories.play(event) == {story: table[event, *story] for story in product(causes, POLICIES)}
    if event == "stop before, cancel":
        # Without a shared store, no other node reaches a stopping one.
        assert stories.has_ended_busy_runs() == (setup not in (LEASE, GOSSIP))


@pytest.mark.rotate("setup")
@pytest.mark.parametrize("causes", GROUPS, ids=lambda causes: causes[0])
@pytest.mark.parametrize("event", EVENTS)
@pytest.mark.parametrize("setup", SETUPS)
@virtual
async def test_each_story_ends_as_the_table_says(setup, event, causes):
    await check_stories(setup, event, causes)


@pytest.mark.rotate("setup")
@pytest.mark.parametrize("causes", GROUPS, ids=lambda causes: causes[0])
@pytest.mark.parametrize("event", EVENTS)
@pytest.mark.parametrize("setup", WITH_SERVERS)
@virtual
async def test_the_kind_of_the_shared_store_changes_no_story(setup, event, causes):
    await check_stories(setup, event, causes)


async def start_all(fleet, setup):
    return [await fleet.start(name) for name in ("a" if setup == ALONE else "abc")]


@pytest.mark.parametrize("setup", SETUPS)
@virtual
async def test_a_night_in_which_all_nodes_were_down_runs_late_or_is_told(setup):
    job = {"command": "true", "schedule": "0 8 * * *", "alert": {"onMissed": True, **REPORT}}
    jobs = [job | {"name": "late", "onMissed": "run-once"}, job | {"name": "skipped"}]
    async with make_fleet(setup, jobs, DUE - 30).running() as fleet:
        nodes = await start_all(fleet, setup)
        await fleet.wait_until(10)
        for node in nodes:
            node.kill()
        await fleet.wait_until(90_000)
        await start_all(fleet, setup)
        await anyio.sleep(40)
        late = [start.job for start in fleet.starts if start.at > DUE]
        told = sorted(each.job.name for each in fleet.messages)
        assert (late, told) == (([], ["late", "skipped"]) if setup == GOSSIP else (["late"], ["skipped"]))


@pytest.mark.rotate("setup")
@pytest.mark.parametrize("policy", ["Leader", "EveryNode"])
@pytest.mark.parametrize("setup", [setup for setup in SETUPS if setup != LEASE])
@virtual
async def test_every_node_shows_the_result_of_a_reboot_job_after_a_restart(setup, policy):
    """Without a store, the nodes of a lease show only their own rows."""
    job = {"name": "job", "command": "true", "schedule": "@reboot", "clusterPolicy": policy}
    async with make_fleet(setup, [job], DUE - 30).running() as fleet:
        *others, last = await start_all(fleet, setup)
        await fleet.wait_until(-10)
        await last.stop()
        last = await fleet.start(last.name)
        await fleet.wait_until(15)
        assert last.get_rows()[-1].skip_reason == "reboot-already-ran"
        for snapshot in (node.snapshot() for node in (*others, last)):
            await snapshot.cluster_runs.refresh()
            shown = snapshot.cluster_runs.get_job(snapshot.jobs["job"]).history
            assert {row.key.run_id for row in shown} == {start.run_id for start in fleet.starts}
        if setup != ALONE:
            (newest,) = await ApiContext(last.host, None, None).list_runs(snapshot, snapshot.jobs["job"], None, 1)
            listed = (await ask(last, "/runs"))["runs"]
            assert {newest.outcome, *(row["outcome"] for row in listed)} == {"success"}


FAULT_CASES = (
    "The leader dies just after a start",
    "A node dies",
    "The network splits",
    "A clock is wrong during a takeover",
)


def test_the_guarantees_page_has_the_same_differences(repo):
    section = (repo / "docs/guarantees.md").read_text().partition("## Differences by set-up")[2]
    lines = section.partition("\n## ")[0].splitlines()
    (_, *setups), _, *rows = (
        [cell.strip() for cell in line.split("|")[1:-1]] for line in lines if line.startswith("|")
    )
    assert sorted(setups) == sorted(SETUPS)
    differing = {
        row[0]: {setup for setup, cell in zip(setups[1:], row[2:], strict=True) if cell != row[1]} for row in rows
    }
    # The stories have no crash, partition or wrong clock. The fault tests cover those cases.
    for case in FAULT_CASES:
        del differing[case]
    assert differing == {name: set(by_setup) for name, by_setup in DIFFERENCES.items()}
