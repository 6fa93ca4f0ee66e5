"""Daemons on virtual time cancel each other's runs and read each other's output."""

import math
import signal
from dataclasses import replace

import anyio
import pytest

from cronstable.api import Cancelled, CancelRun, Done, NoSuchJob, Outcome, Refused
from cronstable.model.output import WITHHELD
from cronstable.testing.clock import run_virtual, until
from cronstable_daemon.features.cluster_view.requests import store_requests
from cronstable_daemon.features.cluster_view.runs import store_feed
from cronstable_daemon.features.control.cancel_commands import NOT_CONNECTED
from tests.daemons import DUE, Fleet, Node, make_job, virtual
from tests.masks import delete_after_load
from tests.scenarios.cluster_view.cluster import SOURCES, Cluster, Member

RETRY = {"retry": {"maximumRetries": 3, "initialDelay": 60, "maximumDelay": 60, "backoffMultiplier": 1}}
SECRET = {"captureStdout": True, "environment": [{"key": "DB_PASSWORD", "value": "hunter22"}]}


class GuardedMember(Member):
    """A daemon whose API needs a token."""

    async def request(self, method, url, **keys):
        response = await super().request(method, url, **keys)
        response.status = 401
        return response

    async def cancel(self, job="j0", **keys):
        return await self.do(CancelRun(job, **keys))


def define(name="j0", **keys):
    return {"name": name, "command": "true", "schedule": "0 0 29 2 *", **keys}


def play(scenario, source="store", unread_file=None, **keys):
    """Run ``scenario`` with the daemons a, b and c, whose runs do not end by themselves."""
    fleet = Cluster(define(**keys), election="scripted", state="shared" if source == "store" else None, at=DUE - 40)
    fleet.node_class, fleet.behavior = GuardedMember, {"lasts": math.inf}
    if unread_file:
        delete_after_load(fleet, unread_file)

    async def main():
        async with fleet.running():
            return await scenario(fleet, *[await fleet.start(name, wait=1) for name in "abc"])

    return run_virtual(main)


def list_answers(fleet):
    return [name for name in fleet.get_contents().documents if name.startswith(store_requests.ANSWERS)]


def dump_store(fleet):
    contents = fleet.get_contents()
    return repr((contents.streams, contents.documents))


# -- cancel


@pytest.mark.rotate("source")
@SOURCES
@pytest.mark.parametrize("age", [0, 0.3, 7.1, 100])
def test_any_node_cancels_a_run_within_three_seconds_and_only_then_says_so(source, age):
    async def scenario(fleet, a, b, c):
        await b.show()
        await a.start()
        await anyio.sleep(age)
        with anyio.fail_after(3):
            done = await b.cancel()
        assert (done, done.cancelled.nodes, done.cancelled.note) == (Done(1), (Cancelled("a", 1, False),), None)
        assert fleet.starts[0].killed_by == signal.SIGTERM
        await anyio.sleep(1)
        row = (await c.show()).last.run
        assert (row.outcome, row.cancelled_by) == (Outcome.CANCELLED, "operator")
        assert await c.cancel() == Refused("the job is not running")
        assert await c.cancel("other") == NoSuchJob("other")

    play(scenario, source)


@SOURCES
def test_a_queued_run_and_runs_on_several_nodes_are_cancelled(source):
    async def scenario(fleet, a, b, c):
        for node in (a, a, b, c):
            await node.start()
        await anyio.sleep(1)
        done = await c.cancel()
        assert [(each.node, each.runs) for each in done.cancelled.nodes] == [("a", 2), ("b", 1), ("c", 1)]
        await anyio.sleep(10)
        assert (done.detail, len(fleet.starts), fleet.processes) == (4, 3, {})

    play(scenario, source, concurrencyPolicy="Queue")


