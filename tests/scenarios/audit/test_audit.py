"""The account of a period and the list of all runs, from whole daemons on virtual time."""

import json
from datetime import UTC, datetime

import anyio
import pytest

from cronstable.api import Done, Outcome, Pause, RerunOccurrence, Resume, RunKey, RunRecord, StartRun
from cronstable_daemon.builtin.web.server.responses import ApiError
from cronstable_daemon.engine.state.rules.records import encode_run
from tests.audits import ask, count, to_seconds
from tests.daemons import DUE, Fleet, virtual
from tests.scenarios.audit.cluster import Cluster, deploy, everywhere, job, running, with_stores
from tests.scenarios.crontabs import COPY, OTHER, PURGE, Crontabs
from tests.terminal import type_in

EACH_SECOND = "* * * * * * *"


CHAIN = (job("invoice"), job("charge", after=["invoice"]), job("page", after=[{"job": "invoice", "when": "failure"}]))


async def audit(node, **query):
    return await ask(node, "/audit", {"from": DUE, **query})


def list_undone(account):
    return [(e["job"], (to_seconds(e["first"]) - DUE) // 60, e["count"], e["cause"]) for e in account["undone"]]


@pytest.mark.rotate("setup")
@everywhere
@virtual
async def test_a_failure_stays_undone_with_its_child_until_it_is_repaired(setup):
    async with running(setup, *CHAIN, failures={("invoice", 1)}) as (fleet, node):
        await fleet.wait_until(200)
        account = await audit(node)
        assert (count(account), account["problems"]) == ({"done": 7, "left_out": 3, "not_done": 2}, [])
        assert list_undone(account) == [("invoice", 1, 1, "failure"), ("charge", 1, 1, "not-admitted")]
        parent, child = account["undone"]
        assert (parent["text"], parent["blocks"]) == ("failed: exit 3", ["charge"])
        assert child["text"] == "blocked: invoice failed"
        command = "cronstable rerun invoice --scheduled-at 2027-01-15T08:01:00+00:00"
        assert parent["repair"]["command"] == child["repair"]["command"] == command
        assert count(await audit(node, without="charge")) == {"done": 4, "left_out": 3, "not_done": 1}
        assert list_undone(await audit(node, job="ch*")) == [("charge", 1, 1, "not-admitted")]

        await fleet.nodes[0].do(StartRun("invoice"))
        await anyio.sleep(3)
        assert count(await audit(node)) == count(account)
        await fleet.nodes[0].do(RerunOccurrence("invoice", DUE + 60))
        await anyio.sleep(5)
        assert count(await audit(node)) == {"done": 8, "left_out": 4}


@pytest.mark.rotate("setup")
@everywhere
@virtual
async def test_what_runs_waits_or_will_be_retried_is_open(setup):
    retry = {"retry": {"maximumRetries": 1, "initialDelay": 280}}
    jobs = [job("long", "0 * * * *"), job("next", after=["long"]), job("again", "0 * * * *", onFailure=retry)]
    async with running(setup, *jobs, failures={("again", 0)}) as (fleet, node):
        fleet.script = lambda process: vars(process).update(
            {"lasts": 300} if process.job == "long" else {"exit_code": 1}
        )
        await fleet.wait_until(200)
        account = await audit(node, cuts="")
        assert count(account) == {"open": 3}
        assert [entry["cells"][0]["cause"] for entry in account["jobs"]] == ["running", "waiting", "retrying"]
        runs = await ask(node, "/runs")
        assert ([run["job"] for run in runs["running"]], [run["job"] for run in runs["runs"]]) == (["long"], ["again"])


@pytest.mark.parametrize("setup", ["alone", "shared store"])
@virtual
async def test_an_outage_is_one_series_that_the_period_cuts(setup):
    async with running(setup, *CHAIN[:2]) as (fleet, node):
        await fleet.wait_until(90)
        for each in fleet.nodes[::-1]:
            await each.stop()
        await fleet.wait_until(7290)
        node = await fleet.start("c" if fleet.election else "a", wait=20)
        account = await audit(node, job="invoice", **{"from": DUE + 3600, "to": DUE + 4199})
        assert [each[:3] for each in list_undone(account)] == [("invoice", 60, 10)]
        times = "--from 2027-01-15T09:00:00+00:00 --to 2027-01-15T09:09:00+00:00"
        assert account["undone"][0]["repair"]["command"] == f"cronstable backfill invoice {times} --with-children"
        whole = await ask(node, "/audit", {"since": 86_400})
        assert count(whole) == {"done": len(fleet.starts), "not_done": 2 * 122 - len(fleet.starts)}
        assert [entry["history"]["reason"] for entry in whole["jobs"]] == ["new", "new"]


@pytest.mark.rotate("setup")
@with_stores
@virtual
async def test_an_occurrence_whose_row_is_lost_is_not_done(setup):
    async with running(setup, job("a", "*/2 * * * * * *")) as (fleet, node):
        await fleet.wait_until(71.5)
        stream = fleet.get_contents().streams["runs/a"]
        del stream[next(name for name, raw in stream.items() if b'"scheduledAt":%d' % DUE in raw)]
        account = await audit(node)
        assert (count(account), list_undone(account)) == ({"done": 35, "not_done": 1}, [("a", 0, 1, "no-record")])
        assert account["undone"][0]["repair"]["command"].endswith(" --force")


@pytest.mark.rotate("setup")
@everywhere
@virtual
async def test_trimmed_rows_are_unknown_and_the_end_of_the_history_is_named(setup):
    async with running(setup, job("a", "*/2 * * * * * *"), kept=10) as (fleet, node):
        await fleet.wait_until(99.5)
        account = await audit(node)
        (entry,) = account["jobs"]
        assert (count(account).keys(), account["due"], entry["history"]["reason"]) == (
            {"done", "unknown"},
            50,
            "trimmed",
        )
        assert to_seconds(entry["history"]["begins"]) == DUE + 2 * account["unknown"]


@pytest.mark.parametrize(("on_missed", "code"), [("skip", 0), ("run-all", 3)])
@virtual
async def test_a_frequent_job_may_outgrow_its_history_unless_it_needs_each_occurrence(on_missed, code):
    async with running("alone", job("a", "*/2 * * * * * *", onMissed=on_missed), kept=10) as (fleet, node):
        await fleet.wait_until(99.5)
        said = await type_in(node, "audit")
        assert (said.code, "a: checked since" in said.text) == (code, not code), said.text
        assert (await type_in(node, "audit --until 2m")).code == 3  # No row of that period is left.


@pytest.mark.parametrize(
    "edit", [{"name": "b"}, {"schedule": "*/3 * * * * * *"}, {"schedule": "2 8 * * *"}, {"enabled": False}]
)
@pytest.mark.parametrize("setup", ["alone", "alone without a store", "shared store"])
@virtual
async def test_an_edit_of_a_frequent_job_that_has_outgrown_its_history_leaves_the_audit_ok(setup, edit):
    before = job("a", "*/2 * * * * * *", workingDirectory="/")
    async with running(setup, before, kept=20) as (fleet, node):
        await fleet.wait_until(110.5)
        node = await deploy(fleet, [before | edit])
        said = await type_in(node, "audit")
        assert (said.code, "too old to check" in said.text) == (0, True), said.text
        if fleet.state:
            (entry,) = json.loads((await type_in(node, "audit --json")).text)["jobs"]
            assert entry["history"]["reason"] == "trimmed"


@virtual
async def test_the_gaps_of_a_frequent_job_get_one_line_and_no_backfill():
    async with running("alone", *CHAIN[:2], job("hourly", "2 * * * *"), failures={("invoice", 0)}) as (fleet, node):
        fleet.state_keys = {"catchUpWindow": "1m"}
        for stop, start in ((70, 250), (310, 490)):
            await fleet.wait_until(stop)
            await node.stop()
            await fleet.wait_until(start)
            node = await fleet.start("a", wait=20)
        said = await type_in(node, "audit invoice charge hourly")
        assert said.text.count("invoice  6 not done, last at 2027-01-15 08:08 UTC  missed: ") == 1, said.text
        assert (said.code, [each.split()[:2] for each in said.commands]) == (
            1,
            [["rerun", "invoice"], ["rerun", "hourly"]],
        )
        said = await type_in(node, "audit")
        assert said.text.count("\ninvoice  3 not done, last at 2027-01-15 08:08 UTC  missed: ") == 1, said.text
        assert [each.split()[:2] for each in said.commands] == [["rerun", "hourly"]]


@virtual
async def test_the_history_of_a_rare_job_does_not_begin_in_the_future():
    async with running("alone", job("a", "0 8 * * *"), kept=2) as (fleet, node):
        for second in range(10, 400, 10):
            await fleet.wait_until(second)
            await node.do(StartRun("a"))
        await fleet.wait_until(900)
        history = (await audit(node))["jobs"][0]["history"]
        assert (history["reason"], to_seconds(history["begins"])) == ("trimmed", DUE + 1)
        assert (await type_in(node, "audit")).code == 3


@pytest.mark.rotate("setup")
@pytest.mark.parametrize("setup", ["alone", "alone without a store", "shared store"])
@virtual
async def test_a_failure_does_not_return_when_the_row_of_its_repair_is_trimmed(setup):
    async with running(setup, job("a", EACH_SECOND), kept=5) as (fleet, node):
        fleet.script = lambda process: setattr(process, "exit_code", int((process.at, process.attempt) == (DUE, 0)))
        await fleet.wait_until(2.5)
        assert list_undone(await audit(node)) == [("a", 0, 1, "failure")]
        await node.do(RerunOccurrence("a", DUE))
        await fleet.wait_until(70.9)
        assert count(await audit(node, to=DUE + 68)).keys() == {"done", "unknown"}


@virtual
async def test_a_daemon_without_a_store_says_that_its_history_begins_with_its_start():
    async with running("alone without a store", job("a")) as (fleet, node):
        await fleet.wait_until(90)
        await node.stop()
        account = await audit(await fleet.start("a", wait=40))
        history = account["jobs"][0]["history"]
        assert (count(account), history["reason"], to_seconds(history["begins"])) == ({"done": 1}, "restart", DUE + 90)


@pytest.mark.rotate("setup")
@with_stores
@virtual
async def test_edits_pauses_and_calendars_leave_nothing_undone(setup):
    before = [job("edited", "*/5 * * * *"), job("disabled"), job("paused"), job("holiday", **{"except": ["bank"]})]
    async with running(setup, *before, calendars={"bank": {"dates": ["2027-01-15"]}}) as (fleet, node):
        await fleet.wait_until(310)
        await fleet.nodes[0].do(Pause("paused", until=DUE + 450))
        for each in fleet.nodes:
            await each.reload(job("edited"), job("disabled", enabled=False), *before[2:], job("added"))
        await fleet.wait_until(610)
        entries = (await audit(node))["jobs"]
        assert {entry["name"]: (count(entry), (entry["history"] or {}).get("reason")) for entry in entries} == {
            "edited": ({"done": 7}, "new"),
            "disabled": ({"done": 6}, "disabled"),
            "paused": ({"done": 9, "left_out": 2}, None),
            "holiday": ({}, None),
            "added": ({"done": 5}, "new"),
        }


@pytest.mark.rotate("setup")
@pytest.mark.parametrize("setup", ["shared store", "peers", "peers without a store"])
@virtual
async def test_a_job_on_every_node_counts_for_each(setup):
    async with running(setup, job("clean", clusterPolicy="EveryNode")) as (fleet, node):
        fleet.script = lambda process: setattr(process, "exit_code", int((process.node, process.at) == ("a", DUE + 60)))
        await fleet.wait_until(130)
        await fleet.start("c")
        await fleet.wait_until(260)
        account = await audit(node)
        counts = {entry["node"]: count(entry) for entry in account["jobs"]}
        assert counts == {"a": {"done": 4, "not_done": 1}, "b": {"done": 5}, "c": {"done": 2}}
        assert [(each["repair"]["node"], each["repair"]["note"]) for each in account["undone"]] == [("a", None)]


@virtual
async def test_a_dead_node_has_not_done_its_own_work_and_a_stopped_one_has_none():
    async with running("shared store", job("clean", "*/10 * * * * * *", clusterPolicy="EveryNode")) as (fleet, node):
        others = [await fleet.start(name) for name in "cd"]
        await fleet.wait_until(15)
        others[0].kill()
        await others[1].stop()
        await fleet.wait_until(95)
        counts = {entry["node"]: count(entry) for entry in (await audit(node))["jobs"]}
        assert (counts["c"], counts["d"]) == ({"done": 2, "not_done": 2, "open": 6}, {"done": 2})


@with_stores
@virtual
async def test_a_store_that_does_not_answer_is_a_problem(setup):
    async with running(setup, job("a", EACH_SECOND)) as (fleet, node):
        await fleet.wait_until(59.5)
        (fleet.nodes[0] if setup == "peers" else node).state_down = True
        account = await audit(node)
        assert account["problems"][0].endswith("the state store does not answer")
        assert (account["due"], account["not_done"]) == (60, 0)
        assert account["done"] <= 20 < account["unknown"]
        assert (await ask(node, "/runs"))["problems"] == account["problems"]


@pytest.mark.parametrize(("how", "why"), [("dead", "it is not in contact"), ("refusing", "refused")])
@virtual
async def test_a_peer_that_cannot_be_asked_is_a_problem(how, why):
    async with running("peers", job("a", "*/5 * * * * * *")) as (fleet, node):
        await fleet.wait_until(297)
        fleet.nodes[0].kill() if how == "dead" else setattr(fleet.nodes[0], "hides_rows", True)
        await anyio.sleep(2)
        account = await audit(node)
        assert account["problems"] == [f"a cannot be asked for its runs: {why}"]
        assert count(account) == {"done": 20, "unknown": 40}


@virtual
async def test_nodes_that_nothing_connects_say_so():
    async with Fleet(job("a"), election="claims", state="local", at=DUE - 30).running() as fleet:
        _, follower = await fleet.start("a", wait=1), await fleet.start("b")
        await fleet.wait_until(190)
        account = await audit(follower)
        assert count(account) == {"unknown": 4}
        assert "only this node's runs" in account["problems"][0]


@virtual
async def test_long_histories_of_a_peer_arrive_in_pages():
    async with running("peers", *(job(name, "0 0 1 1 *") for name in "xyz")) as (fleet, node):
        for name, size in (("x", 1500), ("y", 3), ("z", 900)):
            for at in range(DUE - 2000, DUE - 2000 + size):
                row = RunRecord(RunKey(f"{name}{at}", name, at), Outcome.SUCCESS, 0, at, at + 0.5, 0.5)
                fleet.add_record(f"runs/{name}", encode_run(row, "a"))
        await anyio.sleep(3)
        account = await ask(node, "/audit", {"since": 3600})
        assert [count(entry) for entry in account["jobs"]] == [{"done": 1500}, {"done": 3}, {"done": 900}]


@virtual
async def test_a_cell_has_its_worst_occurrence():
    async with running("alone", job("a"), failures={("a", 1)}) as (fleet, node):
        await fleet.wait_until(310)
        cells = (await audit(node, cuts=f"{DUE + 180},{DUE + 181},{DUE + 200}"))["jobs"][0]["cells"]
        shown = [(cell["index"], cell["standing"], cell["due"], cell["run_id"]) for cell in cells]
        ids = [start.run_id for start in fleet.starts]
        assert shown == [(0, "not_done", 3, ids[1]), (1, "done", 1, ids[3]), (3, "done", 2, ids[5])]


@virtual
async def test_a_paused_job_is_repaired_by_a_rerun_after_its_pause():
    async with running("alone", job("-a b"), failures={("-a b", 0)}) as (fleet, node):
        await fleet.wait_until(10)
        await node.do(Pause("-a b", until=DUE + 450))
        (undone,) = (await audit(node))["undone"]
        assert undone["repair"]["command"] == "cronstable rerun --scheduled-at 2027-01-15T08:00:00+00:00 -- '-a b'"
        assert undone["repair"]["note"] == "-a b is paused, so resume it first"
        fleet.failures = ()
        await node.do(Resume("-a b"))
        await node.do(RerunOccurrence("-a b", DUE))
        await anyio.sleep(1)
        assert count(await audit(node)) == {"done": 1}


async def repair(node, undone):
    """Send the repair of a series as its command would."""
    how = undone["repair"]
    keys = {"job": how["job"], "scheduled_at": to_seconds(how["from"]), "force": how["force"]}
    assert isinstance(
        done := await node.do({"run": StartRun, "rerun": RerunOccurrence}[how["action"]](**keys)), Done
    ), done
    await anyio.sleep(3)


@pytest.mark.parametrize("setup", ["peers", "peers without a store"])
@virtual
async def test_a_new_leader_repeats_the_failure_of_a_former_one_once(setup):
    async with running(setup, *CHAIN[:2], failures={("invoice", 0)}) as (fleet, node):
        await fleet.wait_until(70)
        fleet.leader = "b"
        await fleet.wait_until(130)
        undone = (await audit(node))["undone"][0]
        assert (undone["repair"]["action"], undone["repair"]["force"]) == ("rerun", False)
        await repair(node, undone)
        assert count(await audit(node)) == {"done": 6}
        fleet.leader = "a"
        await fleet.wait_until(170)
        assert "has succeeded" in (await fleet.nodes[0].do(RerunOccurrence("invoice", DUE))).reason


@pytest.mark.rotate("setup")
@with_stores
@virtual
async def test_the_repair_after_an_interrupted_manual_run_is_forced(setup):
    async with running(setup, job("a", "0 * * * *", onMissed="run-all"), failures={("a", 0)}) as (fleet, node):
        await fleet.wait_until(10)
        fleet.script = lambda process: setattr(process, "lasts", 300)
        await node.do(StartRun("a", scheduled_at=DUE))
        await anyio.sleep(5)
        node.kill()
        node = await fleet.start(node.name, wait=120)
        account = await audit(node)
        assert list_undone(account) == [("a", 0, 1, "interrupted")]
        fleet.script = lambda process: None
        await repair(node, account["undone"][0])
        assert count(await audit(node)) == {"done": 1}


@pytest.mark.parametrize("state", ["shared", "local"])
@virtual
async def test_the_first_seconds_of_a_new_cluster_were_never_due(state):
    jobs = job("invoice", "0 8 * * *", onMissed="run-all"), job("charge", after=["invoice"])
    async with Cluster(*jobs, at=DUE - 1, election="claims", state=state).running() as fleet:
        node = await fleet.start("a")
        await fleet.wait_until(70)
        assert count(await audit(node)) == {}
        assert (await type_in(node, "audit --to-repair")).commands == []
        await node.do(RerunOccurrence("invoice", DUE, force=True))
        await anyio.sleep(5)
        assert count(await audit(node)) == {"done": 2}


@pytest.mark.parametrize(
    ("jobs", "action", "force"),
    [(CHAIN[:1], "run", False), (CHAIN[:2], "rerun", True), ([job("invoice", onMissed="run-all")], "rerun", False)],
)
@virtual
async def test_the_repair_works_when_the_row_is_in_the_store_of_a_dead_leader(jobs, action, force):
    async with running("peers", *jobs, failures={("invoice", 0)}) as (fleet, node):
        await fleet.wait_until(70)
        assert [(each["repair"]["action"], each["repair"]["force"]) for each in (await audit(node))["undone"][:1]] == [
            ("rerun", False)
        ]
        fleet.nodes[0].kill()
        fleet.leader, fleet.failures = "b", ()
        await fleet.wait_until(130)
        undone = (await audit(node))["undone"][0]
        assert undone["repair"]["force"] == force
        await repair(node, undone)
        assert (undone["repair"]["action"], count(await audit(node))) == (action, {"done": 3 * len(jobs)})


@pytest.mark.parametrize("how", ["reload", "restart"])
@virtual
async def test_the_account_of_a_crontab_follows_its_commands_to_their_new_names(how):
    async with Crontabs([COPY, PURGE], state="local").running() as fleet:
        node = await fleet.start()
        await fleet.wait_until(10)
        node = await fleet.edit(node, [PURGE, OTHER, COPY], how)
        await fleet.wait_until(70)
        account = await audit(node)
        counts = {fleet.commands["a"][entry["name"]]: count(entry) for entry in account["jobs"]}
        assert counts == {"purge": {"not_done": 2}, "copy": {"done": 2}, "other": {"done": 1}}
        await repair(node, (await audit(node, to=DUE))["undone"][0])
        assert fleet.ran.count("purge") == 3


@pytest.mark.rotate("setup")
@everywhere
@virtual
async def test_the_list_of_runs_is_filtered_and_paged(setup):
    async with running(setup, *CHAIN, failures={("invoice", 1), ("invoice", 3)}) as (fleet, node):
        await fleet.wait_until(310)

        async def find(**query):
            runs = (await ask(node, "/runs", query))["runs"]
            return [(run["job"], (to_seconds(run["scheduled_at"]) - DUE) // 60) for run in runs]

        assert await find(outcome="failure") == [("invoice", 3), ("invoice", 1)]
        assert await find(outcome="failure,missed", to=DUE + 179) == [("invoice", 1)]
        # An unencoded + arrives as a space.
        for written in ("{:%FT%T}+01:00", "{:%FT%T} 01:00", "{:%F %T}+01:00", "{:%F %T} 01:00"):
            last = written.format(datetime.fromtimestamp(DUE + 179 + 3600, UTC))
            assert await find(outcome="failure", to=last) == [("invoice", 1)]
        assert await find(job="p*", outcome="success", since=180) == [("page", 3)]
        assert await find(run=fleet.starts[0].run_id) == [("invoice", 0)]
        assert await find(node="b") == []
        whole, pages = await ask(node, "/runs"), [await ask(node, "/runs", {"limit": 4})]
        while pages[-1]["next"]:
            pages.append(await ask(node, "/runs", {"limit": 4, "before": pages[-1]["next"]}))
        assert (len(whole["runs"]), whole["next"]) == (18, None)
        assert [run for page in pages for run in page["runs"]] == whole["runs"]


@pytest.mark.parametrize(
    ("path", "query", "status", "text"),
    [
        ("/audit", {"since": 367 * 86_400}, 400, "at most 366 days"),
        ("/audit", {"since": 5, "from": DUE}, 400, "not both"),
        ("/audit", {"from": DUE + 999}, 400, "in the future"),
        ("/audit", {"from": DUE - 99, "to": DUE - 100}, 400, "ends before"),
        ("/audit", {"from": "2027-01-15T02:30"}, 400, "with its offset"),
        ("/audit", {"to": "9" * 5000}, 400, "with its offset"),
        ("/audit", {"cuts": "2,1"}, 400, "ascending"),
        ("/audit", {"cuts": "1,x"}, 400, "ascending"),
        ("/audit", [("job", "a"), ("job", "b*")], 404, "no job matches 'b*'"),
        ("/runs", {"outcome": "failed"}, 400, "one of success"),
        ("/runs", {"before": "nan_1"}, 400, "earlier answer"),
    ],
)
@virtual
async def test_a_bad_request_is_refused_without_a_read(path, query, status, text):
    async with running("alone", job("a")) as (fleet, node):
        calls = len(fleet.state_calls)
        with pytest.raises(ApiError) as refusal:
            await ask(node, path, query)
        assert (refusal.value.status, text in refusal.value.reason, len(fleet.state_calls)) == (status, True, calls)
