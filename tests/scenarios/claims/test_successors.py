"""Tests that a successor continues the retries, rows and reports that a leader left half done."""

import anyio

from tests.daemons import REPORT, virtual
from tests.scenarios.claims.cluster import MINUTELY, RETRIED, RETRY, Cluster, job


@virtual
async def test_a_retry_that_waits_for_an_unreachable_log_passes_to_the_next_leader():
    async with Cluster(RETRIED, state="shared", failing=["job"]).running() as f:
        first, _ = await f.start_two()
        await f.wait_until(2)
        first.election_down = True
        await f.wait_until(50)
        assert f.attempts() == [("a", 0), ("b", 1), ("b", 2)]


@virtual
async def test_the_interruption_of_a_job_with_only_if_last_succeeded_is_stored():
    async with Cluster(job(MINUTELY, onlyIfLastSucceeded=True), state="shared", lasts=30).running() as f:
        node = await f.start()
        await f.wait_until(2)
        node.kill()
        node = await f.start(wait=40)
        assert [row["outcome"] for row in f.read_stream("runs/job")] == ["unknown"]
        assert [row.interrupted for row in node.get_rows()] == [True]


@virtual
async def test_a_retry_that_is_taken_over_does_not_hide_the_unreported_failure_before_it():
    keys = {"onFailure": RETRY | REPORT}
    async with Cluster(job(MINUTELY, **keys), state="shared", failing=["job"], lasts=1).running() as f:
        first, _ = await f.start_two()
        await f.wait_until(0.5)
        first.election_down, first.send = True, lambda message: anyio.sleep_forever()
        await f.wait_until(1.5)
        first.kill()
        await f.wait_until(50)
        assert [message.record.key.attempt for message in f.messages] == [0, 1, 2]
        assert f.attempts() == [("a", 0), ("b", 1), ("b", 2)]


@virtual
async def test_a_launch_that_only_an_outbox_entry_revokes_stays_revoked_after_the_takeover():
    async with Cluster(RETRIED, state="shared", failing=["job"]).running() as f:
        first, _ = await f.start_two()
        await f.wait_until(2)
        first.refuses = lambda operation: operation == "append"
        await f.wait_until(3.5)
        first.state_down = True
        await first.stop()
        await f.wait_until(50)
        assert f.attempts() == [("a", 0), ("b", 1), ("b", 2)]
