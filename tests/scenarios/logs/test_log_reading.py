"""The web API shows the most complete copy of a run's output, on any node. The handlers run on virtual time."""

import math

import anyio
import pytest

from cronstable_daemon.builtin.web.server.responses import ApiError
from tests.daemons import virtual
from tests.scenarios.logs.cluster import LONG, SOURCES, Cluster
from tests.terminal import type_in


async def check_whole(node, run_id, lines=LONG):
    texts, page = await node.walk(run=run_id)
    assert (texts, page["hint"], page["detail"], page["total"]) == (lines, None, None, len(lines))
    assert [line["line"] for line in (await node.get("/page", run=run_id, last=3))["lines"]] == lines[-3:]
    assert (await node.get("/text", run=run_id)).text.splitlines() == lines
    texts, events = await node.stream(run=run_id)
    assert (texts, events["end"], "gap" in events) == (lines, {}, False)
    assert (await node.stream(run=run_id, last=2))[0] == lines[-2:]
    assert (await node.search("ERROR", run=run_id))[:2] == ([(run_id, 2500)], [])


# -- the log store


@virtual
async def test_a_single_daemon_without_a_history_shows_its_newest_log_after_a_restart():
    async with Cluster().running() as fleet:
        node = await fleet.start()
        run_id = await node.start()
        await check_whole(node, run_id)
        await node.stop()
        node = await fleet.start()
        await check_whole(node, run_id)
        page = await node.get("/page", last=1)
        assert (page["run_id"], page["started_at"]) == (run_id, "2027-01-15T07:59:52+00:00")
        fleet.places["shared"].faults["list"] = "raise"
        assert "no such bucket" in (await node.get("/page"))["detail"]
        assert "no such bucket" in (await node.stream())[1]["end"]["detail"]


@pytest.mark.rotate("source")
@SOURCES
@pytest.mark.parametrize("place", ["shared", "own"])
@virtual
async def test_a_follower_reads_the_whole_log_and_a_shared_store_outlives_the_node(source, place):
    async with Cluster(source, place).running() as fleet:
        a, b = await fleet.start("a", wait=1), await fleet.start("b", wait=1)
        run_id = await a.start()
        await a.stop()
        a = await fleet.start("a", wait=120 if source == "store" else 10)
        await check_whole(b, run_id)
        a.kill()
        await anyio.sleep(120)
        if place == "shared":
            await check_whole(b, run_id)
        else:
            page = await b.get("/page", run=run_id)
            assert (page["lines"], page["node"]) == ([], "a")
            assert page["detail"] == "a is not in contact, and may have the whole log"
            assert [(run["run_id"], run["failed"]) for run in (await b.search("ERROR"))[1]] == [
                (run_id, True),
                (None, True),
            ]


@pytest.mark.parametrize("missed", ["skip", "run-all"])
@virtual
async def test_a_failure_that_is_to_repair_keeps_its_log_through_a_rename(missed):
    async with Cluster("store", name="old", schedule="0 8 * * *", onMissed=missed).running() as fleet:
        fleet.print(["it is locked"], exit_code=3)
        nodes = await fleet.start("a", wait=1), await fleet.start("b", wait=1)
        await fleet.wait_until(10)
        (failed,) = await nodes[0].host.runs("old", 10)
        fleet.jobs = [fleet.jobs[0] | {"name": "job"}]
        for node in nodes:
            await node.reload()
        await anyio.sleep(60)
        for node in nodes:
            for query in {"run": failed.key.run_id}, {}, {"node": "a"}:
                assert (await node.stream(**query))[0] == ["it is locked"]
                assert (await node.walk(**query))[0] == ["it is locked"]
                assert (await node.search("locked", **query))[0] == [(failed.key.run_id, 1)]
            assert (await node.stream(node="b"))[0] == []
            found = await type_in(node, f"logs job --run {failed.key.run_id[:7]} --grep locked")
            assert (found.code, "it is locked" in found.text) == (0, True), found.text
        newer = await nodes[0].start()
        assert (await nodes[1].search("locked", limit=1))[0] == [(newer, 1), (failed.key.run_id, 1)]


@pytest.mark.parametrize(("source", "place"), [("store", "shared"), ("store", None), ("peers", "own")])
@virtual
async def test_a_success_keeps_its_log_through_a_rename_and_a_restart(source, place):
    keys = {"name": "old", "schedule": "0 8 * * *", "captureStdout": True, "archiveOutput": place is None}
    async with Cluster(source, place, "local", **keys).running() as fleet:
        fleet.print(["all is well"])
        nodes = {name: await fleet.start(name, wait=1) for name in "ab"}
        await fleet.wait_until(10)
        (row,) = await nodes["a"].host.runs("old", 10)
        fleet.jobs = [fleet.jobs[0] | {"name": "job"}]
        for name in "ba":
            await nodes[name].stop()
            nodes[name] = await fleet.start(name, wait=20)
            assert (await nodes["b"].walk())[0] == ["all is well"]
            assert (await nodes["b"].search("well"))[0] == [(row.key.run_id, 1)]


