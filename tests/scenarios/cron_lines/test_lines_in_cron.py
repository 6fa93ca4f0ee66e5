"""A line of an imported job that is active in cron shows in ``status``, and is told once.

``Cron`` stands in for the comparison with the crontabs. ``unit/features/test_cron_lines.py`` uses real files.
"""

from functools import partial

import anyio
import pytest

from cronstable.api import template_variables
from cronstable.config import load
from cronstable_daemon.features.cron_lines import watch
from cronstable_daemon.system_cron.duplicates import Duplicate
from tests.daemons import _CURRENT_NODE, REPORT, pass_hours, virtual
from tests.setups import Etcd, GossipCluster, Guide, OneMachine
from tests.terminal import type_in

ANN, BOB = "/var/spool/cron/crontabs/ann", "/var/spool/cron/crontabs/bob"
ALERT = {"sharedDefaults": {"alert": REPORT}}
pytestmark = pytest.mark.slow


def make_imported(name, crontab=ANN, host="a", **keys):
    origin = {"host": host, "crontab": crontab, "crontabChecksum": "0" * 16, "lineChecksum": "0" * 16}
    return {"name": name, "command": "pay --token hunter2", "schedule": "0 3 1 * *", "importedFrom": origin, **keys}


class Cron:
    """The crontabs of all machines. ``active`` has the number of each active line, by machine and job."""

    def __init__(self):
        self.active, self.reads, self.error = {}, 0, None

    def find_duplicates(self, jobs, machine, host):
        self.reads += 1
        if self.error is not None:
            raise self.error
        here = _CURRENT_NODE.get().name
        own = [job for job in jobs if host == job.options.imported_from["host"]]
        active = [job for job in own if (here, job.name) in self.active]
        return [Duplicate(job, job.options.imported_from["crontab"], self.active[here, job.name]) for job in active]


@pytest.fixture
def cron(monkeypatch):
    cron = Cron()
    monkeypatch.setattr(watch, "find_duplicates", cron.find_duplicates)
    monkeypatch.setattr(watch, "find_changes", lambda *_: [])
    return cron


async def take(site, seconds):
    """Wait, and return the texts of the messages since the last call."""
    await anyio.sleep(seconds)
    taken, site.messages = site.messages, []
    return [template_variables(message)["message"] for message in taken]


async def read_status(node):
    return " ".join((await type_in(node, "status")).text.split())


@virtual
async def test_a_line_that_comes_back_is_told_once_and_leaves_the_node_healthy(cron):
    async with OneMachine(make_imported("pay"), **ALERT).running() as site:
        node = await site.start()
        assert await take(site, 600) == []
        cron.active["a", "pay"] = 4
        await anyio.sleep(61)
        status = await read_status(node)
        assert f"cron runs line 4 (job pay) of {ANN}" in status
        assert await type_in(node, "health --strict") == (0, "ready\n")
        assert "cron runs" not in (await type_in(node, "why pay")).text
        await anyio.sleep(120)
        assert [template_variables(each)["subject"] for each in site.messages] == ["jobs can run twice on node a"]
        (text,) = await take(site, 0)
        assert text.splitlines()[1:] == [
            f"cron runs line 4 (job pay) of {ANN}, so the daemon skips the times that cron certainly takes, "
            "and that job can run twice at any other",
            "remove the line from cron (`cronstable switch from-cron`) and from any deployment that writes the "
            "crontab, or else remove the job",
        ]
        assert "hunter2" not in text + status
        cron.active["a", "pay"] = 7
        await node.reload()
        await pass_hours(node, 26)
        node = await site.restart(node)
        assert await take(site, 600) == []
        assert "line 7 (job pay)" in await read_status(node)
        cron.active.clear()
        assert await take(site, 61) == []
        assert "cron runs" not in await read_status(node)


@virtual
async def test_a_further_line_and_a_second_return_are_told(cron):
    async with OneMachine(make_imported("pay"), make_imported("bill"), **ALERT).running() as site:
        node = await site.start()
        cron.active["a", "pay"] = 1
        assert len(await take(site, 181)) == 1
        cron.active["a", "bill"] = 2
        (text,) = await take(site, 181)
        assert ("job bill" in text, "job pay" in text) == (True, False)
        del cron.active["a", "pay"]
        await anyio.sleep(61)
        node.kill()
        cron.active["a", "pay"] = 1
        await site.restart(node)
        (text,) = await take(site, 181)
        assert ("job bill" in text, "job pay" in text) == (False, True)


