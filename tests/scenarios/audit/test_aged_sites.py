"""A site with a long history puts first what needs a person, and reads little to say so."""

import json
from contextlib import asynccontextmanager
from types import SimpleNamespace
from unittest.mock import patch

import anyio
import pytest
from multidict import MultiDict

from cronstable.api import Outcome, Pause, RunKey, RunRecord, StartRun
from cronstable.builtin.memory_state import MemoryStateStore
from cronstable_daemon.builtin.web.endpoints.periods import JOBS_PER_READ, PeriodEndpoints
from cronstable_daemon.builtin.web.server.context import ApiContext
from cronstable_daemon.builtin.web.server.responses import ApiError
from cronstable_daemon.builtin.web.server.routes import collect_routes
from cronstable_daemon.cli.remote.history import audit_text
from cronstable_daemon.engine.state.rules import records
from tests.audits import ask, to_seconds
from tests.daemons import DUE, Fleet, virtual
from tests.scenarios.audit.cluster import deploy, job, running, with_stores
from tests.scenarios.audit.pages import store
from tests.scenarios.audit.row_counts import count_rows
from tests.terminal import type_in

DAY = 86_400
NIGHTS = 200


def store_night(fleet, name, age, outcome=Outcome.SUCCESS):
    at = DUE - age * DAY
    row = RunRecord(RunKey(f"{name}-{age}", name, at), outcome, 0, at, at + 1.5, 1.5)
    fleet.add_record(f"runs/{name}", records.encode_run(row, "a"))


@asynccontextmanager
async def nightly_site(jobs, failures=(), **keys):
    """Yield a fleet that has no node yet. ``failures`` has the job and the age in days of each failed night."""
    names = [f"j{number}" for number in range(jobs)]
    fleet = Fleet(*(job(name, "0 8 * * *", **keys) for name in names), at=DUE - 3600, state="shared")
    async with fleet.running():
        for name in names:
            for age in range(NIGHTS, 0, -1):
                store_night(fleet, name, age, Outcome.FAILURE if (name, age) in failures else Outcome.SUCCESS)
        yield fleet


def list_repaired(said):
    return [each.split()[1] for each in said.commands]


@virtual
async def test_what_a_later_night_has_made_up_for_is_summed_up_unless_its_job_is_named():
    async with nightly_site(3, {("j0", 5), ("j0", 3), ("j1", 4), ("j1", 1)}) as fleet:
        node = await fleet.start(wait=5)
        said = await type_in(node, "audit --since 7d")
        verdict, failure, _, *summary = said.text.splitlines()[:6]
        assert verdict.startswith("1 not done: 21 due, 17 ok, 3 made up for (")
        assert (said.code, failure, list_repaired(said)) == (1, "j1  2027-01-14T08:00:00Z  failed", ["j1"])
        assert summary == [
            "later runs made up for 3; `cronstable audit JOB` lists those of a job:",
            "  j0  2 not done, last at 2027-01-12 08:00 UTC  failed",
            "  j1  1 not done, last at 2027-01-11 08:00 UTC  failed",
        ]
        said = await type_in(node, "audit j0 --since 7d")
        assert (said.code, list_repaired(said)) == (1, ["j0", "j0"])
        assert said.text.startswith("Later runs made up for what is not done: 7 due, 5 ok, 2 made up for (")
        account = json.loads((await type_in(node, "audit --since 7d --json")).text)
        assert (account["not_done"], account["made_up"], len(account["undone"])) == (4, 3, 4)
        (entry,) = (await ask(node, "/audit", {"job": "j1", "since": 7 * DAY, "cuts": DUE - 2 * DAY}))["jobs"]
        assert [(cell["not_done"], cell.get("made_up")) for cell in entry["cells"]] == [(1, 1), (1, None)]


@virtual
async def test_the_summary_does_not_grow_with_the_jobs():
    jobs = audit_text.MAX_MADE_UP + 5
    async with nightly_site(jobs, {(f"j{number}", 2) for number in range(jobs)}) as fleet:
        lines = (await type_in(await fleet.start(wait=5), "audit --since 7d")).text.splitlines()
        assert lines.index("  5 more jobs  5 not done") == 2 + audit_text.MAX_MADE_UP


