"""A node that cannot run a job gives way to one that can, and a node with ``neverLead`` never leads."""

import json
from collections import Counter
from functools import partial

import anyio
import pytest

from cronstable.api import Done, Drain, LeaderChanged, QuorumLoss, Refused, StartRun, Undrain
from cronstable.config import load
from cronstable.testing.clock import until
from cronstable_daemon.loading.keep_going import TolerantLoader
from tests.daemons import DUE, REPORT, Fleet, Node, virtual
from tests.terminal import fetch, type_in

SECRET = {"environment": [{"key": "PASSWORD", "fromFile": "secret"}]}
DUMP = {"name": "dump", "command": "true", "schedule": "*/10 * * * * * *", **SECRET}
NIGHTLY = {**DUMP, "name": "nightly", "schedule": "0 8 * * *"}  # It is due at DUE.
TICK = {"name": "tick", "command": "true", "schedule": "* * * * * * *"}


class Server(Node):
    """A daemon with ``--keep-going`` and a folder of its own."""

    def __init__(self, fleet, name, clock):
        folder = fleet.directory / name
        folder.mkdir(exist_ok=True)
        cluster = {**fleet.locate_election(), "neverLead": "${NEVER_LEAD:-false}"}
        sections = {**fleet.sections, "cluster": cluster}
        if fleet.state is not None:
            sections["state"] = fleet.locate_state()
        (folder / "main.yaml").write_text(json.dumps({**sections, "jobs": fleet.jobs}))
        environ = {"NEVER_LEAD": "true"} if name.startswith("mail") else {}
        read = partial(load, str(folder), plugins=fleet.plugins, environ=environ, hostname=name, now=clock.now().wall)
        self.load = TolerantLoader(read, fleet.plugins)
        super().__init__(fleet, name, clock)

    @property
    def terms(self):
        return sum(isinstance(event, LeaderChanged) and event.is_leader for event in self.events)


class Site(Fleet):
    node_class = Server

    def __init__(self, *jobs, election="claims", **keys):
        super().__init__(*jobs, election=election, **keys)

    def give_secret(self, name):
        (self.directory / name).mkdir(exist_ok=True)
        (self.directory / name / "secret").write_text("a-long-password")

    async def start_working(self, name="working", **keys):
        self.give_secret(name)
        return await self.start(name, **keys)

    def list_starts(self, job):
        return [(start.node, start.at - DUE) for start in self.starts if start.job == job]


@pytest.mark.parametrize("election", ["claims", "lease"])
@virtual
async def test_a_lone_node_leads_and_hands_over_once_to_a_working_one(election):
    async with Site(NIGHTLY, TICK, election=election, state="shared", at=DUE - 45).running() as site:
        broken = await site.start("broken", wait=20)
        assert broken.leads
        working = await site.start_working()
        await site.wait_until(30.5)
        assert (broken.terms, working.terms, working.leads) == (1, 1, True)
        assert site.list_starts("nightly") == [("working", 0)]
        members = json.loads(await fetch(working, "/members"))["members"]
        assert {each["node"]: each.get("gives_way") for each in members} == {"broken": True, "working": None}
        if election == "claims":
            assert sorted(at for _, at in site.list_starts("tick") if at >= -30) == list(range(-30, 31))


@virtual
async def test_a_restart_of_the_working_leader_costs_no_run_of_a_rare_job():
    async with Site(NIGHTLY, at=DUE - 20).running() as site:
        broken, working = await site.start("broken"), await site.start_working()
        await site.wait_until(-1)
        await working.stop()
        await anyio.sleep(3)
        await site.start_working(wait=20)
        assert (site.list_starts("nightly"), broken.terms) == ([("working", 0)], 0)


@virtual
async def test_the_working_follower_wins_when_the_leader_dies():
    async with Site(DUMP).running() as site:
        first = await site.start_working("first")
        broken, working = await site.start("broken"), await site.start_working(wait=10)
        first.kill()
        await anyio.sleep(30)
        assert (broken.terms, working.leads) == (0, True)


@virtual
async def test_two_broken_nodes_keep_their_leader_until_one_gets_the_secret():
    async with Site(DUMP).running() as site:
        a = await site.start("a", wait=10)
        b = await site.start("b", wait=150)
        assert (a.leads, a.terms, b.terms) == (True, 1, 0)
        site.give_secret("b")
        await until(lambda: b.leads, within=80, every=1)
        site.give_secret("a")
        await anyio.sleep(70)
        assert (b.leads, a.terms, a.snapshot().warnings) == (True, 1, {})
        (site.directory / "b" / "secret").unlink()
        await until(lambda: a.leads, within=80, every=1)


