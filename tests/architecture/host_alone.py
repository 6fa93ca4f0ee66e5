"""A program that uses only the plugin framework. It prints what it has found as JSON."""

import json
import logging
import sys
import time
from contextlib import aclosing
from pathlib import Path
from types import SimpleNamespace

import anyio

from cronstable import api, cluster, leadership
from cronstable.config import load
from cronstable.plugin.manager import load_factory, load_plugins
from cronstable.system.clock import SystemClock, SystemIds, SystemRng
from cronstable.system.event_bus import EventBus
from cronstable.system.files import SystemFiles
from cronstable.system.threads import ThreadLanes

PLUGINS = load_plugins({})


def validate(node, schedule):
    path = Path(f"{node}.yaml")
    section = {"backend": "filesystem", "nodeName": node, "filesystem": {"path": str(Path.cwd())}}
    path.write_text(json.dumps({"cluster": section, "jobs": [{"name": "a", "command": "true", "schedule": schedule}]}))
    return load(str(path), plugins=PLUGINS, environ={}, hostname=node, now=time.time())


def make_election(config, context, host):
    provided = PLUGINS.election_backends[config.backend.name]
    return load_factory(provided.descriptor.factory, provided)(context, host)


async def join(tasks, bus, node):
    config, clock, log = validate(node, "0 2 * * *").config, SystemClock(), logging.getLogger(node)
    host = SimpleNamespace(
        clock=clock, log=log, ids=SystemIds(), rng=SystemRng(), fs=SystemFiles(), threads=ThreadLanes()
    )
    manager = cluster.ClusterManager(
        make=make_election, host=host, bus=bus, clock=clock, log=log, job_set_id=lambda: config.job_set_id
    )
    manager.bind(tasks)
    await manager.reconcile(config.cluster)
    return manager


async def wait_until_leading(manager, bus):
    async with aclosing(bus.subscribe(api.LeaderChanged)) as changes:
        while not manager.view().is_leader:
            await anext(changes)
    return manager.view().leader


async def elect():
    """Return the leader before and after the first node has stopped."""
    bus = EventBus(logging.getLogger())
    async with anyio.create_task_group() as tasks:
        first = await join(tasks, bus, "first")
        leaders = [await wait_until_leading(first, bus)]
        second = await join(tasks, bus, "second")
        await first.stop("done")
        leaders.append(await wait_until_leading(second, bus))
        await second.stop("done")
        tasks.cancel_scope.cancel()
    return leaders


names = [f"{m.__name__}.{name}" for m in (api, cluster, leadership) for name in m.__all__ if hasattr(m, name)]
found = {
    "plugin_errors": [each.error for each in PLUGINS.health if each.error and "_daemon." not in each.plugin.module],
    "backends": sorted(PLUGINS.election_backends),
    "valid": [validate("node", schedule).config is not None for schedule in ("0 2 * * *", "61 2 * * *")],
    "names": names,
    "leaders": anyio.run(elect),
}
sys.stdout.write(json.dumps(found))
