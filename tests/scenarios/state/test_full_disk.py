"""A restart while the state store refuses writes repeats no finished run, or reports it."""

import anyio
import pytest

from cronstable.api import Outcome, StartRun, StoreUnavailable, Topology, template_variables
from cronstable_daemon.engine.state import reserve
from tests.daemons import DUE, REPORT, Fleet, Node, StateStore, virtual

DAY = 86_400
RETRY = {"retry": {"maximumRetries": 1, "initialDelay": 20, "maximumDelay": 20, "backoffMultiplier": 1}}
ENDS = pytest.mark.parametrize("end", ["stop", "kill"])


def nightly(name="job", **keys):
    return {"name": name, "command": "true", "schedule": "0 8 * * *", "onMissed": "run-once", **keys}


class StoreWithReserve(StateStore):
    async def read_reserve(self):
        if not self.node.fleet.is_reserve_readable:
            raise StoreUnavailable("permission denied")
        return self.node.fleet.reserve

    async def write_reserve(self, data):
        assert len(data) <= reserve.RESERVE_BYTES
        if not self.node.is_dead:
            self.node.fleet.reserve = data


class Machine(Node):
    def make_store(self, config, host):
        kind = StateStore if self.fleet.reserve is None else StoreWithReserve
        return kind(self, self.fleet.get_contents(self.name), Topology.SINGLE_NODE)

    async def reach_state(self, operation, *arguments):
        await super().reach_state(operation, *arguments)
        if self.fleet.is_full and operation in ("open", "append", "put"):
            raise StoreUnavailable("no space left")


class Site(Fleet):
    node_class = Machine
    is_full = False
    is_reserve_readable = True

    def __init__(self, *jobs, reserve=b"", **keys):
        super().__init__(*jobs, state="local", **keys)
        self.reserve = reserve

    async def fill_and_end(self, end, *, full_at=-4, end_at=1):
        node = await self.start()
        await self.wait_until(full_at)
        self.is_full = True
        await self.wait_until(end_at)
        await self.end(node, end)

    async def end(self, node, end):
        await node.stop() if end == "stop" else node.kill()

    @property
    def texts(self):
        return [(each["subject"], each["message"]) for each in map(template_variables, self.messages)]


@pytest.mark.rotate("end")
@ENDS
@pytest.mark.parametrize("restarts_while_full", [0, 1, 2])
@virtual
async def test_a_finished_run_is_not_repeated_and_gets_its_row(end, restarts_while_full):
    async with Site(nightly(alert={"onMissed": True, **REPORT})).running() as site:
        await site.fill_and_end(end)
        for _ in range(restarts_while_full):
            await site.end(await site.start(wait=30), end)
        node = await site.start(wait=30) if restarts_while_full else None
        site.is_full = False
        node = node or await site.start()
        await anyio.sleep(60)
        assert ([start.at for start in site.starts], site.texts, site.reserve) == ([DUE], [], b"")
        assert [row.outcome for row in await node.read_rows()] == [Outcome.SUCCESS]


@ENDS
@virtual
async def test_a_run_of_a_daemon_that_never_opened_its_store_is_not_repeated(end):
    async with Site(nightly(), at=DUE - 30).running() as site:
        await site.fill_and_end(end, full_at=-25, end_at=-20)
        await site.end(await site.start(wait=25), end)
        site.is_full = False
        await site.start(wait=60)
        assert [start.at for start in site.starts] == [DUE]


@ENDS
@virtual
async def test_a_finished_retry_is_not_repeated(end):
    async with Site(nightly(onFailure=RETRY)).running() as site:
        site.script = lambda process: setattr(process, "exit_code", int(process.attempt == 0))
        await site.fill_and_end(end, full_at=5, end_at=30)
        site.is_full = False
        await site.start(wait=60)
        assert [start.attempt for start in site.starts] == [0, 1]


@virtual
async def test_queued_writes_land_once_there_is_room_and_leave_the_reserve():
    async with Site(nightly()).running() as site:
        node = await site.start(wait=4)
        site.is_full = True
        await site.wait_until(60)
        assert b"runs/job" in site.reserve
        site.is_full = False
        await anyio.sleep(20)
        assert (len(site.read_stream("runs/job")), site.reserve) == (1, b"")
        node.kill()
        site.clock.step_wall(DAY - 100)
        await site.start(wait=60)
        assert [start.at for start in site.starts] == [DUE, DUE + DAY]


