"""A page of runs reads only the jobs that can reach it, and lists what a read of all jobs would list."""

from contextlib import asynccontextmanager
from unittest.mock import patch

import anyio
import pytest

from cronstable.api import Outcome, Pause, Resume, RunKey, RunRecord, StartRun
from cronstable.builtin.memory_state import MemoryStateStore
from cronstable.testing.clock import until
from cronstable_daemon.engine.state.rules.records import encode_run
from tests.audits import ask
from tests.daemons import DUE, virtual
from tests.scenarios.access.sites import StoreSite
from tests.scenarios.audit.cluster import SETUPS, Cluster, Member, deploy, job
from tests.scenarios.audit.pages import check_pages, store

HOUR = 3600
NEVER = "0 3 1 6 *"
JOBS = [job(f"j{n}", NEVER) for n in range(40)]


def store_past(fleet, rows=1):
    """Give the jobs up to ``j34`` hourly rows, a minute apart. The last run of every seventh job has failed."""
    for hours in range(rows, 0, -1):
        for n in range(35):
            has_failed = hours == 1 and n % 7 == 0
            at = DUE - hours * HOUR + n * 60
            store(fleet, f"j{n}", at, outcome=Outcome.FAILURE if has_failed else Outcome.SUCCESS)


@asynccontextmanager
async def wide_site(setup="shared store", rows=1, extra=()):
    """Yield the fleet and the node to ask. In a cluster, that is the follower ``b``."""
    fleet = Cluster(*JOBS, *extra, at=DUE - 60, **SETUPS[setup])
    fleet.node_class = Unheard
    async with fleet.running():
        store_past(fleet, rows)
        for name in "ab" if fleet.election else "a":
            node = await fleet.start(name, wait=10)
        await ask(node, "/runs")  # In a cluster, the first page may load the jobs again.
        yield fleet, node


async def list_read_jobs(asking):
    """Return the answer to a request, and the jobs whose rows the store was asked for meanwhile."""
    streams, read = set(), MemoryStateStore.read

    async def noting(self, stream, **keys):
        streams.add(stream)
        return await read(self, stream, **keys)

    with patch.object(MemoryStateStore, "read", noting):
        answer = await asking
    return answer, {stream.removeprefix("runs/") for stream in streams if stream.startswith("runs/")}


def list_jobs(answer):
    return [row["job"] for row in answer["runs"]]


@pytest.mark.parametrize(("setup", "rows"), [("alone", 1), ("shared store", 22)])
@virtual
async def test_a_page_reads_its_own_jobs_and_one_for_the_next_page(setup, rows):
    async with wide_site(setup, rows) as (_, node):
        first, read = await list_read_jobs(ask(node, "/runs", {"limit": 3}))
        assert (list_jobs(first), read) == (["j34", "j33", "j32"], {"j34", "j33", "j32", "j31"})
        second, read = await list_read_jobs(ask(node, "/runs", {"limit": 3, "before": first["next"]}))
        assert (list_jobs(second), read) == (["j31", "j30", "j29"], {"j32", "j31", "j30", "j29", "j28"})
        failures, read = await list_read_jobs(ask(node, "/runs", {"limit": 2, "outcome": "failure"}))
        assert (list_jobs(failures), read) == (["j28", "j21"], {"j28", "j21", "j14"})
        nothing, read = await list_read_jobs(ask(node, "/runs", {"since": 600}))
        assert (list_jobs(nothing), read) == ([], set())


@virtual
async def test_a_job_without_rows_is_not_read_even_for_a_page_that_is_not_full():
    async with wide_site() as (_, node):
        answer, read = await list_read_jobs(ask(node, "/runs"))
        assert read == set(list_jobs(answer)) == {f"j{n}" for n in range(35)}


@virtual
async def test_a_wanted_row_that_has_left_the_memory_is_listed():
    async with Cluster(*JOBS, state="local").running() as fleet:
        store(fleet, "j0", DUE - 50 * HOUR, outcome=Outcome.CANCELLED)
        for hours in range(25, 0, -1):
            store(fleet, "j0", DUE - hours * HOUR)
        store(fleet, "j1", DUE - 50 * HOUR - 60, outcome=Outcome.CANCELLED)
        for _ in range(25):  # These rows fill a load, and are merged into one.
            store(fleet, "j1", DUE - HOUR, outcome=Outcome.SKIPPED, reason="paused")
        node = await fleet.start(wait=5)
        assert list_jobs(await ask(node, "/runs", {"outcome": "cancelled"})) == ["j0", "j1"]


@virtual
async def test_a_late_run_is_listed_for_its_due_time_and_for_its_start_but_not_between():
    async with Cluster(*JOBS, state="local").running() as fleet:
        late = RunRecord(RunKey("late", "j0", DUE - 9 * HOUR), Outcome.SUCCESS, 0, DUE - HOUR, DUE - HOUR + 1, 1.0)
        fleet.add_record("runs/j0", encode_run(late, "a"))
        node = await fleet.start(wait=5)
        for hours, listed in {10: [], 9: ["j0"], 5: [], 1: ["j0"]}.items():
            at = DUE - hours * HOUR
            assert list_jobs(await ask(node, "/runs", {"from": at - 60, "to": at + 60})) == listed


