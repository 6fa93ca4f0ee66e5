"""A view reads only the rows that it can show, and answers as if it had read all of them."""

import random
from contextlib import asynccontextmanager, suppress
from unittest.mock import patch

import anyio
import pytest

from cronstable.api import Outcome, Pause, RerunOccurrence, StartRun
from cronstable_daemon.builtin.web.documents import run_list
from cronstable_daemon.features.audit.histories import ClusterHistories
from tests.audits import ask
from tests.daemons import DUE, Fleet, virtual
from tests.scenarios.audit.cluster import SETUPS, deploy, job, running
from tests.scenarios.audit.pages import check_pages, store
from tests.scenarios.audit.row_counts import count_rows

HOUR = 3600


@pytest.fixture(autouse=True)
def _skip_the_schema(monkeypatch):
    """Other tests check the answers against it. Here, that would take most of the time."""
    monkeypatch.setattr("tests.audits.check_document", lambda *_: None)


@pytest.fixture(params=["all jobs", "selected jobs"])
def _selection(request, monkeypatch):
    """Also treat the few jobs of a test like those of a large site, where a page leaves some out."""
    if request.param == "selected jobs":
        monkeypatch.setattr(run_list, "FEW_JOBS", 0)


@asynccontextmanager
async def hourly_site(jobs, rows):
    """Yield a node whose jobs have run each hour, in different minutes. The last run of ``j0`` has failed."""
    fleet = Fleet(*(job(f"j{n}", f"{n % 50} * * * *") for n in range(jobs)), at=DUE - 30, state="shared")
    async with fleet.running():
        for hours in range(rows, 0, -1):
            for n in range(jobs):
                outcome = Outcome.FAILURE if (n, hours) == (0, 1) else Outcome.SUCCESS
                store(fleet, f"j{n}", DUE - hours * HOUR + n % 50 * 60, outcome=outcome)
        yield await fleet.start(wait=5)


@pytest.mark.slow
@pytest.mark.parametrize(("jobs", "rows"), [(20, 50), (200, 50), (20, 500)])
@virtual
async def test_the_rows_that_each_view_reads(jobs, rows):
    async with hourly_site(jobs, rows) as node:
        query = {}
        for page in (1, 2):
            answer, count = await count_rows(node, "/runs", query)
            assert (len(answer["runs"]), count <= 130 * page + 7 * jobs) == (100, True), count
            query = {"before": answer["next"]}
        answer, count = await count_rows(node, "/runs", {"job": "j1", "limit": 30})
        assert (len(answer["runs"]), count <= 45) == (30, True), count
        answer, count = await count_rows(node, "/audit", {"from": DUE - 24 * HOUR, "cuts": ""})
        assert (answer["due"], count <= 33 * jobs) == (24 * jobs, True), count
        answer, count = await count_rows(node, "/audit", {"from": DUE - 420, "cuts": ""})
        assert count <= 6 * jobs, "the timeline's refresh"
        answer, count = await count_rows(node, "/audit/to-repair")
        assert (answer["to_repair"], count) == (1, rows + 1)


@pytest.mark.parametrize(
    ("early", "late"),
    [
        ({"node": "a"}, {"outcome": Outcome.SKIPPED, "reason": "no-quorum", "node": "b"}),
        ({"outcome": Outcome.SKIPPED, "reason": "paused"}, {"outcome": Outcome.SKIPPED, "reason": "paused"}),
        ({"run_id": "x"}, {"run_id": "x", "outcome": Outcome.UNKNOWN}),
    ],
    ids=["outranked skip", "repeated skip", "presumed result"],
)
@pytest.mark.usefixtures("_selection")
@virtual
async def test_a_row_that_a_much_older_one_replaces_is_not_listed(early, late):
    async with Fleet(job("a"), at=DUE - 30, state="shared").running() as fleet:
        for minutes in range(100, 0, -1):
            store(fleet, "a", DUE - 60 * minutes, **early if minutes == 90 else {})
        store(fleet, "a", DUE - 60 * 90, ended=DUE - 40, **late)
        assert len(await check_pages(await fleet.start(wait=5), limit=10)) == 100


JOBS = (
    job("often", "*/15 * * * * * *"),
    job("slow", concurrencyPolicy="Forbid"),
    job("child", after=["slow"]),
    job("rare", "0 3 * * *"),
    job("owing", "*/2 * * * *", onMissed="run-all"),
    job("each", "*/3 * * * *", clusterPolicy="EveryNode"),
)
SEEDS = [seed if seed in (2, 3) else pytest.param(seed, marks=pytest.mark.release) for seed in range(15)]


def list_jobs(setup):
    """A chain needs a claim log or a single daemon."""
    return [each for each in JOBS if each["name"] != "child" or not setup.startswith("peers")]


