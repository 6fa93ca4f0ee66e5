"""A job that does not run because the nodes differ is told once, also to the address of ``cronstable init``."""

import pytest

from cronstable.api import make_judge
from tests.daemons import REPORT, virtual
from tests.gossip import Gossip
from tests.scenarios.monitors.sites import SETUPS, NotifyingSite

EVENTS = DIFFERENCE, RECOVERY = ["job_set_difference", "job_set_recovery"]
pytestmark = pytest.mark.slow


def make_job(name, schedule):
    return {"name": name, "command": "true", "schedule": schedule}


EXPORT = make_job("export", "0 4 1 * *")


def pin(job, node):
    return {**job, "clusterPolicy": "EveryNode", "onNodes": [node]}


class Site(NotifyingSite):
    """Each node has a job of its own, and those in ``files``. Node a starts first, and leads."""

    def __init__(self, election="claims", state="shared", *, notified="", has_own_jobs=True, **files):
        super().__init__(election, state)
        self.files, self.notified, self.has_own_jobs = files, notified, has_own_jobs

    def load(self, hostname):
        own = [pin(make_job(f"certbot-{hostname}", "0 3 1 * *"), hostname)] if self.has_own_jobs else []
        self.jobs = [make_job("backup", "0 2 1 * *"), *own, *self.files.get(hostname, ())]
        self.sections = {"sharedDefaults": {"alert": REPORT}}
        if hostname in self.notified:
            self.sections["notify"] = {**REPORT, "events": EVENTS}
        return super().load(hostname)

    async def join(self, names="ab"):
        for name in names:
            await self.restart(name)

    async def deploy(self, **files):
        self.files |= files
        await self.reload()

    async def take_events(self, seconds):
        return [event for event, _ in await self.take(seconds)]

    def judge(self, node, job="export"):
        snapshot = self.up[node].snapshot()
        health = make_judge(snapshot).judge(snapshot.jobs[job])
        return health.name, health.note


@pytest.mark.rotate("election", "state")
@SETUPS
@virtual
async def test_a_job_that_only_a_follower_has_is_told_once_although_the_lead_moves(election, state):
    async with Site(election, state, b=[EXPORT]).running() as site:
        await site.join()
        assert await site.take(270) == []
        assert site.judge("b") == ("blocked", "the leader a should start it, but lacks it or defines it differently")
        assert site.judge("b", "backup") == site.judge("b", "certbot-b") == ("ok", None)
        assert await site.take(50) == [(DIFFERENCE, "b")]
        assert site.taken[0]["subject"] == "a job of node b does not run, because the nodes differ"
        assert "export" in site.taken[0]["message"]
        assert "certbot" not in site.taken[0]["message"]
        site.leader = "b"
        await site.restart("a", down_for=50)
        assert await site.take(60) == []
        assert site.judge("b") == ("ok", None)
        site.leader = "a"
        await site.restart("b", down_for=50)
        assert await site.take(330) == []
        await site.deploy(a=[EXPORT])
        assert await site.take(60) == [(RECOVERY, "b")]
        assert "same jobs" not in site.taken[0]["message"], "each node still has its own job"
        assert site.judge("b") == ("ok", None)


@pytest.mark.parametrize(
    ("a", "b", "holder"),
    [
        ([{**EXPORT, "enabled": False}], [EXPORT], "b"),
        ([pin(EXPORT, "b")], [EXPORT], "a"),
        ([pin(EXPORT, "b")], [], "a"),
    ],
    ids=["disabled on the leader", "another policy", "its node lacks the file"],
)
@virtual
async def test_each_way_to_lose_a_job_is_told(a, b, holder):
    async with Site(a=a, b=b).running() as site:
        await site.join()
        assert await site.take(320) == [(DIFFERENCE, holder)]
        assert site.taken[0]["message"].count("export") == 1
        assert site.judge(holder)[0] == "blocked"


@virtual
async def test_own_files_a_join_and_a_rolling_deployment_send_nothing():
    async with Site(a=[make_job("report", "0 5 1 * *")], b=[make_job("tool", "@manual")]).running() as site:
        await site.join()
        assert await site.take(320) == []
        await site.join("c")
        for name in "cba":
            await site.deploy(**{name: [EXPORT]})
            assert await site.take(120) == []
        assert not any(node.snapshot().stopped_jobs for node in site.up.values())


@pytest.mark.parametrize("notified", ["ab", "b"])
@virtual
async def test_a_site_with_notify_gets_one_message_and_one_recovery(notified):
    async with Site(notified=notified, has_own_jobs=False, b=[EXPORT]).running() as site:
        await site.join()
        assert await site.take_events(360) == [DIFFERENCE]
        assert "Job export does not run" in site.taken[0]["message"]
        await site.deploy(a=[EXPORT])
        assert await site.take_events(70) == [RECOVERY]


@pytest.mark.parametrize("notified", ["ab", ""])
@virtual
async def test_an_earlier_message_does_not_hide_a_job_that_stops_later(notified):
    first = [] if notified else [make_job("bill", "0 5 1 * *")]
    async with Site(notified=notified, b=first).running() as site:
        await site.join()
        assert await site.take_events(330) == [DIFFERENCE]
        await site.deploy(b=[*first, EXPORT])
        assert await site.take_events(280) == []
        assert await site.take_events(60) == [DIFFERENCE]
        assert "Job export does not run" in site.taken[0]["message"]
        await site.deploy(a=[*first, EXPORT])
        assert await site.take_events(60) == [RECOVERY]


class GossipSite(Gossip):
    """Nodes with the shipped gossip election, each with the jobs in ``files``."""

    take = NotifyingSite.take
    take_events = Site.take_events
    judge = Site.judge
    reload = NotifyingSite.reload
    deploy = Site.deploy

    def __init__(self, distribution="single-leader", **files):
        super().__init__(distribution=distribution, sharedDefaults={"alert": REPORT})
        self.files, self.members = files, "".join(files)

    def load(self, hostname):
        self.jobs = self.files[hostname]
        return super().load(hostname)


@pytest.mark.parametrize("distribution", ["single-leader", "spread"])
@virtual
async def test_with_gossip_only_the_job_that_the_majority_lacks_is_told(distribution):
    backup = make_job("backup", "0 2 1 * *")
    poll = {**make_job("poll", "0 5 1 * *"), "clusterPolicy": "PreferLeader"}
    async with GossipSite(distribution, a=[backup], b=[backup], c=[backup, poll, EXPORT]).running() as site:
        await site.start_all()
        assert await site.take(330) == [(DIFFERENCE, "c")]
        assert site.taken[0]["message"].count("Job ") == 1
        assert site.judge("c") == ("blocked", "the majority should start it, but lacks it or defines it differently")
        await site.up["a"].stop()
        await site.start("a")
        assert await site.take(330) == []
        await site.deploy(c=[backup])
        assert await site.take(70) == [(RECOVERY, "c")]


@virtual
async def test_gossip_nodes_with_their_own_files_are_told_only_of_a_job_that_needs_a_leader():
    own = {name: [pin(make_job(f"certbot-{name}", "0 3 1 * *"), name)] for name in "abc"}
    async with GossipSite(**own).running() as site:
        await site.start_all()
        assert await site.take(330) == []
        await site.deploy(**{name: [*jobs, EXPORT] for name, jobs in own.items()})
        assert await site.take(330) == [(DIFFERENCE, "a")]
        assert "export does not run as the files of a say: no majority" in site.taken[0]["message"]
        await site.deploy(**own)
        assert await site.take(60) == [(RECOVERY, "a")]
