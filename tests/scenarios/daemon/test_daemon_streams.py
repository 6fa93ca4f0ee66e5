"""A stalled or closed stdout of the daemon, in whole daemons on virtual time."""

import math
from unittest.mock import AsyncMock, Mock

import anyio
import pytest

from cronstable.api import template_variables
from cronstable_daemon.builtin.web.documents.cluster_runs import summarize_cluster
from cronstable_daemon.builtin.web.documents.health import list_problems
from cronstable_daemon.builtin.web.documents.troubles import list_troubles
from cronstable_daemon.cli.remote.status_summary import format_summary
from cronstable_daemon.system.standard_stream import CLOSED, STALL_TIMEOUT, STALLED
from tests.daemons import DUE, REPORT, Fleet, Node, pass_hours, virtual
from tests.terminal import type_in

STUCK, RECOVERED = "Cron job 'export' is stuck", "Cron job 'export' has recovered"
SETUPS = [{}, {"election": "claims", "state": "shared"}]


class Stdout:
    """A stream whose ``reader`` the test sets to a fault. ``blocked`` has the processes that hang on it."""

    name = "stdout"

    def __init__(self):
        self.reader = self.fault = None
        self.blocked, self.written, self.can_search = [], b"", True

    def write(self, data, run):
        self.written += data

    def may_inherit(self):
        return self.fault is None

    async def check(self, *, has_runs):
        await anyio.sleep(STALL_TIMEOUT if self.reader == STALLED else 0)
        self.fault = self.reader
        return self.fault

    async def find_blocked_sessions(self):
        return {process.pid for process in self.blocked} if self.can_search else None

    def resume(self):
        self.reader = None
        for process in self.blocked:
            process.end()


class Machine(Node):
    @property
    def streams(self):
        return (self.fleet.stdout,)

    def spawn(self, spec):
        self.fleet.inherits = not spec.capture_stdout
        return super().spawn(spec)


class Site(Fleet):
    node_class = Machine

    def __init__(self, schedule, *, prints=True, keys=(), **setup):
        # Only a job with this key has the daemon's stdout itself.
        job = {"name": "export", "command": "x", "schedule": schedule, "captureStdout": False, "alert": REPORT}
        super().__init__(job | dict(keys), lasts=1, **setup)
        self.stdout, self.prints = Stdout(), prints

    def script(self, process):
        process.stdout = b"no newline" if self.prints else b""
        if self.prints and self.inherits and self.stdout.reader == STALLED:
            process.lasts = math.inf
            self.stdout.blocked.append(process)

    @property
    def subjects(self):
        return [template_variables(message)["subject"] for message in self.messages]


def show_status(node):
    summary = summarize_cluster(node.snapshot(), DUE, None)
    summary["troubles"] = list_troubles(summary)
    return "\n".join(cell.text for cell in format_summary(summary, []))


@pytest.mark.rotate("setup")
@pytest.mark.parametrize("setup", SETUPS)
@virtual
async def test_runs_that_pile_up_are_counted_and_reported_once_and_later_ones_finish(setup):
    async with Site("*/2 * * * * * *", **setup).running() as site:
        node = await site.start("a")
        await site.wait_until(0.5)
        site.stdout.reader = STALLED
        await site.wait_until(121.5)
        count = len(site.stdout.blocked)
        assert 4 <= count <= 8
        assert f"1 job, 1 running ({count} runs)" in show_status(node)
        assert f"stdout is stalled: its reader takes no output; it blocks {count} runs of export" in show_status(node)
        assert list_problems(node.snapshot()) == ["the daemon's stdout takes no output"]
        assert site.subjects == [STUCK]
        assert "because the daemon's stdout is stalled" in template_variables(site.messages[0])["message"]
        assert site.stdout.written == b"no newline" * (60 - count)
        assert (node.get_rows("export")[-1].outcome, node.get_rows("export")[-1].stdout) == ("success", None)
        site.stdout.resume()
        await anyio.sleep(20)
        assert (site.subjects, list_problems(node.snapshot())) == ([STUCK, RECOVERED], [])
        assert "stdout" not in show_status(node)
        assert "runs)" not in show_status(node)
        assert site.inherits
        assert len(node.logged("the daemon's stdout is stalled:")) == len(node.logged("takes output again")) == 1


@pytest.mark.parametrize("setup", SETUPS)
@virtual
async def test_a_nightly_run_that_hangs_recovers_with_its_own_end(setup):
    async with Site("0 8 * * *", **setup).running() as site:
        await site.start("a")
        await site.wait_until(-1)
        site.stdout.reader = STALLED
        await site.wait_until(60)
        assert site.subjects == [STUCK]
        site.stdout.resume()
        await anyio.sleep(1)
        assert site.subjects == [STUCK, RECOVERED]


@pytest.mark.parametrize(
    ("keys", "can_search", "stall", "subjects"),
    [
        ({}, True, 200, []),
        ({}, False, 200, [STUCK]),
        ({}, False, 16, []),
        ({"captureStdout": True}, False, 200, []),
        ({"alert": {"onMissed": False, **REPORT}}, False, 200, []),
    ],
)
@virtual
async def test_a_quiet_run_is_reported_only_if_it_may_hang(keys, can_search, stall, subjects):
    async with Site("0 8 * * *", prints=False, keys=keys).running() as site:
        site.lasts, site.stdout.can_search = 300, can_search
        await site.start("a")
        await site.wait_until(1)
        site.stdout.reader = STALLED
        await anyio.sleep(stall)
        site.stdout.resume()
        await anyio.sleep(30)
        assert site.subjects == subjects


@virtual
async def test_a_run_that_lasts_far_longer_than_usual_during_a_stall_is_reported_without_a_blocked_write():
    async with Site("* * * * *", prints=False).running() as site:
        site.lasts = 30
        await site.start("a")
        await site.wait_until(299)
        site.lasts, site.stdout.reader = math.inf, STALLED
        await site.wait_until(385)
        assert site.subjects == []
        await site.wait_until(410)
        assert site.subjects == [STUCK]


@virtual
async def test_a_closed_stream_is_named_without_a_run_and_costs_no_run():
    async with Site("* * * * *").running() as site:
        node = await site.start("a")
        site.stdout.reader = CLOSED
        await site.wait_until(-1)
        assert "the daemon's stdout is closed, so output to it is lost" in show_status(node)
        await site.wait_until(30)
        assert ([row.outcome for row in node.get_rows("export")], site.inherits) == (["success"], False)
        assert site.subjects == []


@virtual
async def test_by_default_a_stall_blocks_no_run():
    site = Site("* * * * *")
    del site.jobs[0]["captureStdout"]
    async with site.running():
        node = await site.start("a")
        site.stdout.reader = STALLED
        await site.wait_until(90)
        assert ([row.outcome for row in node.get_rows("export")], site.subjects) == (["success"] * 2, [])
        assert "stdout is stalled" in show_status(node)


@virtual
async def test_status_names_a_job_whose_lines_were_dropped_for_a_day():
    losses = [{"export"}]

    class Losing(Node):
        streams = (Mock(check=AsyncMock(return_value=None)),)

        def make_dependencies(self):
            made = super().make_dependencies()
            made.stdout.take_losses = lambda: losses.pop() if losses else set()
            return made

    async with Fleet({"name": "export", "command": "true", "schedule": "@yearly"}).running() as fleet:
        fleet.node_class = Losing
        node = await fleet.start(wait=10)
        assert "lines of export were dropped" in (await type_in(node, "status")).text
        await pass_hours(node, 25)
        assert "dropped" not in (await type_in(node, "status")).text
        assert len(node.logged("lines of export were dropped")) == 1
