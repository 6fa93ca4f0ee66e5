"""The set-ups in which the audit is tested."""

import json
from contextlib import asynccontextmanager
from types import MappingProxyType

import anyio
import pytest

from cronstable.api import template_variables
from cronstable.leadership import LeaseTiming
from tests.daemons import DUE, Fleet
from tests.scenarios.peers import Peer
from tests.terminal import type_in

SETUPS = {
    "alone": {"state": "local"},
    "alone without a store": {},
    "shared store": {"election": "claims", "state": "shared"},
    "peers": {"election": "scripted", "state": "local"},
    "peers without a store": {"election": "scripted"},
}
everywhere = pytest.mark.parametrize("setup", SETUPS)
with_stores = pytest.mark.parametrize("setup", ["alone", "shared store", "peers"])


class Member(Peer):
    hides_rows = False

    def refuses(self, request):
        return self.hides_rows and b'"history"' in request


class Cluster(Fleet):
    """``failures`` has the job and the minute of each first attempt that fails."""

    node_class = Member
    failures = ()

    def script(self, process):
        if process.at and not process.attempt and (process.job, (process.at - DUE) // 60) in self.failures:
            process.exit_code = 3


def job(name, schedule="* * * * *", **keys):
    return {"name": name, "command": "true", **({} if "after" in keys else {"schedule": schedule}), **keys}


@asynccontextmanager
async def running(setup, *jobs, failures=(), kept=None, setups=SETUPS, **keys):
    """Yield the fleet and the node to ask. In a cluster, that is the follower ``b``."""
    fleet = Cluster(*jobs, at=DUE - 30, **setups[setup], **keys)
    fleet.timing = LeaseTiming.for_ttl(15)
    fleet.failures, fleet.state_keys = failures, MappingProxyType({"maxRunsPerJob": kept} if kept else {})
    async with fleet.running():
        for name in "ab" if fleet.election else "a":
            node = await fleet.start(name, wait=1)
        yield fleet, node


async def deploy(fleet, jobs, how="reload"):
    """Put the jobs into force on each node, and return the one to ask."""
    fleet.jobs = jobs
    for node in [each for each in fleet.nodes if each.is_running]:
        if how == "reload":
            await node.reload()
        else:
            await node.stop()
            node = await fleet.start(node.name, wait=10)
    await anyio.sleep(10)
    return node


def list_alerts(fleet, name="invoice"):
    variables = (template_variables(each) for each in fleet.messages if each.alert and each.job.name == name)
    return [each["subject"].removeprefix(f"Cron job '{name}' ") for each in variables]


async def expect(node, count):
    """Check the number in all places, and return the audit."""
    audit, status = await type_in(node, "audit --to-repair"), await type_in(node, "status")
    assert (audit.text.splitlines()[-1], audit.code) == (f"{count} to repair", int(count > 0)), audit.text
    assert (f"\n{count} to repair, see" in status.text) if count else ("to repair" not in status.text)
    assert sum(each.get("to_repair", 0) for each in json.loads((await type_in(node, "list --json")).text)) == count
    return audit
