"""``alert.groupInterval``, with whole daemons on virtual time. A second stands for about ten."""

import re

import anyio
import pytest
from msgspec.structs import replace

from cronstable.api import NotDelivered, template_variables
from cronstable_daemon.builtin.mailto import OwnerMail
from tests.daemons import DUE, Fleet, virtual
from tests.setups import Containers, Etcd, GossipCluster, Guide, OneMachine, Split
from tests.terminal import type_in

INTERVAL = 60
NIGHT = 240
NAMES = [f"sync-{number:02}" for number in range(30)]
ERROR = "provider.example answers 503"


def chat(room="ops", **keys):
    return {"webhook": {"url": {"value": f"https://chat.invalid/{room}"}, **keys}}


def job(name, second=0, minutes="0", *, report=None, alert=(), **keys):
    section = {"groupInterval": INTERVAL, "report": report or chat(), **dict(alert)}
    return {"name": name, "command": name, "schedule": f"{second} {minutes} 8 * * * *", "alert": section, **keys}


def trio(**keys):
    return [job(name, second, **keys) for second, name in enumerate("xyz")]


def later(*values):
    return pytest.param(*values, marks=pytest.mark.release)


class Room:
    """The notifier of one section. It adds the variables of each message to ``fleet.read``."""

    def __init__(self, node, name):
        self.node, self.name = node, name

    async def send(self, message):
        await self.post(self.name, message)

    async def post(self, room, message):
        fleet = self.node.fleet
        if room in fleet.down:
            raise NotDelivered("down", retry=True)
        if not self.node.is_dead:
            fleet.read.append(template_variables(message) | {"room": room, "second": fleet.clock.now().wall - DUE})


class ChatAndPager(Room):
    send_to = close_incident = Room.post

    async def list_receivers(self):
        return ["ops", "pager"]

    async def is_pager(self, receiver):
        return receiver == "pager"


def make_site(setup, *jobs, **keys):
    """Return a site on which all jobs fail."""

    class ChatNode(setup.node_class):
        def make_dependencies(self):
            return replace(super().make_dependencies(), make_notifier=self.make_room)

        def make_room(self, provided, settings, host):
            name = provided.descriptor.name
            if name == "apprise":
                return ChatAndPager(self, name)
            if name == "mailto":
                return OwnerMail(Room(self, name), Room(self, name))
            return Room(self, settings.url.value.rpartition("/")[2] if name == "webhook" else name)

    def script(process):
        process.stderr = f"{ERROR}\n".encode() if process.exit_code else b""

    site = setup(*jobs, **keys)
    site.node_class, site.script, site.read, site.down = ChatNode, script, [], set()
    site.failing = {each["name"] for each in jobs}
    return site.running()


def list_told(site, room="ops"):
    return [" ".join(each["jobs"]) for each in site.read if each["room"] == room]


def find_command(message):
    return message["short_message"].splitlines()[-1].removeprefix("to repair: cronstable ")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("setup", "is_killed"),
    [
        (OneMachine, True),
        (Guide, True),
        *(later(setup, False) for setup in (OneMachine, Guide, GossipCluster)),
        *(later(setup, True) for setup in (Etcd, Split, Containers, GossipCluster)),
    ],
)
@virtual
async def test_two_bad_nights_and_their_repair_send_at_most_eight_messages(setup, is_killed):
    keys = {"onMissed": "run-all", "alert": {"repeatAfter": NIGHT, "onMissed": True}}
    async with make_site(setup, *(job(name, 2 * index, "0,4", **keys) for index, name in enumerate(NAMES))) as site:
        await site.start_all()
        if is_killed:
            await site.wait_until(59)
            (leader := await site.wait_for_leader()).kill()
            await site.restart(leader)
        await site.wait_until(NIGHT + 150)
        site.failing.clear()
        result = await type_in(await site.wait_for_leader(), find_command(site.read[1]))
        assert result.code == 0, result.text
        await anyio.sleep(INTERVAL + 30)
        assert len(site.read) <= 8
        assert site.read[0]["second"] < 1
        for kind in "failing", "reminder", "recovered":
            texts = " ".join(each["short_message"] for each in site.read if each["alert"] == kind)
            assert set(re.findall(r"sync-\d+", texts)) == set(NAMES), kind


