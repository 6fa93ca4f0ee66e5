"""Incidents that job hooks open in a paging service, and deferred mail, with whole daemons on virtual time."""

import aiosmtplib
import anyio
import pytest
from msgspec.structs import replace

from cronstable.api import DismissOccurrences, NotDelivered, RerunOccurrence
from cronstable_daemon.builtin import mail
from tests.daemons import DUE, Fleet, Node, virtual
from tests.gossip import NAMES, Gossip, GossipNode

PAGER = {"report": {"apprise": {"url": {"fromEnvVar": "PAGER"}}}}
MINUTE = 60


class PagingNode(Node):
    """The notifier of ``apprise`` is a paging service that may be down. That of ``mail`` is the real one."""

    def make_dependencies(self):
        def make(provided, settings, host):
            return mail.make(settings, host) if provided.descriptor.name == "mail" else self

        return replace(super().make_dependencies(), make_notifier=make)

    async def list_receivers(self):
        return ["pager"]

    async def send_to(self, receiver, message):
        self._note("close" if message.event == "onSuccess" else "open")

    async def close_incident(self, receiver, message):
        self._note("close")

    def _note(self, action):
        if self.fleet.refuses(action):
            raise NotDelivered("down", retry=True)
        self.fleet.pages.append(action)


class World(Fleet):
    """Daemons with one job, which runs at the start of each minute."""

    node_class = PagingNode

    def __init__(self, keys, **options):
        super().__init__({"name": "pay", "command": "pay", "schedule": "* * * * *", **keys}, at=DUE - 30, **options)
        self.environ["PAGER"] = "unused"
        self.pages, self.refuses = [], lambda action: False

    async def run(self, *results):
        for is_success in results:
            self.failing = set() if is_success else {"pay"}
            await anyio.sleep(MINUTE)


class GossipWorld(World, Gossip):
    node_class = type("PagingGossipNode", (PagingNode, GossipNode), {})


@pytest.fixture(autouse=True)
def pager_url(monkeypatch):
    monkeypatch.setenv("PAGER", "unused")


@pytest.mark.parametrize(
    ("hooks", "expected"),
    [
        (["onFailure"], "open open close open"),
        (["onPermanentFailure"], "open open close open"),
        (["onFailure", "onPermanentFailure"], "open open open open close open open"),
        (["onFailure", "onSuccess"], "close open open close close open"),
        (["alert"], "open close open"),
    ],
)
@virtual
async def test_the_first_success_closes_the_incident(hooks, expected):
    async with World(dict.fromkeys(hooks, PAGER)).running() as world:
        await world.start()
        await world.run(True, False, False, True, True, False)
    assert world.pages == expected.split()


@virtual
async def test_the_success_of_a_late_run_closes_the_incident():
    async with World(
        {"onLate": PAGER, "sla": {"maxRuntimeSeconds": 5}, "schedule": "0 8 * * *"}, lasts=150
    ).running() as world:
        await world.start()
        await world.run(True, True, True, True)
    assert world.pages == ["open", "close"]


@virtual
async def test_another_reporter_of_a_failure_hook_hears_of_no_success():
    async with World({"onFailure": {"report": {"shell": {"command": "true"}}}}).running() as world:
        await world.start()
        await world.run(False, True)
    assert world.pages == ["open"]


@pytest.mark.parametrize(("election", "state", "successor"), [(None, "local", "a"), ("claims", "shared", "b")])
@virtual
async def test_a_successor_closes_the_incident(election, state, successor):
    async with World({"onFailure": PAGER}, election=election, state=state).running() as world:
        first = await world.start("a", wait=5)
        if successor == "b":
            await world.start("b")
        await world.run(False)
        await first.stop()
        if successor == "a":
            await world.start("a")
        await world.run(True, True)
    assert world.pages == ["open", "close"]


@pytest.mark.parametrize(("state", "is_restarted"), [(None, False), ("local", True)])
@virtual
async def test_with_gossip_the_node_of_the_failure_closes_the_incident(state, is_restarted):
    async with GossipWorld({"onFailure": PAGER}, state=state, interval=5).running() as world:
        await world.start_all()
        await world.run(False)
        (failed,) = world.starts
        if is_restarted:
            await world.up[failed.node].stop()
        else:
            world.network.cut(failed.node, NAMES, silent=False)
        await world.run(True)
        if is_restarted:
            await world.start(failed.node)
        else:
            world.network.heal()
        await anyio.sleep(25)
    assert [start.node == failed.node for start in world.starts] == [True, False]
    assert world.pages == ["open", "close"]