async def live(fleet, node, rng, events):
    """Let some drawn events happen, with runs between them. Return the node to ask."""

    def script(process):
        process.exit_code = int(rng.random() < 0.2)
        process.lasts = rng.choice((0, 0, 100)) if process.job == "slow" else 0

    fleet.script = script
    for event in events:
        await anyio.sleep(rng.uniform(20, 120))
        name, now = rng.choice(fleet.jobs)["name"], int(fleet.clock.now().wall)
        if event == "clock":
            fleet.clock.step_wall(step := rng.choice((300, 900, 86_400)))
            await anyio.sleep(rng.uniform(60, 150))
            fleet.clock.step_wall(-step)
        elif event == "outage":
            fleet.nodes[0].state_down = True
            await anyio.sleep(rng.uniform(30, 150))
            fleet.nodes[0].state_down = False
        elif event == "restart":
            node = await deploy(fleet, fleet.jobs, "restart")
        elif event == "edit":
            edited = [{**each, "onMissed": "skip"} if each["name"] == "owing" else each for each in fleet.jobs]
            node = await deploy(fleet, rng.choice((edited, [each for each in edited if each["name"] != "owing"])))
        elif event == "pause":
            await node.do(Pause(name, now + 70))
        else:
            with suppress(ValueError):
                await node.do(rng.choice((StartRun(name), RerunOccurrence(name, now // 360 * 360 - 360))))
    return node


def store_late(fleet, rng):
    """Move some consecutive rows of a job behind later ones, as if a former leader had stored them late."""
    stream = fleet.get_contents().streams["runs/often"]
    rows, size = list(stream.values()), rng.randint(1, 25)
    first = rng.randrange(max(1, len(rows) - size))
    late, rest, place = rows[first : first + size], rows[:first] + rows[first + size :], first + rng.randint(1, 25)
    stream.update(zip(list(stream), [*rest[:place], *late, *rest[place:]], strict=True))


@pytest.mark.slow
@pytest.mark.rotate("seed")
@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("fault", ["clock", "late"])
@virtual
async def test_each_page_is_that_of_the_whole_histories(fault, seed):
    rng, setup = random.Random(seed), [*SETUPS][seed % len(SETUPS)] if fault == "clock" else "shared store"
    async with running(setup, *list_jobs(setup)) as (fleet, node):
        events = [rng.choice(("outage", "restart", "pause", "start")) for _ in range(3)]
        node = await live(fleet, node, rng, [events[0], fault, *events[1:]])
        await anyio.sleep(rng.choice((0, 350)))
        if fault == "late":
            store_late(fleet, rng)
        if rng.random() < 0.5:
            node = await deploy(fleet, fleet.jobs, "restart")
        with patch.object(run_list, "FEW_JOBS", 0):
            await check_pages(node, limit=7)
        await check_pages(node, limit=rng.randint(5, 10), job="*o*")
        query = rng.choice(({}, {"outcome": "failure,missed"}, {"from": DUE + 100, "to": DUE + 400}))
        await check_pages(node, limit=rng.randint(5, 20), **query)


@pytest.mark.parametrize("restarts", [False, True])
@pytest.mark.usefixtures("_selection")
@virtual
async def test_rows_from_before_a_clock_was_set_back_are_listed_however_many_have_followed(restarts):
    async with running("alone", job("a", "*/10 * * * * * *")) as (fleet, node):
        fleet.clock.step_wall(86_400)
        await anyio.sleep(100)
        fleet.clock.step_wall(-86_400)
        await anyio.sleep(600)
        node = await deploy(fleet, fleet.jobs, "restart") if restarts else node
        assert len(await check_pages(node, limit=5)) == len(fleet.read_stream("runs/a")) > 60


@pytest.mark.usefixtures("_selection")
@virtual
async def test_rows_that_lie_behind_many_late_ones_are_listed():
    async with Fleet(*(job(name, "* * * * * * *") for name in "ab"), state="shared").running() as fleet:
        node = await fleet.start(wait=100.5)
        stream = fleet.get_contents().streams["runs/a"]
        rows = list(stream.values())
        stream.update(zip(list(stream), [*rows[60:], *rows[:60]], strict=True))
        assert len(await check_pages(node, limit=15)) == 2 * len(rows)


@pytest.mark.slow
@pytest.mark.parametrize("seed", [*range(5, 10), *(pytest.param(n, marks=pytest.mark.release) for n in range(10, 20))])
@virtual
async def test_the_list_to_repair_is_that_from_a_look_at_each_job(seed):
    rng, setup = random.Random(seed), [*SETUPS][seed % len(SETUPS)]
    async with running(setup, *list_jobs(setup)[1:], kept=rng.choice((None, 5))) as (fleet, node):
        for event in rng.sample(("outage", "restart", "pause", "start", "edit", "clock"), 4):
            node = await live(fleet, node, rng, [event])
            node.state_down = rng.random() < 0.2
            for path in ("/audit/to-repair", "/audit/repair-plan"):
                answer = await ask(node, path)
                with patch.object(ClusterHistories, "_select_unsettled", lambda _, names: names):
                    assert {**answer, "generated_at": 0} == {**await ask(node, path), "generated_at": 0}
            node.state_down = False