@virtual
async def test_a_group_has_causes_first_and_its_command_repairs_only_its_team():
    child = {"name": "send", "command": "send", "after": ["z"]}
    others = [job(name, 5, report=chat("data")) for name in ("p", "q", "r")]
    async with make_site(OneMachine, *trio(), child, *others) as site:
        [node] = await site.start_all()
        await site.wait_until(INTERVAL + 10)
        first, group = (each for each in site.read if each["room"] == "ops")
        assert first["subject"] == "Cron job 'x' has failed"
        assert (group["subject"], round(group["second"])) == ("2 cron jobs have failed: z, y", INTERVAL)
        assert group["short_message"].splitlines() == [
            "2 jobs have failed: z, y",
            "  reason: exit 1",
            f"  error: {ERROR}",
            "  since: 2027-01-15 08:00:01 UTC",
            "  blocks: send",
            "also still failing: x",
            "to repair: cronstable rerun --to-repair x z y",
        ]
        assert list_told(site, "data") == ["p", "q r"]
        site.failing, site.starts = set(), []
        assert (await type_in(node, find_command(group))).code == 0
        assert sorted(each.job for each in site.starts) == ["send", "x", "y", "z"]


@pytest.mark.parametrize(
    ("repaired", "advice"),
    [
        ("x y z", ["to list the repairs: cronstable audit --to-repair"]),
        (
            "y z",
            [
                "not repaired by the command below: board; see `cronstable audit --to-repair`",
                "to repair: cronstable rerun --to-repair x",
            ],
        ),
    ],
)
@virtual
async def test_a_repaired_job_names_the_child_that_waits_for_another_team(repaired, advice):
    parents = {"charge": ["z"], "report": ["warehouse"], "board": ["report", "z"]}
    children = [
        {"name": name, "command": name, "after": after, "onMissed": "run-all"} for name, after in parents.items()
    ]
    jobs = [*trio(onMissed="run-all"), job("warehouse", 2, report=chat("data"))]
    async with make_site(OneMachine, *jobs, *children) as site:
        [node] = await site.start_all()
        await site.wait_until(INTERVAL + 10)
        site.failing.clear()
        await type_in(node, f"rerun --to-repair {repaired}")
        await site.wait_until(3 * INTERVAL)
        lines = site.read[-1]["short_message"].splitlines()
        assert lines[:4] == [
            "1 job is done, but a job after it is not: z",
            "  not done: board",
            "  reason: report has no result",
            "  needs a repair of: warehouse",
        ]
        assert lines[-len(advice) :] == advice
        assert "charge" not in site.read[-1]["message"]


@virtual
async def test_a_group_of_one_is_the_ordinary_message_and_a_recovery_delays_no_failure():
    async with make_site(OneMachine, job("x"), job("y", 1), job("z", 0, "3")) as site:
        [node] = await site.start_all()
        await site.wait_until(170)
        site.failing.remove("x")
        await type_in(node, "rerun x")
        await site.wait_until(240)
        assert [(round(each["second"]), each["subject"]) for each in site.read] == [
            (0, "Cron job 'x' has failed"),
            (60, "Cron job 'y' has failed"),
            (180, "Cron job 'z' has failed"),
            (232, "Cron job 'x' has recovered"),
        ]


@virtual
async def test_a_failure_is_told_although_the_job_has_recovered_within_the_interval():
    async with make_site(OneMachine, job("x"), job("y", "1,30")) as site:
        await site.start_all()
        await site.wait_until(10)
        site.failing.clear()
        await site.wait_until(INTERVAL + 1)
        _, group = site.read
        assert (group["subject"], group["success"]) == ("1 cron job failed and has recovered: y", True)
        assert ERROR in group["message"]
        assert "repair" not in group["message"]


@virtual
async def test_the_recoveries_go_out_when_the_last_job_of_the_destination_is_repaired():
    async with make_site(OneMachine, *trio(), job("other", report=chat("data"))) as site:
        [node] = await site.start_all()
        await site.wait_until(INTERVAL + 1)
        site.failing.clear()
        for name in "xyz":
            assert list_told(site) == ["x", "y z"]
            await type_in(node, f"rerun {name}")
            await anyio.sleep(5)
        assert site.read[-1]["subject"] == "3 cron jobs have recovered: x, y, z"
        assert site.read[-1]["message"] == "Recovered after 3 failures in all since 2027-01-15 08:00 UTC: x, y, z\n"


@pytest.mark.rotate("setup")
@pytest.mark.parametrize("setup", [Fleet, OneMachine])
@virtual
async def test_a_stop_sends_the_group_once(setup):
    async with make_site(setup, *trio()) as site:
        node = await site.start()
        await site.wait_until(10)
        await node.stop()
        await site.start()
        await site.wait_until(INTERVAL + 40)
        assert list_told(site) == ["x", "y z"]