@virtual
async def test_no_later_night_makes_up_for_a_job_that_needs_each_occurrence():
    async with nightly_site(1, {("j0", 3)}, onMissed="run-all") as fleet:
        said = await type_in(await fleet.start(wait=5), "audit --since 7d")
        assert (said.text.startswith("1 not done: 7 due, 6 ok ("), list_repaired(said)) == (True, ["j0"]), said.text


@virtual
async def test_an_old_night_whose_rerun_has_just_failed_needs_a_person_again():
    async with nightly_site(1, {("j0", 3)}) as fleet:
        node = await fleet.start(wait=5)
        fleet.failing.add("j0")
        await type_in(node, "rerun j0 --scheduled-at 2027-01-12T08:00:00Z")
        await anyio.sleep(5)
        assert (await ask(node, "/audit/to-repair"))["to_repair"] == 1
        assert list_repaired(await type_in(node, "audit --since 7d")) == ["j0"]


@virtual
async def test_a_time_between_a_single_daemon_and_its_first_start_as_a_cluster_is_not_ok():
    async with Fleet(job("charge", "0 8 * * *"), state="shared", at=DUE - 30).running() as fleet:
        await (await fleet.start(wait=10)).stop()
        await fleet.wait_until(200)
        fleet.election = "claims"
        node = await fleet.start(wait=30)
        said = await type_in(node, "audit")
        assert (said.code, said.text.partition(" (")[0]) == (1, "1 not done: 1 due, 0 ok"), said.text
        confirm, _ = said.commands
        assert (await type_in(node, f"{confirm} --reason checked")).code == 0
        assert (await type_in(node, "audit")).text.startswith("All ok: 1 due, 1 ok (")


@virtual
async def test_a_failed_manual_run_is_not_ok_although_it_is_no_occurrence():
    async with nightly_site(1) as fleet:
        node = await fleet.start(wait=5)
        fleet.failing.add("j0")
        await node.do(StartRun("j0"))
        await anyio.sleep(120)
        said = await type_in(node, "audit")
        assert (said.code, said.text.partition(":")[0], said.commands) == (0, "1 to repair", ["audit --to-repair"])
        assert (await type_in(node, "audit --since 1m")).text.startswith("All ok")


@virtual
async def test_trimmed_rows_are_too_old_to_check_also_if_the_job_needs_each_occurrence():
    async with running("alone", job("a", "*/2 * * * * * *", onMissed="run-all"), kept=10) as (fleet, node):
        await fleet.wait_until(99.5)
        said = await type_in(node, "audit")
        assert (" too old to check (" in said.text, "may have run" in said.text) == (True, False), said.text
        node = await deploy(fleet, fleet.jobs, "restart")  # It forgets its decisions.
        (entry,) = (await ask(node, "/audit", {"from": DUE, "to": DUE, "cuts": ""}))["jobs"]
        assert entry["cells"][0]["text"].startswith("too old to check: ")
        assert DUE + 60 < to_seconds(entry["history"]["begins"]) <= fleet.read_stream("runs/a")[0]["scheduledAt"]
        node.state_down = True
        (entry,) = (await ask(node, "/audit", {"from": DUE, "to": DUE, "cuts": ""}))["jobs"]
        assert entry["cells"][0]["text"] == "may have run: the history cannot be read"


@pytest.mark.parametrize("path", ["/audit/to-repair", "/audit/repair-plan", "/audit"])
@virtual
async def test_only_the_listed_job_is_read_whole(path):
    async with nightly_site(20, {("j7", 150)}, onMissed="run-all") as fleet:
        answer, count = await count_rows(await fleet.start(wait=30), path)
        assert (answer.get("to_repair") or answer["older"]["count"]) == 1
        # The listed job is read for the list, for its repair, and for the output of its failure.
        assert count <= 3 * NIGHTS + 20 * 15


@virtual
async def test_a_longer_period_finds_an_old_row_that_the_store_has_gained():
    async with nightly_site(1, onMissed="run-all") as fleet:
        node = await fleet.start(wait=30)
        stream = fleet.get_contents().streams["runs/j0"]
        oldest = next(iter(stream))
        stream[oldest] = stream[oldest].replace(b'"success"', b'"failure"')
        assert (await ask(node, "/audit/to-repair", {"since": 366 * DAY}))["to_repair"] == 1