@pytest.mark.parametrize(("content", "is_readable", "warnings"), [(b"", False, 1), (b"", True, 0), (None, True, 0)])
@virtual
async def test_an_unreadable_reserve_is_told_and_keeps_no_store_closed(content, is_readable, warnings):
    async with Site(nightly(), reserve=content).running() as site:
        site.is_reserve_readable = is_readable
        node = await site.start(wait=60)
        assert len(node.logged("the reserve cannot be read")) == warnings
        assert len(site.read_stream("runs/job")) == 1


@virtual
async def test_a_stop_reports_exactly_the_starts_that_do_not_fit(monkeypatch):
    monkeypatch.setattr(reserve, "RESERVE_BYTES", 500)
    async with Site(*(nightly(f"job{n}", alert=REPORT) for n in range(6))).running() as site:
        await site.fill_and_end("stop")
        named = sorted(message.job.name for message in site.messages)
        site.is_full = False
        await site.start(wait=60)
        assert sorted(start.job for start in site.starts[6:]) == named
        assert 0 < len(named) < 6


@pytest.mark.parametrize("section", ["alert", "onFailure", "onPermanentFailure"])
@pytest.mark.parametrize("on_missed", ["run-once", "skip"])
@virtual
async def test_without_a_reserve_a_stop_names_the_run(section, on_missed):
    job = nightly(onMissed=on_missed, **{section: REPORT})
    async with Site(job, reserve=None, notify={"events": ["quorum_loss"], **REPORT}).running() as site:
        await site.fill_and_end("stop")
        ((subject, text),) = site.texts
        assert subject == "Cron job 'job' may run twice"
        assert "the run for 2027-01-15T08:00:00" in text
        assert "rerun" not in text


@pytest.mark.parametrize("section", ["alert", "onFailure"])
@virtual
async def test_each_destination_gets_one_message(section):
    chat, mail = ({"report": {"shell": {"command": f"{name} $CRONSTABLE_MESSAGE"}}} for name in ("chat", "mail"))
    jobs = [nightly(f"job{n}", onMissed="skip", **{section: chat}) for n in range(5)]
    async with Site(*jobs, nightly("other", alert=mail), reserve=None).running() as site:
        await site.fill_and_end("stop")
        (subject, text), (other, _) = sorted(site.texts)
        assert subject.startswith("5 cron jobs may run twice: job0")
        assert "job0, job1, job2, job3, job4" in text
        assert "rerun" not in text
        assert other == "Cron job 'other' may run twice"
        assert all("do not repeat" in text for _, text in site.texts)


@pytest.mark.parametrize("case", ["listed", "only a manual run is lost"])
@virtual
async def test_a_start_that_the_store_has_is_not_told(case):
    job = nightly(onMissed="skip", alert=REPORT)
    async with Site(job, reserve=None, lasts=5 if case == "listed" else 0).running() as site:
        node = await site.start()
        await site.wait_until(2)
        site.is_full = True
        if case != "listed":
            await node.do(StartRun("job"))
        await site.wait_until(40)
        await node.stop()
        assert (site.starts[0].at, site.read_stream("runs/job")[1:], site.texts) == (DUE, [], [])


@virtual
async def test_without_a_reserve_a_stop_names_the_retry_also_in_the_event_of_the_store():
    job = nightly(onFailure=RETRY, alert=REPORT)
    async with Site(job, reserve=None, notify={"events": ["state_store_failure"], **REPORT}).running() as site:
        site.script = lambda process: setattr(process, "exit_code", int(process.attempt == 0))
        await site.fill_and_end("stop", full_at=5, end_at=22)
        assert [subject for subject, text in site.texts if "retry 1 of the run for 2027-01-15T08:00:00" in text] == [
            "Cron job 'job' may run twice",
            "the state store of node a fails",
        ]


@pytest.mark.parametrize("case", ["stored before", "room before the stop", "claimed"])
@virtual
async def test_a_stop_reports_no_run_that_cannot_repeat(case):
    election = "claims" if case == "claimed" else None
    async with Site(nightly(alert=REPORT), reserve=None, election=election, lasts=5).running() as site:
        node = await site.start()
        await site.wait_until(2 if case == "stored before" else -2)
        site.is_full = True
        await site.wait_until(40)
        site.is_full = case != "room before the stop"
        await node.stop()
        assert (len(site.starts), site.texts) == (1, [])
