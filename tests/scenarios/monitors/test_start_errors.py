"""A start with errors is told once, by a refused start's order and daily limit, and fails ``health --strict``."""

import json
from functools import partial
from types import SimpleNamespace

import anyio
import pytest
from msgspec.structs import replace

from cronstable.api import HealthChange, NotDelivered
from cronstable.config import load
from cronstable_daemon.lifecycle.refusal_record import RefusalRecord
from cronstable_daemon.loading.keep_going import TolerantLoader
from tests.daemons import DUE, Fleet, Node, virtual
from tests.terminal import type_in

BACKUP = {"name": "backup", "command": "backup", "schedule": "* * * * *"}
TIDY = {"name": "tidy", "command": "tidy", "schedule": "@daily"}
TYPO = {"name": "tidy", "command": "tidy", "shedule": "@daily"}


def to(receiver):
    return {"report": {"webhook": {"url": {"value": f"http://127.0.0.1/{receiver}"}}}}


class Container(Node):
    def __init__(self, fleet, name, clock):
        read = partial(load, str(fleet.directory), plugins=fleet.plugins, environ={}, hostname=name, now=DUE)
        self.load = TolerantLoader(read, fleet.plugins)
        super().__init__(fleet, name, clock)

    def make_dependencies(self):
        deps = super().make_dependencies()
        volume = self.fleet.disks.setdefault("volume", deps.seams.node_files)
        return replace(deps, refusal_record=RefusalRecord([volume]), make_notifier=self._make_receiver)

    def _make_receiver(self, provided, settings, host):
        async def send(message):
            name = (await settings.url.reveal(host)).rpartition("/")[2]
            if name in self.fleet.hanging:
                await anyio.sleep_forever()
            if name in self.fleet.down:
                raise ConnectionRefusedError
            if name == "refusing":
                raise NotDelivered("404")
            if isinstance(message, HealthChange) and message.event == "reload_failure":
                self.fleet.told.append(name)
                self.fleet.messages.append(message)

        return SimpleNamespace(send=send)


class Site(Fleet):
    node_class = Container

    def __init__(self, **options):
        super().__init__(state="local", **options)
        self.told, self.down, self.hanging = [], set(), set()

    def write(self, name, *jobs, **keys):
        (self.directory / name).write_text(json.dumps({**keys, "jobs": jobs}, indent=1))

    async def deploy(self):
        if self.nodes and not self.nodes[-1].has_exited:
            await self.nodes[-1].stop()
        return await self.start(f"container-{len(self.nodes)}", wait=10)


SHARED, DEFAULTS = {"sharedDefaults": {"alert": to("shared")}}, {"defaults": {"alert": to("defaults")}}
UNSET = {"report": {"webhook": {"url": {"fromEnvVar": "UNSET"}}}}


@pytest.mark.parametrize(
    ("sound", "broken", "told"),
    [
        (DEFAULTS, {}, "defaults"),
        ({}, DEFAULTS, "defaults"),
        ({"job": {"alert": to("job")}}, {}, "job"),
        ({}, {"job": {"onFailure": to("hook")}}, "hook"),
        ({"notify": to("notify"), **SHARED}, DEFAULTS, "notify"),
        ({"notify": {"events": ["node_silence"], **to("notify")}, **SHARED}, {}, "shared"),
        ({"notify": {"events": ["node_silence"], **to("notify")}}, DEFAULTS, "notify"),
        ({"notify": to("refusing")}, DEFAULTS, "defaults"),
        ({"notify": UNSET}, DEFAULTS, "defaults"),
        ({"notify": {"minDuration": "2m"}}, DEFAULTS, "defaults"),
    ],
)
@virtual
async def test_the_best_destination_gets_one_message(sound, broken, told):
    async with Site().running() as site:
        for name, job, keys in (("a.yaml", BACKUP, dict(sound)), ("b.yaml", TYPO, dict(broken))):
            site.write(name, job | keys.pop("job", {}), **keys)
        await site.start()
        await site.wait_until(700)
        assert site.told == [told]
        assert "b.yaml:" in site.messages[0].detail


@pytest.mark.parametrize(
    ("fault", "receivers", "told"),
    [("down", {"notify"}, "shared"), ("hanging", {"notify"}, "shared"), ("down", {"notify", "shared"}, None)],
)
@virtual
async def test_a_receiver_that_is_away_delays_no_job_and_doubles_no_message(fault, receivers, told):
    async with Site().running() as site:
        site.write("a.yaml", BACKUP, notify=to("notify"), **SHARED)
        site.write("b.yaml", TYPO)
        setattr(site, fault, receivers)
        await site.start()
        await site.wait_until(20)
        assert site.told == ([told] if told else [])
        assert site.starts[0].when == pytest.approx(DUE, abs=0.1)
        setattr(site, fault, set())
        await site.wait_until(1000)
        assert len(site.told) == 1


@virtual
async def test_new_containers_send_nothing_for_a_day_unless_the_errors_change_or_come_back():
    async with Site().running() as site:
        site.write("a.yaml", BACKUP, **SHARED)
        site.down = {"shared"}
        for count in range(4):
            site.write("b.yaml", *({**TIDY, "name": f"new-{i}"} for i in range(count)), TYPO)  # The error moves.
            await site.deploy()
            site.down = set()
        await anyio.sleep(400)
        assert len(site.told) == 1, "the first container could not deliver it"

        site.write("c.yaml", TYPO | {"name": "other"})
        await site.deploy()
        assert len(site.told) == 2

        site.write("b.yaml", TIDY)
        site.write("c.yaml")
        await anyio.sleep(70)
        site.write("b.yaml", TYPO)
        site.write("c.yaml", TYPO | {"name": "other"})
        node = await site.deploy()
        assert len(site.told) == 3

        await node.stop()
        await anyio.sleep(86_400)
        await site.deploy()
        assert len(site.told) == 4


@virtual
async def test_a_cluster_tells_of_a_missing_user_once_and_again_if_it_is_missing_after_a_repair():
    async with Site(election="claims").running() as site:
        site.state = "shared"
        sections = {"cluster": site.locate_election(), "state": site.locate_state(), **DEFAULTS}
        for keys, count in [({"user": "no-such-user"}, 1), ({}, 1), ({"user": "no-such-user"}, 2)]:
            site.write("a.yaml", TIDY | keys, **sections)
            nodes = [await site.start(name) for name in "ab"]
            await anyio.sleep(330 if keys else 10)
            assert len(site.told) == count
            for node in nodes:
                await node.stop()


@virtual
async def test_the_message_names_more_files_than_it_has_lines_for():
    async with Site().running() as site:
        site.write("a.yaml", BACKUP, **DEFAULTS)
        names = [f"team-{i}.yaml" for i in range(13)]
        for name in names:
            site.write(name, TYPO)
        await site.deploy()
        assert [name for name in names if name not in site.messages[0].detail] == []


@virtual
async def test_only_strict_fails_and_only_while_jobs_are_left_out():
    async with Site().running() as site:
        site.write("a.yaml", BACKUP, {**BACKUP, "name": "old", "user": "no-such-user"})
        site.write("b.yaml", TYPO)
        node = await site.deploy()
        codes = [(await type_in(node, f"health {option}")).code for option in ("--live", "", "--strict")]
        assert codes == [0, 0, 1]
        assert "errors in the files have left out some jobs" in str(await type_in(node, "health --strict"))
        for job in (TIDY, TYPO):  # After an invalid edit, the file's last valid version is in force.
            site.write("b.yaml", job)
            await anyio.sleep(70)
            assert await type_in(node, "health --strict") == (0, "ready\n")