@pytest.mark.parametrize(("seconds", "title"), [(1, "2 to repair"), (8, "1 to repair, and the list is incomplete")])
@virtual
async def test_right_after_a_restart_the_list_is_whole_or_its_first_line_says_so(seconds, title):
    read = MemoryStateStore.read

    async def read_slowly(self, stream, **keys):
        await anyio.sleep(seconds if (keys.get("limit") or 0) >= 10_000 else 0)
        return await read(self, stream, **keys)

    with patch.object(MemoryStateStore, "read", read_slowly):
        async with nightly_site(30, {("j0", 150), ("j29", 150)}, onMissed="run-all") as fleet:
            said = await type_in(await fleet.start(wait=1), "audit --to-repair --digest")
            assert said.text.splitlines()[0] == title


@with_stores
@virtual
async def test_the_running_runs_need_no_stored_row(setup):
    async with running(setup, job("a")) as (fleet, node):
        await fleet.wait_until(30)
        fleet.script = lambda process: vars(process).update(lasts=100)
        await fleet.wait_until(70)  # Later, the watch for stuck runs reads the job's history once.
        answer, count = await count_rows(node, "/runs", {"outcome": "running"})
        assert (len(answer["running"]), answer["runs"], answer["problems"], count) == (1, [], [], 0)


@virtual
async def test_a_rare_outcome_parses_only_its_rows_and_the_first_of_each_job():
    async with nightly_site(5, {("j1", 150), ("j3", 90)}) as fleet:
        node = await fleet.start(wait=5)
        with patch.object(records, "_decode_once", wraps=records._decode_once) as decode:
            answer = await ask(node, "/runs", {"outcome": "failure"})
        assert ([row["run_id"] for row in answer["runs"]], decode.call_count) == (["j3-90", "j1-150"], 2 + 5)


@pytest.mark.parametrize(
    ("outcome", "keys"),
    [
        ("interrupted", {"runId": "j0-100", "outcome": "unknown"}),
        ("skipped,missed", {"outcome": "skipped", "skipReason": "no-quorum"}),
        ("skipped,missed", {"outcome": "skipped", "skipReason": "no-quorum", "skippedUntil": DUE - 99 * DAY}),
    ],
    ids=["presumed result", "skip", "gap"],
)
@virtual
async def test_a_rare_row_that_a_success_outranks_is_not_listed(outcome, keys):
    async with nightly_site(1) as fleet:
        at = DUE - 100 * DAY - 60 * ("skippedUntil" in keys)
        fleet.add_record("runs/j0", {"scheduledAt": at, "finishedAt": at + 90.0, "node": "b", **keys})
        node = await fleet.start(wait=5)
        assert (await ask(node, "/runs", {"outcome": outcome}))["runs"] == []
        await node.do(Pause("j0", DUE + 60))
        await fleet.wait_until(10)
        assert [row["skip_reason"] for row in (await ask(node, "/runs", {"outcome": "skipped"}))["runs"]] == ["paused"]


@pytest.mark.parametrize("path", ["/runs", "/audit"])
@virtual
async def test_a_question_ends_when_its_client_has_left(path):
    request = SimpleNamespace(query=MultiDict(), transport=object())
    streams, read = set(), MemoryStateStore.read

    async def read_and_leave(self, stream, **keys):
        if stream.startswith("runs/"):
            streams.add(stream)
            request.transport = None
        return await read(self, stream, **keys)

    jobs = [job(f"j{number}", "0 8 * * *") for number in range(3 * JOBS_PER_READ)]
    async with Fleet(*jobs, at=DUE - 3600, state="shared").running() as fleet:
        for each in jobs:
            store(fleet, each["name"], DUE - DAY)
        endpoints = PeriodEndpoints(ApiContext((await fleet.start(wait=5)).host, None, None))
        (route,) = (each for each in collect_routes(endpoints) if each.path == path)
        with patch.object(MemoryStateStore, "read", read_and_leave), pytest.raises(ApiError):
            await route.endpoint(request)
        assert len(streams) == JOBS_PER_READ