@virtual
async def test_the_rows_of_a_history_that_is_not_loaded_yet_are_listed():
    async with Cluster(*JOBS, state="local").running() as fleet:
        store_past(fleet)
        with patch("cronstable_daemon.engine.state.history.RunHistory.run", lambda _: anyio.sleep_forever()):
            node = await fleet.start(wait=5)
        assert list_jobs(await ask(node, "/runs", {"limit": 2})) == ["j34", "j33"]


class Unheard(Member):
    """A node whose updates can be kept from the store, as if it were killed before it wrote them."""

    is_unheard = False

    async def reach_state(self, operation, *arguments):
        await super().reach_state(operation, *arguments)
        if self.is_unheard and operation == "append" and arguments[0] == "fleet/updates":
            await anyio.sleep_forever()


@pytest.mark.parametrize("known_as", ["due", "running", "overdue", "lost"])
@virtual
async def test_a_row_that_has_reached_the_store_without_being_shared_is_listed(known_as):
    schedule = "0 8 * * *" if known_as == "due" else NEVER
    async with wide_site(extra=[job("last", schedule)]) as (fleet, node):
        leader = fleet.nodes[0]
        fleet.lasts = 3 if known_as == "running" else 0
        await fleet.wait_until(-1)
        if known_as == "running":
            await leader.do(StartRun("last"))
            await anyio.sleep(1)
        leader.is_unheard = True
        if known_as in ("overdue", "lost"):
            await leader.do(StartRun("last"))
        await until(lambda: fleet.read_stream("runs/last"), within=10, every=0.1, what="the row")
        leader.kill()
        await anyio.sleep({"overdue": 31, "lost": 90}.get(known_as, 0))
        assert list_jobs(await ask(node, "/runs", {"limit": 2})) == ["last", "j34"]
        await anyio.sleep(90)
        await ask(node, "/runs", {"limit": 2})
        answer, read = await list_read_jobs(ask(node, "/runs", {"limit": 2}))
        assert (list_jobs(answer), read) == (["last", "j34"], {"last", "j34", "j33"}), "one page has paid for the loss"


@virtual
async def test_the_rows_that_a_new_node_has_brought_are_listed():
    async with wide_site() as (fleet, node):
        store(fleet, "j39", DUE - 100, node="c")
        assert list_jobs(await ask(node, "/runs", {"job": "j39"})) == ["j39"], "a few jobs are always read"
        await fleet.start("c", wait=10)
        assert list_jobs(await ask(node, "/runs", {"limit": 2})) == ["j39", "j34"]


@virtual
async def test_a_page_without_rows_says_that_the_store_does_not_answer():
    async with wide_site() as (_, node):
        node.state_down = True
        await anyio.sleep(5)
        assert (await ask(node, "/runs", {"since": 600}))["problems"] == ["the state store does not answer"]


@pytest.mark.slow
@pytest.mark.rotate("setup")
@pytest.mark.parametrize("setup", SETUPS)
@virtual
async def test_the_pages_are_those_of_all_jobs_with_each_filter_and_after_an_edit(setup):
    often = job("often", "*/3 * * * * * *")
    fleet = Cluster(*JOBS, often, job("nightly", "0 8 * * *", command="bill"), at=DUE - 60, **SETUPS[setup])
    fleet.failures = [("nightly", 0)]
    async with fleet.running():
        store_past(fleet)
        for name in "ab" if fleet.election else "a":
            node = await fleet.start(name, wait=1)
        await fleet.wait_until(10)
        await node.do(Pause("often", DUE + HOUR))
        await node.do(StartRun("j38"))
        await anyio.sleep(10)
        run_id = (await check_pages(node, limit=9))[0]["run_id"]
        for query in ({"outcome": "failure"}, {"node": "b"}, {"to": DUE - 1800}, {"from": DUE - 20}, {"run": run_id}):
            await check_pages(node, limit=8, **query)
        await node.do(Resume("often"))
        renamed = job("renamed", "0 8 * * *", command="bill")
        node = await deploy(fleet, [*JOBS[:38], JOBS[39], renamed])
        listed = {row["job"] for row in await check_pages(node, limit=9)}
        assert listed & {"renamed", "nightly", "j38", "often"} == {"renamed"}


@virtual
async def test_a_limited_token_gets_a_page_of_its_own_jobs_and_reads_no_others():
    tokens = {"team": {"scopes": ["view"], "jobs": ["j?", "j1?", "j2?"]}}
    async with StoreSite(*JOBS, tokens=tokens).running() as site:
        store_past(site)
        node = await site.start(wait=10)
        answer, read = await list_read_jobs(site.ask(node, "team", "/runs?limit=2"))
        assert (list_jobs(answer.json), read) == (["j29", "j28"], {"j29", "j28", "j27"})
