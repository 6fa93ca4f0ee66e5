"""Several sites with the same job on one account of a real SSH server."""

import anyio
import pytest

from cronstable.api import RunEnd, RunnerUnavailable

pytestmark = [pytest.mark.integration, pytest.mark.anyio]


async def test_each_site_runs_and_finds_only_its_own_run(node, any_system):
    async def run(site):
        await node.run(f"printf {site}", request=node.request_night(site, f"run-{site}"))

    async with anyio.create_task_group() as tasks:
        for site in "ab":
            tasks.start_soon(run, site)
    for site in "ab":
        handle = await node.runner().find(node.request_night("renamed", f"run-{site}").occurrence)
        assert await node.follow(node.runner(), handle) == (RunEnd(), {"stdout": site.encode()})
    assert await node.runner().find(node.request_night("c", "run-c").occurrence) is None


async def test_one_site_starts_an_attempt_once_and_deployment_id_overrides_its_name(node, db1):
    await node.run("true", request=node.request_night("a", "run-1"))
    with pytest.raises(RunnerUnavailable, match="another daemon"):
        await node.run("true", request=node.request_night("a", "run-2"))
    await node.runner(deploymentId="copy").start(node.request_night("a", "run-3"))
    with pytest.raises(RunnerUnavailable, match="another daemon"):
        await node.runner(deploymentId="copy").start(node.request_night("b", "run-4"))