@virtual
async def test_another_job_that_gets_a_former_name_does_not_show_its_logs():
    async with Cluster(state="local", archiveOutput=True).running() as fleet:
        node = await fleet.start(wait=1)
        await node.start(wait=10)
        (job,) = fleet.jobs
        await node.reload(job | {"name": "new"})
        await anyio.sleep(10)
        await node.reload(*fleet.jobs, job | {"command": "other"})
        assert ((await node.stream())[0], (await node.search("ERROR"))[0]) == ([], [])


@pytest.mark.rotate("place")
@pytest.mark.parametrize("place", ["shared", "own"])
@virtual
async def test_a_log_is_found_after_its_row_is_gone(place):
    async with Cluster("peers", place).running() as fleet:
        a, b = await fleet.start("a", wait=1), await fleet.start("b", wait=1)
        run_id = await a.start()
        fleet.print(["short"])
        for _ in range(25):
            await a.start()
        assert (await b.walk(run=run_id))[0] == LONG
        assert (await a.search("error", ignore_case="true"))[:2] == ([(run_id, 2500)], [])


@pytest.mark.rotate("source")
@SOURCES
@pytest.mark.parametrize("viewer", ["a", "b"])
@virtual
async def test_an_active_run_is_followed_from_its_first_line_while_the_store_is_behind(source, viewer):
    async with Cluster(source).running() as fleet:
        nodes = {name: await fleet.start(name, wait=1) for name in "ab"}
        fleet.places["shared"].delay = 1.5 if viewer == "a" else 0.5
        fleet.print(LONG, lasts=30, stderr=b"the end")
        await nodes["a"].start(wait=0.1)
        page = await nodes[viewer].get("/page", last=1)
        assert (page["active"], page["total"], page["hint"]) == (True, 6000, None)
        texts, events = await nodes[viewer].stream()
        assert (texts, events["end"], "gap" in events) == ([*LONG, "the end"], {}, False)


@virtual
async def test_a_burst_that_passes_a_follower_is_filled_in_from_the_store():
    async with Cluster().running() as fleet:
        node, chunks = await fleet.start(), [b"", fleet.behavior["stdout"]]

        async def read(stream):
            await anyio.sleep(5)
            return chunks.pop() if stream == "stdout" else b""

        fleet.behavior = {"read": read, "lasts": 20}
        await node.start(wait=1)
        texts, events = await node.stream()
        assert (texts, "gap" in events) == (LONG, False)


@pytest.mark.rotate("source")
@SOURCES
@virtual
async def test_an_interrupted_run_has_what_reached_the_store(source):
    async with Cluster(source).running() as fleet:
        a, b = await fleet.start("a", wait=1), await fleet.start("b", wait=1)
        fleet.print(LONG, lasts=math.inf)
        run_id = await a.start(wait=10)
        a.kill()
        fleet.leader = "b"
        await anyio.sleep(300)
        texts, page = await b.walk(run=run_id)
        assert (texts, page["active"], page["detail"]) == (LONG, False, None)
        assert page["hint"].startswith("the log has no end: its node went down")
        *lines, last = (await b.get("/text", run=run_id)).text.splitlines()
        assert (lines, last) == (LONG, f"[.... this log may be incomplete: {page['hint']} ...]")


@pytest.mark.parametrize("place", ["own", "shared", None])
@virtual
async def test_the_archived_end_of_an_interrupted_run_does_not_pass_for_its_whole_log(place):
    async with Cluster("store", place, captureStdout=True, archiveOutput=True).running() as fleet:
        a, b = await fleet.start("a", wait=1), await fleet.start("b", wait=1)
        fleet.print(LONG, lasts=math.inf)
        run_id = await a.start(wait=10)
        a.kill()
        fleet.leader = "b"
        await anyio.sleep(300)
        texts, page = await b.walk(run=run_id)
        matches, unsearched, _ = await b.search("ERROR")
        assert [run["failed"] for run in unsearched] == ([True, True] if place == "own" else [False])
        assert page["detail"] == ("a is not in contact, and may have the whole log" if place == "own" else None)
        if place != "shared":
            assert (texts[-1], page["saved"], matches) == (LONG[-1], True, [])
            assert page["hint"].startswith("the run was interrupted")
            assert ("add a `logs` section" in page["hint"]) == (place is None)
        if place is not None:
            await fleet.start("a", wait=120)
            texts, page = await b.walk(run=run_id)
            assert (texts, page["hint"][:18]) == (LONG, "the log has no end")
            assert (await b.search("ERROR"))[0] == [(run_id, 2500)]