@pytest.mark.parametrize(("source", "restart"), [("store", False), ("store", True), ("peers", False)])
def test_a_waiting_retry_is_cancelled(source, restart):
    async def scenario(fleet, a, b, c):
        fleet.behavior = {"exit_code": 1}
        await a.start()
        await anyio.sleep(20)
        if restart:
            await a.stop()
            a = await fleet.start("a")
            await until(lambda: a.snapshot().retries, within=100, what="the retry")
        with anyio.fail_after(3):
            assert (await b.cancel()).cancelled.nodes == (Cancelled("a", 0, True),)
        await anyio.sleep(70)
        assert len(fleet.starts) == 1
        assert await b.cancel() == Refused("the job is not running")

    play(scenario, source, onFailure=RETRY)


def test_a_stopping_node_confirms_before_it_exits():
    async def scenario(fleet, a, b, c):
        await a.start()
        await anyio.sleep(1)
        a.request_stop()
        await anyio.sleep(40)
        assert await b.cancel() == Done(1)
        await until(lambda: a.has_exited, within=3, what="the exit")
        assert list_answers(fleet) == []

    play(scenario)


def test_a_late_request_is_not_confirmed_and_spares_a_later_run():
    async def scenario(fleet, a, b, c):
        await a.start()
        await anyio.sleep(1)
        outcomes = []

        async def cancel():
            outcomes.append(await b.cancel())

        fleet.tasks.start_soon(cancel)
        await until(lambda: list_answers(fleet), within=3, what="the first answer")
        a.pause()
        await until(lambda: outcomes, within=10, what="the outcome")
        assert outcomes[0].temporary
        assert "a has not confirmed the request" in outcomes[0].reason
        assert len(fleet.processes) == 1
        a.heal()
        later = await a.start()
        # The asking node's clock is far ahead, so the request looks new.
        fleet.add_record(store_requests.STREAM, {**fleet.read_stream(store_requests.STREAM)[1], "at": DUE + 10**6})
        await anyio.sleep(20)
        assert [process.run_id for process in fleet.processes.values()] == [later]
        assert list_answers(fleet) == []

    play(scenario)


@pytest.mark.parametrize(("after", "known"), [(1, "was not reached"), (40, "is out of contact")])
def test_a_node_that_is_cut_off_is_not_said_to_be_idle(after, known):
    async def scenario(fleet, a, b, c):
        await a.start()
        await anyio.sleep(1)
        a.cut_off = True
        await anyio.sleep(after)
        refused = await b.cancel()
        assert refused.temporary
        assert f"a was last seen running the job, and {known}" in refused.reason
        await b.start()
        assert (await b.cancel()).cancelled.unconfirmed == ("a",)

    play(scenario)


@pytest.mark.parametrize(("after", "policy"), [(31, "PreferLeader"), (70, "PreferLeader"), (70, "EveryNode")])
def test_a_node_that_was_idle_when_it_fell_silent_may_have_a_run(after, policy):
    async def scenario(fleet, a, b, c):
        a.cut_off = True
        await anyio.sleep(after)
        refused = await b.cancel()
        assert refused.reason.endswith("a is out of contact, and may have a run of the job")
        assert refused.temporary == ("not running" not in refused.reason) == (policy != "EveryNode")
        assert await b.cancel("other") == NoSuchJob("other")
        await b.start()
        assert (await b.cancel()).cancelled.unconfirmed == ()

    play(scenario, clusterPolicy=policy)


@pytest.mark.parametrize("state", ["shared", None])
@virtual
async def test_a_leader_that_is_cut_off_before_it_can_publish_a_run_is_not_said_to_be_idle(state):
    async with Fleet(define(schedule="* * * * *"), election="claims", state=state, lasts=math.inf).running() as fleet:
        a, b = await fleet.start("a", wait=2), await fleet.start("b", wait=2)
        fleet.script = lambda process: a.pause()
        await fleet.wait_until(0.5)
        assert [process.node for process in fleet.starts] == ["a"]
        assert (await b.do(CancelRun("j0"))).reason.startswith("no cancellation is confirmed")


def test_an_idle_node_is_asked_for_output_at_its_address():
    async def scenario(fleet, a, b, c):
        sender = {"name": "idle", "instance": "x", "version": "2.2.0", "address": "http://idle"}
        fleet.add_record(store_feed.STREAM, {"sender": sender, "at": DUE, "validFor": 60, "busy": False})
        await b.runs.refresh()
        await b.read_output("r", "idle")
        assert fleet.requests[0].startswith("http://idle/jobs/j0/output")

    play(scenario)


