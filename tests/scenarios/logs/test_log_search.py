"""A search finds what ``logs`` shows, on any node, and says what it has left out. It runs on virtual time."""

import random
from unittest.mock import AsyncMock

import anyio
import pytest

from cronstable.api import Line, StoredLog
from cronstable_daemon.cli.terminal import sanitize_output
from cronstable_daemon.features.cluster_view.output import catalog
from tests.daemons import DUE, virtual
from tests.scenarios.logs.cluster import LONG, SOURCES, Cluster

LETTERS = ("abcXYZ019%", "äßİıÖ", "ΟΔΣσςα", "Ждёт", "山田太郎", "می\u200cخواهم", "שלום\u200f", "👩\u200d💻")
SPACES = " \t\u00a0\u202f\u3000\u2028"
CONTROLS = ("\x1b[1;31m", "\x1b[0m", "\x1b[K", "\x1b(B", "\x1b]8;;http://h\x1b\\", "\x07", "\x00", "\x85", "\x0c")


def draw_line(rng):
    """Return a line as a job prints it, and as people should read it."""
    states = []
    for _ in range(rng.choice((1, 1, 2, 4))):
        words = ["".join(rng.choices(rng.choice(LETTERS), k=rng.randint(1, 6))) for _ in range(rng.randint(1, 3))]
        plain = "".join(word + rng.choice(SPACES) for word in words)
        states.append("".join(char + (rng.choice(CONTROLS) if rng.random() < 0.2 else "") for char in plain))
    return "\r".join(states) + rng.choice(("", "\r", "\r\r", "\r \r")), plain


def plant(place, run_id, texts, age=0):
    """Add a finished log, as an earlier daemon has left it. The oldest must come first."""
    place.logs[run_id] = StoredLog("job", run_id, DUE - 1000 - age)
    place.lines[run_id] = [(0, Line(number, "stdout", text, 0)) for number, text in enumerate(texts, 1)]


def list_details(unsearched):
    return [run["detail"] for run in unsearched]


async def start_nodes(fleet, names="ab"):
    nodes = [await fleet.start(name, wait=1) for name in names]
    await anyio.sleep(30)
    return nodes


@pytest.mark.rotate("seed")
@pytest.mark.parametrize("seed", range(9))
@virtual
async def test_each_word_that_logs_shows_is_found_from_the_leader_and_from_a_follower(seed):
    rng, place = random.Random(seed), ("own", "shared", None)[seed % 3]
    async with Cluster("peers", place, captureStdout=True).running() as fleet:
        leader, follower = await start_nodes(fleet)
        printed, expected = zip(*(draw_line(rng) for _ in range(12)), strict=True)
        # A follower gets the first page of a log unasked. The leader searches the later ones for it.
        filler = ["." * 1000] * 100
        fleet.print([*printed[:4], *filler, *printed[4:]])
        expected = [*expected[:4], *filler, *expected[4:]]
        runs = [await leader.start()]
        if place is not None:
            # A log of 2.4 has every state of a line.
            plant(fleet.places["a" if place == "own" else place], "old", [*printed[:4], *filler, *printed[4:]])
            runs.append("old")
        for node in (leader, follower):
            for run_id in runs:
                assert [sanitize_output(text) for text in (await node.walk(run=run_id))[0]] == expected
            for word in sorted({word for text in expected for word in text.split(" ") if word}):
                numbers = [number for number, text in enumerate(expected, 1) if word in text]
                assert (await node.search(word))[:2] == ([(run, n) for run in runs for n in numbers], []), word


@pytest.mark.rotate("source")
@SOURCES
@virtual
async def test_a_search_covers_the_older_logs_of_all_nodes_newest_first(source):
    async with Cluster(source, "own").running() as fleet:
        a, b, c = await start_nodes(fleet, "abc")
        for age in range(9, 0, -1):
            plant(fleet.places["abc"[age % 3]], f"r{age}", ["fine", "ERROR"], age)
        runs = [await a.start(), *(f"r{age}" for age in range(1, 10))]
        for node in (a, b):
            matches, unsearched, _ = await node.search("ERROR", limit=4)
            assert ([run for run, _ in matches], unsearched) == (runs, [])
        assert (await a.search("ERROR", run="r2"))[0] == [("r2", 2)]
        assert "has left the history" in list_details((await b.search("ERROR", node="a"))[1])[0]
        fleet.places["a"].faults["list"] = "raise"
        await c.stop()
        matches, unsearched, _ = await b.search("ERROR")
        assert [run for run, _ in matches] == [runs[0], "r1", "r4", "r7"]
        assert list_details(unsearched) == [
            "a has a log store of its own, which cannot be listed: the log store cannot be read: no such bucket",
            "c has a log store of its own, which cannot be listed: it is not in contact",
        ]