@pytest.mark.parametrize("fault", ["drained", "frozen", "cut off", "stopping"])
@virtual
async def test_a_broken_node_leads_while_the_working_one_cannot(fault):
    async with Site(DUMP, lasts=80 if fault == "stopping" else 0).running() as site:
        working, broken = await site.start_working(), await site.start("broken", wait=10)
        if fault == "drained":
            assert await working.do(Drain()) == Done(message="broken leads")
        elif fault == "frozen":
            working.pause()
        elif fault == "stopping":
            working.request_stop()
        working.cut_off = fault == "cut off"
        await anyio.sleep(70)
        assert (broken.leads, broken.terms) == (True, 1)
        if fault == "stopping":
            await working.stop()
            working = await site.start_working()
        working.heal()
        await working.do(Undrain())
        await anyio.sleep(30)
        assert (working.leads, broken.terms) == (True, 1)


@virtual
async def test_a_working_node_that_returns_gets_the_lead_without_the_pause_between_tries():
    async with Site(DUMP).running() as site:
        broken = await site.start("broken", wait=10)
        working = await site.start_working()
        await until(lambda: working.leads, within=15, every=0.5)
        assert await working.do(Drain()) == Done(message="broken leads")
        await anyio.sleep(5)
        await working.do(Undrain())
        await anyio.sleep(15)
        assert (working.leads, working.terms, broken.terms) == (True, 2, 2)


@virtual
async def test_a_node_that_answers_but_never_takes_over_is_tried_ever_more_rarely():
    class Unwilling(Server):
        def make_election(self, *arguments):
            election = super().make_election(*arguments)
            election.set_drained(True)
            election.set_drained = lambda _: None
            return election

    async with Site(NIGHTLY).running() as site:
        broken = await site.start("broken", wait=10)
        site.node_class = Unwilling
        await site.start_working(wait=280)
        assert (broken.leads, broken.terms) == (True, 3)


@virtual
async def test_giving_way_waits_for_a_run_that_needs_the_lease():
    guarded = {"name": "guarded", "command": "true", "schedule": "0 8 * * *", "onLeaseLost": "kill"}
    async with Site(DUMP, guarded, lasts=50, at=DUE - 20).running() as site:
        await site.start("broken", wait=22)
        working = await site.start_working()
        await site.wait_until(80)
        assert (working.leads, site.starts[0].job, site.starts[0].signals) == (True, "guarded", [])


@virtual
async def test_status_shows_the_state_and_undrain_leaves_it():
    async with Site(DUMP).running() as site:
        working, broken = await site.start_working(), await site.start("broken", wait=10)
        assert await broken.do(Undrain()) == Done()
        assert "this node cannot run dump, so it gives way" in str(await type_in(broken, "status"))
        assert ((await type_in(broken, "health --strict")).code, broken.snapshot().drained) == (0, False)
        await working.stop()
        await anyio.sleep(3)
        assert not broken.leads


@pytest.mark.parametrize(
    "keys",
    [
        {**SECRET, "enabled": False},
        {**SECRET, "clusterPolicy": "EveryNode"},
        {"onFailure": {"report": {"webhook": {"url": {"fromFile": "secret"}}}}},
    ],
    ids=["disabled", "every node", "reporter"],
)
@virtual
async def test_other_faults_leave_the_leader_alone(keys):
    async with Site({"name": "job", "command": "true", "schedule": "@yearly", **keys}).running() as site:
        a = await site.start("a")
        assert (a.leads, a.snapshot().warnings) == (True, {})


@pytest.mark.parametrize(
    "sections", [{"notify": REPORT}, {"sharedDefaults": {"alert": REPORT}}], ids=["notify", "alert"]
)
@virtual
async def test_a_node_that_never_leads_runs_its_own_jobs_and_tells_that_nobody_leads(sections):
    own = {"name": "own", "command": "true", "schedule": "* * * * *", "clusterPolicy": "EveryNode"}
    preferred = {**DUMP, "name": "preferred", "clusterPolicy": "PreferLeader", "environment": []}
    async with Site(DUMP, own, preferred, **sections).running() as site:
        mail, working = await site.start("mail"), await site.start_working(wait=20)
        assert (mail.snapshot().reload.ok, working.leads) == (True, True)
        assert "never leads" in str(await type_in(mail, "status"))
        assert (await type_in(mail, "health --strict")).code == 0
        assert isinstance(await mail.do(StartRun("preferred")), Refused)
        assert "last candidate" in str(await working.do(Drain()))
        await working.stop()
        assert isinstance(await mail.do(Drain()), Done)
        await mail.do(Undrain())
        await mail.stop()
        mail = await site.start("mail", wait=60)
        assert Counter(start.job for start in site.starts if start.node == "mail") == {"own": 2}
        (loss,) = (each for each in site.messages if isinstance(each, QuorumLoss))
        assert (loss.quorate, loss.detail, mail.terms) == (True, "it has `cluster.neverLead`", 0)
        assert "no node leads" in str(await type_in(mail, "health --strict"))


@virtual
async def test_an_election_that_cannot_stay_out_does_not_start_with_the_key():
    preferred = {**TICK, "clusterPolicy": "PreferLeader"}
    async with Site(preferred, election="scripted").running() as site:
        site.leader = "mail"
        mail = await site.start("mail", wait=5)
        assert "neverLead" in mail.snapshot().cluster_error
        assert site.starts == []