@virtual
async def test_a_user_who_toggles_a_line_causes_three_messages_a_day_and_delays_no_other(cron):
    async with OneMachine(make_imported("pay"), make_imported("bill", BOB), **ALERT).running() as site:
        node = await site.start()
        for _ in range(6):
            cron.active.clear()
            await anyio.sleep(61)
            cron.active["a", "pay"] = 1
            await anyio.sleep(181)
            node = await site.restart(node)
        assert len(await take(site, 0)) == 3
        cron.active["a", "bill"] = 1
        (text,) = await take(site, 181)
        assert (BOB in text, ANN in text) == (True, False)
        await pass_hours(node, 23)
        assert await take(site, 0) == []
        await pass_hours(node, 1)
        (text,) = await take(site, 61)
        assert ANN in text


@virtual
async def test_a_switch_soon_after_the_start_sends_nothing(cron):
    cron.active["a", "pay"] = 1
    async with OneMachine(make_imported("pay"), **ALERT).running() as site:
        await site.start()
        await anyio.sleep(80)
        cron.active.clear()
        assert await take(site, 600) == []


@virtual
async def test_many_lines_share_one_short_message(cron):
    jobs = [make_imported(f"job{i}", f"/etc/cron.d/{i % 8}") for i in range(80)]
    cron.active = {("a", job["name"]): i + 1 for i, job in enumerate(jobs)}
    async with OneMachine(*jobs, **ALERT).running() as site:
        await site.start()
        (text,) = await take(site, 600)
        assert (text.count("(job "), text.count(" and 5 more of "), "3 more crontabs" in text) == (25, 5, True)


@pytest.mark.parametrize("edit", [{"name": "other", "importedFrom": None}, {"enabled": False}], ids=["gone", "off"])
@virtual
async def test_without_the_job_the_warning_ends_and_no_crontab_is_read(cron, edit):
    cron.active["a", "pay"] = 1
    async with OneMachine(make_imported("pay"), **ALERT).running() as site:
        node = await site.start()
        assert "cron runs" in await read_status(node)
        await node.reload({key: value for key, value in (make_imported("pay") | edit).items() if value is not None})
        await anyio.sleep(1)
        assert "cron runs" not in await read_status(node)
        cron.reads = 0
        assert (await take(site, 600), cron.reads) == ([], 0)


@pytest.mark.parametrize("setup", [Guide, Etcd, GossipCluster])
@virtual
async def test_only_the_server_of_the_job_tells_although_it_follows(cron, setup):
    async with setup(make_imported("pay", host="c"), **ALERT).running() as site:
        a, _, c = await site.start_all()
        assert await site.wait_for_leader() is not c
        cron.active = {("a", "pay"): 1, ("c", "pay"): 2}
        (text,) = await take(site, 181)
        assert "jobs of node c:\ncron runs line 2" in text
        assert ("cron runs" in await read_status(a), "cron runs" in await read_status(c)) == (False, True)
        await site.restart(c)
        assert await take(site, 181) == []


@virtual
async def test_a_single_daemon_tells_under_a_new_host_name_and_without_its_store(cron, monkeypatch):
    monkeypatch.setattr("tests.daemons.load", partial(load, read_former_hosts=lambda: ["former"]))
    cron.active["a", "pay"], cron.active["a", "bill"] = 1, 2
    jobs = make_imported("pay", host="former"), make_imported("bill", BOB, host="other")
    async with OneMachine(*jobs, **ALERT).running() as site:
        node = await site.start(wait=0)
        node.state_down = True
        (text,) = await take(site, 300)
        assert ("job pay" in text, "job bill" in text) == (True, False)
        node.state_down = False
        assert await take(site, 300) == []
        await site.restart(node)
        assert await take(site, 300) == []


@pytest.mark.parametrize(
    ("sections", "counts"),
    [({}, [0, 0]), ({"notify": {"events": ["reload_failure"], "minDuration": 600, **REPORT}}, [0, 1])],
    ids=["no address", "notify"],
)
@virtual
async def test_the_message_goes_to_notify_and_never_to_the_reporters_of_the_job(cron, sections, counts):
    cron.active["a", "pay"] = 1
    owner = {"report": {"mailto": {"to": "ann"}}}
    async with OneMachine(make_imported("pay", alert=owner, onFailure=owner), **sections).running() as site:
        node = await site.start()
        assert [len(await take(site, 500)), len(await take(site, 200))] == counts
        assert len(node.logged("cron runs line 1")) == 1


@virtual
async def test_a_failing_comparison_neither_stops_the_daemon_nor_repeats_the_message(cron):
    cron.active["a", "pay"] = 1
    async with OneMachine(make_imported("pay"), **ALERT).running() as site:
        node = await site.start()
        assert len(await take(site, 181)) == 1
        cron.error = ValueError("hunter2")
        await anyio.sleep(61)
        cron.error = None
        assert (await take(site, 300), node.is_running) == ([], True)
        assert node.logged("could not be compared") == ["cron's lines could not be compared with the jobs: ValueError"]