@SOURCES
def test_an_every_node_job_is_cancelled_elsewhere_only_on_request(source):
    async def scenario(fleet, a, b, c):
        for node in (a, b):
            await node.start()
        await anyio.sleep(1)
        assert "still running on a, b (see --all-nodes)" in (await c.cancel()).reason
        assert await b.cancel() == Done(1)
        await anyio.sleep(1)
        assert [process.node for process in fleet.processes.values()] == ["a"]
        assert await c.cancel(all_nodes=True) == Done(1)

    play(scenario, source, clusterPolicy="EveryNode")


def test_without_a_connection_the_answer_holds_for_one_node():
    class Unconnected(GuardedMember):
        run = Node.run

    async def scenario():
        async with Fleet(define(), election="scripted", lasts=math.inf).running() as fleet:
            fleet.node_class = Unconnected
            a, b = await fleet.start("a"), await fleet.start("b")
            await a.start()
            assert await b.cancel() == Refused(f"the job is not running on b; {NOT_CONNECTED}")
            assert (await a.cancel()).cancelled.note == NOT_CONNECTED

    run_virtual(scenario)


@pytest.mark.rotate("source")
@SOURCES
@pytest.mark.parametrize("policy", ["Leader", "EveryNode"])
def test_the_run_of_a_renamed_job_can_be_seen_read_and_cancelled(source, policy):
    async def scenario(fleet, a, b, c):
        fleet.behavior["stdout"] = b"hunter22\n"
        run_id = await a.start()
        await anyio.sleep(1)
        for node in (a, b, c):
            await node.reload(define("renamed"))
        await anyio.sleep(30)
        await b.runs.refresh()
        assert [node.runs.list_removed() for node in (a, b)] == [["j0"], ["j0"]]
        pages = b.runs.read_output("j0", run_id, "a", 0, saved=False)
        assert (await anext(pages)).lines[0].text == "[redacted]"
        await pages.aclose()
        if policy == "EveryNode":
            assert "--all-nodes" in (await b.cancel()).reason
        assert await b.cancel(all_nodes=policy == "EveryNode") == Done(1)
        await anyio.sleep(1)
        await b.runs.refresh()
        assert b.runs.list_removed() == []

    play(scenario, source, clusterPolicy=policy, **SECRET)


def test_requests_are_found_in_a_store_that_was_emptied():
    async def scenario(fleet, a, b, c):
        await a.start()
        assert await b.cancel() == Done(1)
        await a.start()
        contents = fleet.get_contents()
        contents.streams, contents.documents, contents.written = {}, {}, 0
        await anyio.sleep(45)
        assert await b.cancel() == Done(1)

    play(scenario)


# -- output


@SOURCES
def test_output_is_followed_masked_and_leaves_nothing_in_the_store(source):
    async def scenario(fleet, a, b, c):
        fleet.behavior = {"lasts": 60, "stdout": b"visible hunter22\n" * 1500}
        run_id = await a.start()
        await anyio.sleep(10)
        assert "visible" not in dump_store(fleet)
        fleet.state_calls.clear()
        await b.show()
        lines, began = [], anyio.current_time()
        async for page in b.runs.read_output("j0", run_id, "a", 0, saved=False):
            assert page.problem is None
            assert not page.lines or anyio.current_time() - began < 3
            lines += page.lines
        assert [(line.number, line.text) for line in lines] == [(i, "visible [redacted]") for i in range(1, 1501)]
        assert fleet.starts[0].ended_at is not None
        assert "hunter22" not in repr(fleet.state_calls)
        assert "visible" not in dump_store(fleet)
        assert fleet.requests == []

    play(scenario, source, **SECRET)


