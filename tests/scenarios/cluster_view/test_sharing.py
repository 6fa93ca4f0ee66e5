"""Daemons on virtual time share their runs through a store in memory, or by calling each other."""

import math

import anyio
import pytest

from cronstable.api import Line, OutputPage
from cronstable.testing.clock import run_virtual
from cronstable_daemon.features.cluster_view.rules import messages
from cronstable_daemon.features.cluster_view.runs.self_description import find_web_address
from cronstable_daemon.features.cluster_view.runs.store_feed import KEPT, STREAM
from tests.daemons import DUE
from tests.scenarios.cluster_view.cluster import SOURCES, Cluster


def play(scenario, source="store", jobs=1, **keys):
    """Run ``scenario`` with the daemons a, b and c, whose runs fail at once."""
    definitions = [{"name": f"j{i}", "command": "true", "schedule": "0 0 29 2 *", **keys} for i in range(jobs)]
    fleet = Cluster(*definitions, election="scripted", state="shared" if source == "store" else None, at=DUE - 40)
    fleet.behavior = {"exit_code": 1}

    async def main():
        async with fleet.running():
            return await scenario(fleet, *[await fleet.start(name, wait=1) for name in "abc"])

    return run_virtual(main)


@pytest.mark.rotate("source")
@SOURCES
def test_all_nodes_agree_within_two_seconds_and_a_new_node_learns_the_streak(source):
    async def scenario(fleet, a, b, c):
        for count, node in enumerate([b] * 3 + [a] * 25, 1):
            run_id, began = await node.start(), anyio.current_time()
            await anyio.sleep(1)
            views = [await viewer.show() for viewer in (a, b, c)]
            assert anyio.current_time() - began < 2
            assert {(v.last.run.key.run_id, v.last.run.node, v.streak) for v in views} == {(run_id, node.name, count)}
        a.kill()
        fleet.get_contents().streams.pop(STREAM, None)
        d = await fleet.start("d", wait=7)
        assert await d.show() == views[0]

    play(scenario, source)


@SOURCES
def test_a_burst_arrives_whole_although_nobody_asked_before_its_node_died(source):
    async def scenario(fleet, a, b, c):
        fleet.behavior = {"refusal": "x" * 9000}
        started = {f"j{i}": await a.start(f"j{i}") for i in range(40)}
        await anyio.sleep(2)
        assert len(a.get_rows("j0")[0].fail_reason) >= 9000
        a.kill()
        assert {job: (await b.show(job)).last.run.key.run_id for job in started} == started

    play(scenario, source, jobs=40)


@SOURCES
def test_the_run_of_a_dead_node_stops_counting_as_active(source):
    async def scenario(fleet, a, b, c):
        fleet.behavior = {"lasts": math.inf}
        await a.start()
        await anyio.sleep(100)
        (run,) = a.snapshot().live["j0"]
        assert (await b.show()).running == (("a", run),)
        a.kill()
        await anyio.sleep(16)
        assert (await b.show()).running == ()
        assert [member.status for member in b.runs.list_members()] == ["silent", "up", "up"]

    play(scenario, source)


def test_an_adopted_run_is_announced_at_once():
    async def scenario(fleet, a, b, c):
        fleet.behavior = {"lasts": math.inf}
        run_id = await a.start()
        await anyio.sleep(1)
        a.kill(with_jobs=False)
        await anyio.sleep(16)
        assert (await b.show()).running == ()
        await fleet.start("a", wait=1)
        assert [(node, run.key.run_id) for node, run in (await b.show()).running] == [("a", run_id)]

    play(scenario)


def test_idle_reads_do_not_grow_with_the_jobs():
    async def scenario(fleet, *nodes):
        await anyio.sleep(30)
        fleet.state_calls.clear()
        await anyio.sleep(100)
        streams = [call[2] for call in fleet.state_calls if call[1] == "read"]
        assert streams.count("fleet/bulletins") <= 20 * len(nodes)
        return sum(stream != "fleet/bulletins" for stream in streams)

    assert play(scenario, jobs=1) == play(scenario, jobs=200) <= 30


@pytest.mark.parametrize(("cause", "schedule"), [("no update", "0 8 * * *"), ("trimmed", "0 9 * * *")])
def test_a_run_that_is_only_in_the_history_appears(cause, schedule):
    async def scenario(fleet, a, b, c):
        fleet.leader = "old"
        await fleet.wait_until(0.01)
        row = fleet.add_old_row("failure")
        for _ in range(KEPT if cause == "trimmed" else 0):
            fleet.add_record(STREAM, {"from": "a newer version"})
        await anyio.sleep(1.5)
        await b.show()
        await anyio.sleep(0.1)
        assert (await b.show()).history == (row,)

    play(scenario, schedule=schedule)


def test_a_hung_store_is_named_and_an_emptied_one_is_followed():
    async def scenario(fleet, a, b, c):
        await anyio.sleep(300)
        fleet.hangs = True
        with anyio.fail_after(1.1):
            await b.show()
        await anyio.sleep(2)
        assert "does not answer" in b.runs.get_coverage().note
        contents = fleet.get_contents()
        fleet.hangs, contents.streams, contents.documents, contents.written = False, {}, {}, 0
        run_id = await a.start()
        await anyio.sleep(60)
        assert (await b.show()).last.run.key.run_id == run_id
        assert b.runs.get_coverage().note is None

    play(scenario)


def test_long_and_undecodable_output_is_fetched_in_pages():
    async def scenario(fleet, a, b, c):
        stdout = b"\n".join(b"%d \xff%s" % (i, "é".encode() * 500) for i in range(200))
        fleet.behavior = {"stdout": stdout, "stderr": "😀".encode() * 60_000}
        run_id = await a.start()
        await anyio.sleep(1)
        *found, last = [line.text for page in await b.read_output(run_id, "a", saved=True) for line in page.lines]
        assert found == stdout.decode(errors="replace").splitlines()
        assert " [.... 52000 characters more] " in last

    play(scenario, "peers", captureStdout=True)


def test_a_page_carries_lone_surrogates():
    page = OutputPage((Line(1, "stdout", "\udcffé", 1.0),))
    assert messages.decode(messages.encode(page), OutputPage) == page


def test_an_old_run_is_found_in_the_archive():
    async def scenario(fleet, a, b, c):
        for run, text in [("r", "partial"), ("r", "whole"), *((str(i), "other") for i in range(50))]:
            fleet.add_record("logs/j0", {"runId": run, "finishedAt": 1, "stderr": text})
        (found,), (missing,) = [await b.read_output(run, "gone") for run in "rx"]
        assert [line.text for line in found.lines] == ["whole"]
        assert missing.problem == (
            "gone is not in contact, and it is not archived (see archiveOutput); "
            "add a `logs` section to keep whole logs"
        )

    play(scenario)


@pytest.mark.parametrize(
    ("listen", "address"),
    [
        (None, None),
        (["unix:///run/c.sock", "http://127.0.0.1:0"], None),
        (["http://127.0.0.1:1", "https://0.0.0.0:2"], "https://host:2"),
        ("http://[::1]:3", "http://[::1]:3"),
    ],
)
def test_the_shared_address_is_the_most_reachable_listener(listen, address):
    assert find_web_address(listen, "host") == address