@pytest.mark.parametrize(
    ("refused", "results", "expected"),
    [("open", [False, True], "open close"), ("close", [False, True, False], "open close open")],
)
@virtual
async def test_an_outage_of_the_service_keeps_the_order(refused, results, expected):
    async with World({"onFailure": PAGER}).running() as world:
        await world.start()
        world.refuses = lambda action: action == refused
        await world.run(*results)
        await world.nodes[0].reload({**world.jobs[0], "schedule": "@manual"})
        world.refuses = lambda action: False
        await anyio.sleep(MINUTE)
        assert world.pages == expected.split()


@pytest.mark.rotate("hook")
@pytest.mark.parametrize("hook", ["onFailure", "alert", "onSuccess"])
@pytest.mark.parametrize("recipients", ["ops grey", "grey", "gone grey", "ops gone grey slow"])
@virtual
async def test_a_deferred_recipient_gets_the_mail_later_and_the_others_once(monkeypatch, hook, recipients):
    section = {"from": "cron@x", "to": ", ".join(f"{name}@x" for name in recipients.split()), "body": "text"}
    world, got = World({hook: {"report": {"mail": section}}, "schedule": "0 8 * * *"}), []

    async def send(message, *, recipients, **options):
        waited = world.clock.now().wall - DUE
        codes = {"gone@x": 550} | {name: 450 for name, delay in (("grey@x", 100), ("slow@x", 400)) if waited < delay}
        refused = {name: aiosmtplib.SMTPResponse(codes[name], "no") for name in recipients if name in codes}
        if len(refused) == len(recipients):
            errors = [aiosmtplib.SMTPRecipientRefused(reply.code, "no", name) for name, reply in refused.items()]
            raise aiosmtplib.SMTPRecipientsRefused(errors)
        got.extend(name.removesuffix("@x") for name in recipients if name not in refused)
        return refused, "queued"

    monkeypatch.setattr(aiosmtplib, "send", send)
    async with world.running():
        node = await world.start()
        await world.run(*[hook == "onSuccess"] * 12)
        undelivered = node.snapshot().undelivered
    assert got == [name for name in recipients.split() if name != "gone"]
    assert ["refuses gone@x (550)" in each.error for each in undelivered] == [True] * ("gone" in recipients)


@virtual
async def test_a_deferred_mail_that_nobody_has_follows_a_corrected_address(monkeypatch):
    def configure(address):
        return {"onFailure": {"report": {"mail": {"from": "cron@x", "to": address}}}, "schedule": "0 8 * * *"}

    async def send(message, *, recipients, **options):
        if recipients == ["ops@typo"]:
            raise aiosmtplib.SMTPRecipientsRefused([aiosmtplib.SMTPRecipientRefused(450, "no domain", "ops@typo")])
        got.extend(recipients)
        return {}, "queued"

    got = []
    monkeypatch.setattr(aiosmtplib, "send", send)
    async with World(configure("ops@typo")).running() as world:
        node = await world.start()
        await world.run(False)
        await node.reload({**world.jobs[0], **configure("ops@x")})
        await anyio.sleep(MINUTE)
    assert got == ["ops@x"]


@pytest.mark.rotate("hooks")
@pytest.mark.parametrize("hooks", [["onFailure"], ["alert"], ["onFailure", "alert"]])
@pytest.mark.parametrize("command", [RerunOccurrence("pay", DUE), DismissOccurrences("pay", DUE, DUE, "gone")])
@virtual
async def test_an_incident_closes_only_when_nothing_is_undone(hooks, command):
    async with World({"onMissed": "run-all", **dict.fromkeys(hooks, PAGER)}, state="local").running() as world:
        node = await world.start()
        await world.run(False, True, True)
        assert set(world.pages) == {"open"}
        await node.do(command)
        await anyio.sleep(10)
        assert world.pages[-1] == "close"


@pytest.mark.parametrize("hook", ["onFailure", "alert"])
@pytest.mark.parametrize("at", [DUE + MINUTE, 0])
@virtual
async def test_a_dismissal_closes_the_incident_of_any_job_unless_it_is_for_an_older_time(hook, at):
    async with World({hook: PAGER}, state="local").running() as world:
        node = await world.start()
        await world.run(False, False)
        await node.do(DismissOccurrences("pay", DUE, DUE, "gone"))
        await anyio.sleep(2)
        assert "close" not in world.pages
        await node.do(DismissOccurrences("pay", at, at, "gone", incident=not at))
        await anyio.sleep(2)
        assert (world.pages[-1], world.pages.count("close")) == ("close", 1)