@SOURCES
@virtual
async def test_a_shared_store_is_searched_without_the_other_nodes(source):
    async with Cluster(source).running() as fleet:
        a, b = await start_nodes(fleet)
        loud = await a.start()
        fleet.print([])
        await a.start(wait=60)
        a.kill()
        began = anyio.current_time()
        assert (await b.search("ERROR"))[:2] == ([(loud, 2500)], [])
        assert anyio.current_time() - began < 2


@pytest.mark.parametrize("place", ["own", "shared"])
@virtual
async def test_a_node_that_does_not_tell_its_place_is_named_if_it_has_logs_of_its_own(place):
    async with Cluster("peers", place).running() as fleet:
        fleet.places["a"].place = fleet.places["shared"].place = None
        a, b = await start_nodes(fleet)
        await a.start()
        expected = ["a may keep older logs in a store of its own; search there too"] if place == "own" else []
        assert list_details((await b.search("absent"))[1]) == expected


@virtual
async def test_a_search_names_the_archives_of_other_nodes():
    async with Cluster("peers", None, "local", captureStdout=True, archiveOutput=True).running() as fleet:
        _, b = await start_nodes(fleet)
        assert list_details((await b.search("x"))[1]) == ["each node has an archive of its own; search on a too"]


@virtual
async def test_a_node_that_has_just_died_delays_a_search_once_and_is_named():
    async with Cluster("store", "own").running() as fleet:
        a, b, c = await start_nodes(fleet, "abc")
        fleet.print(["ERROR"])
        runs = {}
        for node in (c, a):
            fleet.leader = node.name
            runs[node.name] = [await node.start() for _ in range(4)]
        await anyio.sleep(60)
        a.kill()
        for limit in (30, 10):
            began = anyio.current_time()
            matches, unsearched, _ = await b.search("ERROR")
            assert anyio.current_time() - began < limit
            assert {run for run, _ in matches} == set(runs["c"])
            assert {run["run_id"] for run in unsearched} == {*runs["a"], None}
            assert {(run["failed"], run["detail"]) for run in unsearched} == {
                (True, "a did not send it (no answer within 25 s), and may have the whole log"),
                (True, "a has a log store of its own, which cannot be listed: no answer within 25 s"),
            }


@pytest.mark.rotate("place")
@pytest.mark.parametrize("place", ["own", "shared"])
@pytest.mark.parametrize(("first", "last"), [(3001, 3010), (1, 10)])
@virtual
async def test_every_reader_names_the_lines_that_the_store_has_cut(place, first, last):
    async with Cluster("peers", place).running() as fleet:
        a, b = await start_nodes(fleet)
        fleet.print([f"{text} {'.' * 30}" for text in LONG])
        run_id = await a.start(wait=60)
        del fleet.places["a" if place == "own" else place].lines[run_id][first - 1 : last]
        cause = "the log store (`kept`) has cut them, at its limit or while it could not write"
        for node in (a, b):
            matches, unsearched, _ = await node.search("ERROR")
            assert matches == [(run_id, 2500)]
            assert list_details(unsearched) == [f"lines {first} to {last} are missing: {cause}"]
            assert (await node.stream())[1]["gap"] == {"from": first, "to": last, "hint": cause}
            assert (await node.get("/page", after=first - 1, limit=1))["hint"] == cause
            assert (await node.get("/text")).text.endswith(f"[.... this log may be incomplete: {cause} ...]\n")


@pytest.mark.parametrize(("keys", "cause"), [({"maxLineLength": 999}, "`maxLineLength`"), ({}, "between nodes")])
@virtual
async def test_a_search_names_a_line_that_is_cut(keys, cause):
    async with Cluster("peers", "own", **keys).running() as fleet:
        a, b = await start_nodes(fleet)
        fleet.print([*LONG[:2400], f"{'x' * 70_000} needle {'x' * 70_000}", *LONG[:2400]])
        await a.start()
        matches, (left_out,), _ = await b.search("needle")
        assert (matches, left_out["detail"][:17], cause in left_out["detail"]) == ([], "line 2401 is cut:", True)
        assert cause in (await b.get("/page", after=2400, limit=1))["lines"][0]["cut"]


@virtual
async def test_a_lost_log_is_told_from_a_run_that_printed_nothing():
    async with Cluster(state="local").running() as fleet:
        node = await fleet.start()
        lost = await node.start()
        fleet.print([])
        silent = [await node.start() for _ in range(25)]
        await node.stop()
        fleet.places["shared"].logs.clear()
        node = await fleet.start(wait=1)
        page = await node.get("/search", text="ERROR")
        assert (page["searched"], [run["run_id"] for run in page["unsearched"]]) == (25, [lost])
        ends = [(await node.stream(run=run))[1]["end"] for run in (lost, silent[0], silent[-1])]
        assert [end.get("lost") for end in ends] == [True, None, None]