@virtual
async def test_the_archived_part_of_a_log_names_the_absent_node_that_has_the_rest():
    async with Cluster("store", "own", archiveOutput=True).running() as fleet:
        a, b = await fleet.start("a", wait=1), await fleet.start("b", wait=1)
        await a.start(wait=10)
        a.kill()
        await anyio.sleep(300)
        texts, page = await b.walk()
        assert (len(texts), page["detail"]) == (4097, "a is not in contact, and may have the whole log")
        assert page["hint"] == "this is the part that the archive has"


@pytest.mark.parametrize(
    ("fault", "detail"), [("raise", "cannot be read: no such bucket"), ("hang", "does not answer")]
)
@virtual
async def test_a_store_that_cannot_be_read_is_named_beside_the_next_best_copy(fault, detail):
    async with Cluster().running() as fleet:
        node, place = await fleet.start(), fleet.places["shared"]
        await node.start()
        place.faults["find"] = fault
        texts, events = await node.stream()
        assert (texts[0], texts[-1], events["end"]["detail"]) == (LONG[0], LONG[-1], f"the log store {detail}")
        assert detail in (await node.get("/text")).text.splitlines()[-1]
        resumed = await node.stream({"Last-Event-ID": f"{events['run']['run_id']}:kept-4000"})
        assert resumed[1]["end"] == {"reason": "forgotten", "detail": f"the log store {detail}"}
        place.faults = {"read": fault}
        assert (await node.get("/text")).is_broken
        assert (await node.get("/page"))["detail"] == f"the log store {detail}"
        assert [run["detail"] for run in (await node.search("x"))[1]] == [f"the log store {detail}"]


@pytest.mark.rotate("source")
@SOURCES
@virtual
async def test_the_run_of_a_killed_node_stays_the_newest_until_another_starts(source):
    async with Cluster(source).running() as fleet:
        a, b = await fleet.start("a", wait=1), await fleet.start("b", wait=1)
        await a.start()
        fleet.print(["begun"], lasts=math.inf)
        lost = await a.start(wait=6)
        assert (await b.get("/page"))["run_id"] == lost
        a.kill()
        await fleet.start("a")
        for _ in range(20):
            assert (await b.get("/page"))["run_id"] == lost
            await anyio.sleep(1)
        fleet.print(["again"])
        assert await b.start() == (await b.get("/page"))["run_id"]


@virtual
async def test_a_stored_log_that_has_lost_its_end_does_not_pass_for_whole():
    async with Cluster().running() as fleet:
        node, place = await fleet.start(), fleet.places["shared"]
        run_id = await node.start(wait=60)
        del place.lines[run_id][100:]
        texts, page = await node.walk()
        assert (len(texts), texts[-1], page["saved"]) == (4097, LONG[-1], True)
        assert "lacks some" in page["hint"]


@SOURCES
@virtual
async def test_every_node_names_the_node_whose_store_fails(source):
    async with Cluster(source, "own").running() as fleet:
        a, b = await fleet.start("a", wait=1), await fleet.start("b", wait=1)
        for problem in ("the disk is full", None):
            fleet.places["a"].problem = problem
            await anyio.sleep(60)
            await b.snapshot().cluster_runs.refresh()
            faults = [a.snapshot().output_faults.get("log-store"), b.snapshot().output_faults.get("peer-log-store")]
            assert faults == [problem and f"logs are not being saved{on}: {problem}" for on in ("", " on a")]


@virtual
async def test_a_page_reads_little_and_is_bounded_in_size():
    async with Cluster().running() as fleet:
        node, place = await fleet.start(), fleet.places["shared"]
        fleet.print([f"{number} {'x' * 1000}" for number in range(3000)])
        await node.start()
        assert len((await node.get("/page", limit=10))["lines"]) == 10
        assert place.lines_read == 500
        first, last = [(await node.get("/page", **query))["lines"] for query in ({"limit": 3000}, {"last": 3000})]
        assert (first[0]["number"], last[-1]["number"]) == (1, 3000)
        assert 1000 < len(first) < 1100
        assert 1000 < len(last) < 1100


@virtual
async def test_a_search_finds_each_match_once_across_its_requests():
    async with Cluster().running() as fleet:
        node = await fleet.start()
        fleet.print(["a.c", "abc", "A.C", "a.c"])
        runs = [await node.start() for _ in range(30)][::-1]
        matches, unsearched, requests = await node.search("a.c", limit=7)
        assert (matches, unsearched, requests) == ([(run, n) for run in runs for n in (1, 4)], [], 9)
        assert (await node.search("A.c", run=runs[3], after=1, ignore_case="true"))[0] == [(runs[3], 3), (runs[3], 4)]