@pytest.mark.parametrize("dead", ["b", "ab"])
def test_a_page_that_nobody_reads_is_removed(dead):
    async def scenario(fleet, a, b, c):
        fleet.behavior["stdout"] = b"visible\n"
        run_id = await a.start()
        await anyio.sleep(1.2)
        await b.show()
        with anyio.move_on_after(0.05):
            await b.read_output(run_id, "a")
        b.kill()
        await until(lambda: list_answers(fleet), within=3, what="the page")
        if "a" in dead:
            a.kill()
            await anyio.sleep(store_requests.SWEEP_AGE + 1)
            d = await fleet.start("d")
            await d.start()
            assert await c.cancel() == Done(1)
        await anyio.sleep(store_requests.ANSWER_LIFETIME + 1)
        assert list_answers(fleet) == []

    play(scenario, captureStdout=True)


def test_an_idle_node_sends_a_finished_run_masked_with_the_secrets_of_its_time():
    async def scenario(fleet, a, b, c):
        fleet.behavior = {"stdout": b"visible hunter22\n"}
        run_id = await a.start()
        await anyio.sleep(1)
        await a.reload(define(captureStdout=True))
        await anyio.sleep(100)
        for limit in (25, 2):
            with anyio.fail_after(limit):
                (page,) = await b.read_output(run_id, "a")
            assert [line.text for line in page.lines] == ["visible [redacted]"]

    play(scenario, **SECRET)


def test_no_output_is_sent_if_the_secrets_cannot_be_read(tmp_path):
    async def scenario(fleet, a, b, c):
        fleet.behavior = {"stdout": b"hunter22\nmore\n", "lasts": 2}
        run_id = await a.start()
        await anyio.sleep(1)
        await b.show()
        pages = await b.read_output(run_id, "a")
        assert [line.text for page in pages for line in page.lines] == [WITHHELD.strip()]
        assert b"hunter22" in a.console

    (tmp_path / "url").write_text("https://example.org/hunter22\n")
    report = {"report": {"webhook": {"url": {"fromFile": str(tmp_path / "url")}}}}
    play(scenario, unread_file=tmp_path / "url", captureStdout=True, archiveOutput=True, onFailure=report)


# -- cost


def count_idle_calls(jobs):
    """Return the calls of two daemons to the election store and the state store in two idle minutes."""
    election_calls = []

    class Counting(GuardedMember):
        async def reach_election(self, point, operation):
            election_calls.append(operation)
            await super().reach_election(point, operation)

    async def scenario():
        fleet = Cluster(*jobs, election="claims", state="shared", at=DUE - 40)
        fleet.node_class, fleet.behavior = Counting, {"lasts": 5}
        async with fleet.running():
            a, b = await fleet.start("a"), await fleet.start("b", wait=20)
            await a.start()
            assert await b.cancel() == Done(1)
            await fleet.wait_until(130)
            fleet.state_calls.clear()
            election_calls.clear()
            await anyio.sleep(120)
            return len(election_calls), [call[1:3] for call in fleet.state_calls]

    return run_virtual(scenario)


@pytest.mark.slow
def test_an_idle_cluster_reads_no_requests_and_no_more_with_many_jobs():
    job = make_job("j0", "0 0 29 2 *")
    (few_election, few), (many_election, many) = (
        count_idle_calls([replace(job, name=f"j{i}") for i in range(count)]) for count in (10, 10_000)
    )
    assert 0 < many_election <= few_election
    assert len(many) <= len(few)
    assert [call for call in many if "fleet/" in str(call) and store_feed.STREAM not in call] == []
    assert many.count(("read", store_feed.STREAM)) == 2 * 120 / store_feed.IDLE_INTERVAL


MALFORMED = [b"", b"\xff", b"[]", b"{}", b'{"type":"new"}', b'{"type":"changed","node":NaN}', b"[" * 100_000]
MALFORMED += [b'{"type":"bulletin","bulletin":7}', b'{"type":"occurrences","sender":7}', b'{"type":"history"}']


@virtual
async def test_a_malformed_request_of_a_peer_is_refused():
    async with Fleet().running() as fleet:
        runs = (await fleet.start()).snapshot().cluster_runs
        for message in MALFORMED:
            with pytest.raises(ValueError, match="malformed"):
                await runs.answer(message)
