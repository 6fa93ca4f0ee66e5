"""Claimed runs whose files hang, beside one that needs none."""

import anyio

from cronstable.testing.host import InlineThreads
from tests.daemons import DUE, virtual
from tests.scenarios.claims.cluster import Cluster, job


@virtual
async def test_frequent_jobs_that_hang_do_not_make_another_later_and_later(monkeypatch):
    run = InlineThreads.run

    async def run_or_hang(threads, call, *, timeout, lane="default"):
        if lane.endswith("/share"):
            await anyio.sleep(timeout)
            raise TimeoutError
        return await run(threads, call, timeout=timeout, lane=lane)

    monkeypatch.setattr(InlineThreads, "run", run_or_hang)
    hung = (job("*/2 * * * * * *", f"hung{n}", workingDirectory="/share") for n in range(48))
    async with Cluster(*hung, job()).running() as f:
        await f.start()
        await f.wait_until(2.5)
        assert [start.when - start.at < 0.5 for start in f.starts if start.at >= DUE] == [True] * 3