@pytest.mark.parametrize(
    ("setup", "keys"),
    [later(Guide, {}), (Fleet, {"election": "claims"}), (GossipCluster, {}), later(Containers, {}), later(Etcd, {})],
)
@virtual
async def test_the_group_of_a_leader_that_never_returns_is_sent(setup, keys):
    jobs = [job(name, index) for index, name in enumerate(NAMES[:5])]
    async with make_site(setup, *jobs, **keys) as site:
        nodes = [await site.start(name) for name in "abc"]
        await site.wait_until(40)
        next(node for node in nodes if node.leads).kill()
        await site.wait_until(200)
        assert set(" ".join(list_told(site)).split()) == set(NAMES[:5])
        assert len(site.read) <= 3


MAIL = {"mail": {"from": "cron@example.org", "to": "ops@example.org"}}
APPRISE = {"apprise": {"url": {"fromEnvVar": "PATH"}}}


@pytest.mark.parametrize(
    ("edited", "expected"),
    [
        (trio(description="edited"), [(60, "ops", "y z")]),
        (trio(alert={"groupInterval": 0}), [(10, "ops", "y z")]),
        (trio(alert={"enabled": False}), [(12, "ops", "x y z")]),  # The last message replaces the group.
        (trio(report=chat("new")), [(10, "new", "y z")]),
        (trio(report=MAIL), [(10, "mail", "y z")]),
        (trio(report=chat(body='"{{ name }}"')), [(10, "ops", "y"), (10, "ops", "z")]),
        ([*trio()[:2], job("z", 2, report=chat("new"))], [(10, "new", "z"), (10, "ops", "y")]),
        ([*trio()[:2], job("zz", 2, command="z")], [(60, "ops", "y zz")]),
        (trio()[:2], [(60, "ops", "y z")]),
    ],
)
@virtual
async def test_a_waiting_group_follows_a_reload(edited, expected):
    async with make_site(OneMachine, *trio()) as site:
        [node] = await site.start_all()
        await site.wait_until(10)
        await node.reload(*edited)
        await site.wait_until(INTERVAL + 30)
        found = [(round(each["second"]), each["room"], " ".join(each["jobs"])) for each in site.read[1:]]
        assert sorted(found) == expected
        if edited == trio(alert={"enabled": False}):
            assert "were edited, so their alerts end" in str(site.read[1])
        elif len(found) == 1:
            site.failing.clear()
            assert (await type_in(node, find_command(site.read[1]))).code == 0


@pytest.mark.parametrize("report", [chat(), APPRISE])
@virtual
async def test_a_destination_that_was_down_gets_each_job_once(report):
    async with make_site(OneMachine, *trio(report=report)) as site:
        site.environ["PATH"] = "/bin"
        await site.start_all()
        await site.wait_until(10)
        site.down.add("ops")
        await site.wait_until(500)
        site.down.clear()
        await site.wait_until(800)
        assert list_told(site) == ["x", "y z"]


@virtual
async def test_a_long_interval_repeats_nothing_and_pages_do_not_wait():
    report = APPRISE | {"shell": {"command": "page-someone"}}
    async with make_site(OneMachine, *trio(report=report, alert={"groupInterval": "10m"})) as site:
        site.environ["PATH"] = "/bin"
        await site.start_all()
        for second, in_chat in (3, ["x"]), (599, ["x"]), (1000, ["x", "y z"]):
            await site.wait_until(second)
            assert list_told(site, "pager") == list_told(site, "shell") == ["x", "y", "z"]
            assert list_told(site) == in_chat


@pytest.mark.release
@pytest.mark.parametrize("keys", [{"state": "shared"}, {"state": None}])
@virtual
async def test_a_thousand_failures_outlast_their_leader(keys):
    names = {f"sync-{number:04}" for number in range(1000)}
    async with make_site(Fleet, *map(job, sorted(names)), election="claims", **keys) as site:
        leader, _ = await site.start("a"), await site.start("b")
        await site.wait_until(40)
        leader.kill()
        await site.wait_until(200)
        assert {name for each in site.read for name in each["jobs"]} == names
        assert len(site.read) <= 8
        assert all(len(each["subject"] + each["short_message"]) < 2000 for each in site.read)


@virtual
async def test_a_group_tells_removed_jobs_from_disabled_ones():
    jobs = [job(name) for name in "abcd"]
    async with make_site(OneMachine, *jobs) as site:
        node = await site.start()
        await site.wait_until(INTERVAL + 10)
        await node.reload({**jobs[0], "enabled": False}, {**jobs[1], "enabled": False})
        await site.wait_until(3 * INTERVAL)
    assert sorted(site.read[-1]["message"].splitlines()) == [
        "2 jobs were disabled, so their alerts end: a, b",
        "2 jobs were removed, so their alerts end: c, d",
    ]