# -- without a log store


@virtual
async def test_the_record_is_shown_if_it_has_more_than_the_live_log():
    async with Cluster("peers", None, captureStdout=True).running() as fleet:
        a, b = await fleet.start("a", wait=1), await fleet.start("b", wait=1)
        fleet.print(LONG[:4000])
        run_id = await a.start()
        for node in (a, b):
            await check_whole(node, run_id, LONG[:4000])
        fleet.print(LONG)
        await a.start()
        texts, page = await b.walk()
        assert (texts[2048], page["saved"]) == ("[.... 1904 lines discarded ...]", True)
        assert (
            page["hint"]
            == "only a part of the output is kept (`saveLimit: 4096`); add a `logs` section to keep whole logs"
        )


@virtual
async def test_the_live_log_is_shown_if_it_has_more_than_the_record():
    async with Cluster(place=None, captureStdout=True, saveLimit=10).running() as fleet:
        node = await fleet.start()
        await node.start()
        texts, events = await node.stream()
        assert (texts, events["gap"]["to"]) == (LONG[-2000:], 4000)
        assert "saveLimit: 10" in events["gap"]["hint"]
        assert (await node.get("/text")).text.startswith("[.... 4000 lines discarded ...]\nline 4001\n")


@pytest.mark.parametrize("has_pages", [True, False])
@virtual
async def test_every_archived_run_is_found_and_a_search_reads_the_archive_once(has_pages):
    async with Cluster(place=None, state="local", captureStdout=True, archiveOutput=True).running() as fleet:
        fleet.has_pages = has_pages
        fleet.add_record("logs/job", {"runId": "r59", "finishedAt": 0, "stdout": "an earlier record"})
        for number in range(60):
            fleet.add_record("logs/job", {"runId": f"r{number}", "finishedAt": 1, "stdout": f"end of {number}\n"})
        node = await fleet.start()
        for number in (0, 31, 59):
            assert (await node.stream(run=f"r{number}"))[0] == [f"end of {number}"]
        fleet.pages_read = 0
        assert (await node.search("end of"))[:2] == ([(f"r{number}", 1) for number in range(59, -1, -1)], [])
        assert fleet.pages_read <= 2 * 22
        node.state_down = True
        end = (await node.stream(run="r0"))[1]["end"]
        assert (end["reason"], end["detail"]) == ("no-output", "the state store does not answer")


@pytest.mark.parametrize(
    ("keys", "texts", "restarted"),
    [
        ({"captureStdout": False}, ["stdout is not kept; remove `captureStdout: false`"], False),
        ({"archiveOutput": True}, ["stdout is not archived; set `captureStdout: true`"], False),
        ({"captureStdout": True, "captureStderr": False}, ["set `captureStderr: true`"], False),
        ({"captureStdout": True}, ["not archived (see archiveOutput)", "add a `logs` section"], True),
        ({"captureStdout": True, "archiveOutput": True, "saveLimit": 0}, ["`saveLimit: 0`"], True),
    ],
)
@virtual
async def test_a_single_daemon_names_the_key_that_keeps_output_out(keys, texts, restarted):
    async with Cluster(place=None, state="local", **keys).running() as fleet:
        node = await fleet.start()
        fleet.print(["out"], stderr=b"err\n")
        await node.start()
        if restarted:
            await node.stop()
            node = await fleet.start(wait=1)
        events, page = (await node.stream())[1], await node.get("/page")
        assert "detail" not in events["end"]
        assert all(text in page["hint"] and text in events["end" if restarted else "run"]["hint"] for text in texts)


@pytest.mark.parametrize(
    ("path", "query", "status"),
    [
        ("/page", {"last": 5, "after": 1}, 400),
        ("/page", {"limit": 10_001}, 400),
        ("/page", {"run": "x" * 101}, 400),
        ("/page", {"node": "z"}, 404),
        ("/text", {}, 404),
        ("/text", {"run": "../unknown"}, 404),
        ("/search", {}, 400),
        ("/search", {"text": "a", "after": 1}, 400),
        ("/search", {"text": "a", "cursor": "nonsense"}, 400),
        ("", {"last": 0}, 400),
    ],
)
@virtual
async def test_a_wrong_request_is_refused(path, query, status):
    async with Cluster().running() as fleet:
        node = await fleet.start()
        with pytest.raises(ApiError) as refused:
            await node.get(path, **query)
        assert refused.value.status == status