@virtual
async def test_a_follower_names_the_store_that_the_node_of_the_run_cannot_read():
    async with Cluster("peers", "own").running() as fleet:
        a, b = await start_nodes(fleet)
        await a.start()
        fleet.places["a"].faults["find"] = "raise"
        for query in ({}, {"saved": "true", "after": 9}):
            page = await b.get("/page", **query)
            assert (page["detail"], page["hint"]) == ("on a, the log store cannot be read: no such bucket", None)


@pytest.mark.parametrize("viewer", ["a", "b"])
@virtual
async def test_a_search_lists_a_store_once_and_looks_no_run_up(monkeypatch, viewer):
    monkeypatch.setattr(catalog, "LISTED_AT_ONCE", 1000)
    async with Cluster("peers", "own").running() as fleet:
        nodes, place = dict(zip("ab", await start_nodes(fleet), strict=True)), fleet.places["a"]
        for age in range(200, 0, -1):
            plant(place, f"r{age}", ["ERROR"], age)
        fleet.print([*LONG[2499:4600]])
        for _ in range(3):
            await nodes["a"].start(wait=40)
        place.calls.clear()
        matches, _, requests = await nodes[viewer].search("ERROR", limit=10)
        assert (len(set(matches)), requests > 20, place.calls["list"], place.calls["find"]) == (203, True, 2, 0)


@virtual
async def test_a_search_that_has_paused_for_long_goes_on_or_says_that_it_cannot():
    async with Cluster().running() as fleet:
        node, place = await fleet.start(), fleet.places["shared"]
        for age in (3, 2, 1):
            plant(place, f"r{age}", ["ERROR"], age)
        cursor = (await node.get("/search", text="ERROR", limit=1))["next"]
        await anyio.sleep(60)
        assert [match["run_id"] for match in (await node.get("/search", text="ERROR", cursor=cursor))["matches"]] == [
            "r2",
            "r3",
        ]
        del place.logs["r2"]
        assert "cannot go on" in (await node.get("/search", text="ERROR", cursor=cursor))["unsearched"][0]["detail"]


@virtual
async def test_a_store_that_hangs_delays_a_search_only_at_first():
    async with Cluster(state="local").running() as fleet:
        node = await fleet.start()
        runs = [await node.start() for _ in range(10)]
        await node.stop()
        node = await fleet.start(wait=1)
        fleet.places["shared"].faults = {"find": "hang", "list": "hang"}
        began = anyio.current_time()
        assert {run["run_id"] for run in (await node.search("ERROR"))[1]} == {*runs, None}
        assert anyio.current_time() - began < 20


@virtual
async def test_a_log_that_ends_before_its_last_line_is_not_whole():
    async with Cluster().running() as fleet:
        node, place = await fleet.start(), fleet.places["shared"]
        plant(place, "old", ["one"])
        place.count_lines = AsyncMock(return_value=3)
        assert list_details((await node.search("x"))[1])[0].startswith("lines 2 to 3 are missing")
        assert (await node.get("/text")).text.startswith("one\n[.... 2 lines discarded ...]\n")


@pytest.mark.rotate("source")
@SOURCES
@pytest.mark.parametrize("viewer", ["a", "b"])
@virtual
async def test_a_progress_bar_shows_its_latest_state_while_the_job_runs(source, viewer):
    async with Cluster(source).running() as fleet:
        nodes = dict(zip("ab", await start_nodes(fleet), strict=True))
        chunks = [b"start\n\r10%", b"\r57%", b"\rdone\n", b""]

        async def read(stream):
            if stream != "stdout":
                return b""
            await anyio.sleep(20)
            return chunks.pop(0)

        fleet.behavior, node = {"read": read, "lasts": 90}, nodes[viewer]
        run_id = await nodes["a"].start(wait=30)
        page = await node.get("/page")
        assert [[line["line"] for line in page[key]] for key in ("lines", "unfinished")] == [["start"], ["10%"]]
        assert (await node.search("10%"))[:2] == ([(run_id, 2)], [])
        assert (
            await node.get("/text")
        ).text == "start\n10%\n[.... this log may be incomplete: the run is still active ...]\n"
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(_check_plain_stream, node)
            text = (await node.get("", unfinished="true")).text
        places = [text.index(part) for part in ('"10%"', '"57%"', '"done"')]
        assert (places == sorted(places), (await node.walk())[0]) == (True, ["start", "done"])


async def _check_plain_stream(node):
    """A client that has not asked for the states of a line gets none."""
    texts, events = await node.stream()
    assert (texts, list(events)) == (["start", "done"], ["run", "end"])
