"""A pause names the pause that it shortens and the children that it stops. A team cannot end a protected pause."""

import math
from unittest.mock import patch

import anyio
import pytest

from cronstable.api import Actor, Pause, PauseJobs, Refused, Resume, ResumeJobs
from cronstable_daemon.cli.remote import control
from tests.daemons import DUE, virtual
from tests.scenarios.access.sites import CONTROL, SITES, StoreSite, job
from tests.setups import SETUPS, GossipCluster, Guide, OneMachine
from tests.terminal import type_in

TOKENS = {"ops": CONTROL, "web": {**CONTROL, "jobs": ["web-*"]}}
JOBS = job("web-sync", "0 8 * * *", tags=["web"]), job("zebra", "0 8 * * *", tags=["web"])
FREEZE = {"all": True, "durationSeconds": 7200, "note": "migration"}
SELECTIONS = [{"all": True}, {"patterns": ["web-*"]}, {"jobs": ["web-sync"]}, {"tags": ["web"]}]
TEAM = Actor("web", "api", limited=True)
IN_CI = (Guide, GossipCluster, OneMachine)


@pytest.mark.rotate("kind")
@pytest.mark.parametrize("kind", SITES)
@virtual
async def test_another_node_at_once_names_the_pause_that_a_team_shortens(kind):
    async with SITES[kind](*JOBS, tokens=TOKENS).running() as site:
        one, other, *_ = await site.start_all()
        await site.wait_until(-5)
        requests = [(f"/{verb}", body) for verb in ("pause", "resume") for body in SELECTIONS]
        for path, body in (*requests, ("/jobs/web-sync/pause", {}), ("/jobs/web-sync/resume", {})):
            await site.ask(one, "ops", "/pause", FREEZE)
            answer = await site.ask(other, "web", path, body)
            assert [(each["jobs"], each["by"]) for each in answer.json["shortens"]] == [(["web-sync"], "ops")]
            assert "(migration)" in answer.json["warning"]
            assert "zebra" not in answer.text
            await site.ask(one, "ops", "/pause", FREEZE | {"protect": True})
            answer = await site.ask(other, "web", path, body)
            assert (answer.status, "(migration)" in answer.text, "zebra" in answer.text) == (409, True, False)
            await site.ask(other, "ops", "/resume", {"all": True})
            assert not other.snapshot().paused
        assert (await site.ask(one, "web", "/pause", FREEZE | {"protect": True})).status == 409


@pytest.mark.rotate("setup")
@pytest.mark.parametrize(
    "setup", [each if each in IN_CI else pytest.param(each, marks=pytest.mark.release) for each in SETUPS]
)
@virtual
async def test_protection_outlasts_longer_pauses_and_a_restart(setup):
    async with setup(*JOBS).running() as site:
        await site.start_all()
        node = await site.wait_for_leader()
        await node.do(Pause("web-sync", DUE + 120, "migration", by="ops", protect=True))
        for extra in range(20):
            await node.host.do(Pause("web-sync", DUE + 9000 + extra), TEAM)
        await site.restart(node)
        node = site.nodes[-1]
        for command in (Resume("web-sync"), ResumeJobs((), ("web-*",)), Pause("web-sync", DUE + 119)):
            assert "by ops until 2027-01-15T08:02:00Z (migration)" in (await node.host.do(command, TEAM)).reason
        await site.wait_until(121)
        assert not isinstance(await node.host.do(Resume("web-sync"), TEAM), Refused)
        assert ([each.job for each in site.starts], dict(node.snapshot().paused)) == (["zebra"], {})


@virtual
async def test_a_resume_on_a_node_that_has_missed_the_protected_pause_has_no_effect():
    async with GossipCluster(*JOBS).running() as site:
        await site.start_all()
        leader = await site.wait_for_leader()
        cut_off = next(each for each in site.nodes if each is not leader)
        site.disconnect(cut_off)
        await leader.do(PauseJobs((), ("*",), DUE + 7200, protect=True))
        assert (await cut_off.host.do(Resume("web-sync"), TEAM)).confirmed is False
        site.reconnect_all()
        await site.wait_until(60)
        assert all("web-sync" in each.snapshot().paused for each in site.nodes)
        assert not site.starts


@virtual
async def test_only_a_terminal_asks_and_only_before_it_shortens():
    async with StoreSite(*JOBS, tokens=TOKENS, election=None, state=None).running() as site:
        node = await site.start()
        for options, is_terminal, reply, until, words, is_changed in [
            ("--for 3s", True, False, DUE + 7200, "shortens", False),
            ("--for 3s", True, True, DUE + 7200, "shortens", True),
            ("--for 3s -y", True, False, DUE + 7200, "shortens", True),
            ("--for 3s", False, False, DUE + 7200, "shortens", True),
            ("--for 3h", True, False, DUE + 7200, "takes the place of", True),
            ("--for 30d", True, False, math.inf, "until further notice", False),
        ]:
            await node.do(Pause("web-sync", until, "\x1b[2Jmigration", by="ops"))
            with patch.object(control, "can_ask", return_value=is_terminal), patch("click.confirm", return_value=reply):
                code, text = await type_in(node, f"pause web-sync {options}")
            assert (text.count(words), "\x1b" in text) == (1, False), text
            assert (code == 0, node.snapshot().paused["web-sync"].until != until) == (is_changed, is_changed)


@pytest.mark.rotate("setup")
@pytest.mark.parametrize("setup", IN_CI)
@virtual
async def test_maintenance_of_all_jobs_keeps_the_own_pause_of_each_job(setup):
    async with setup(*JOBS, job("own", "0 8 * * *")).running() as site:
        await site.start_all()
        node = await site.wait_for_leader()
        await node.host.do(Pause("web-sync", DUE + 9000, "bank", by="web"), TEAM)
        await type_in(node, "pause own --for 30m")
        await type_in(node, "pause --all --for 8h")  # The next pause for all jobs replaces it.
        code, text = await type_in(node, "pause --all --protect --for 1h")
        assert (code, "paused 2 of 3 jobs" in text, "the pause of web-sync by web" in text) == (0, True, True)
        await site.restart(node)
        node = await site.wait_for_leader()
        assert isinstance(await node.host.do(Resume("web-sync"), TEAM), Refused)
        for words in ("resumed 1 of 3 jobs", "resumed 0 of 2 jobs"):  # A script may repeat an unconfirmed resume.
            code, text = await type_in(node, "resume --all")
            assert (code, words in text, "`cronstable resume web-sync own`" in text) == (0, True, True)
        await site.restart(node)
        await site.wait_until(40)
        for each in site.running_nodes:
            paused = each.snapshot().paused
            assert (set(paused), paused["web-sync"].until) == ({"own", "web-sync"}, DUE + 9000)
        assert not isinstance(await site.nodes[-1].host.do(Resume("web-sync"), TEAM), Refused)


@virtual
async def test_only_a_yes_lets_a_command_for_all_jobs_end_a_longer_pause_but_a_lone_resume_ends_all():
    async with OneMachine(*JOBS).running() as site:
        node = await site.start()
        for line, is_terminal, reply, is_kept in [
            ("resume --all", False, None, False),
            ("resume --all", True, False, True),
            ("resume --all", True, True, False),
            ("pause --all", True, None, True),
            ("resume --all", True, None, True),
            ("resume --all", False, None, False),  # The job was paused after the end of the maintenance.
            ("pause --all", False, None, True),
            ("resume --all --yes", True, None, False),
            ("resume --all", False, None, False),
            ("pause --all --yes", False, None, False),
        ]:
            await anyio.sleep(1)
            await node.do(Pause("web-sync", DUE + 9000, by="web"))
            await anyio.sleep(1)
            with patch.object(control, "can_ask", return_value=is_terminal), patch("click.confirm") as confirm:
                confirm.return_value = reply
                text = (await type_in(node, line)).text
            assert (confirm.called, text.count("the pause of web-sync")) == (reply is not None, 1), line
            pause = node.snapshot().paused.get("web-sync")
            assert (pause is not None and pause.by == "web") == is_kept, line


@pytest.mark.parametrize(("own_pause_at", "is_kept"), [(-5, True), (30, False)])
@virtual
async def test_a_late_resume_keeps_only_the_pauses_from_before_the_end_of_the_maintenance(own_pause_at, is_kept):
    async with OneMachine(*JOBS).running() as site:
        node = await site.start()
        await node.do(PauseJobs((), ("*",), DUE + 20, keep_others=True))
        await site.wait_until(own_pause_at)
        await type_in(node, "pause zebra")
        await site.wait_until(40)
        await site.restart(node)
        node = site.nodes[-1]
        await type_in(node, "resume --all")
        assert ("zebra" in node.snapshot().paused) == is_kept


@virtual
async def test_a_team_that_pauses_all_its_jobs_keeps_a_longer_pause_and_hears_only_of_its_own_jobs():
    async with StoreSite(*JOBS, tokens=TOKENS, election=None, state=None).running() as site:
        node = await site.start()
        await site.ask(node, "ops", "/pause", FREEZE)
        for path in ("/pause", "/resume"):
            answer = await site.ask(node, "web", path, {"all": True, "keepOthers": True})
            assert [each["jobs"] for each in answer.json["keeps"]] == [["web-sync"]]
        await site.ask(node, "web", "/pause", {"all": True, "keepOthers": True})
        plan = await site.ask(node, "ops", "/resume", {"all": True, "keepOthers": True, "dryRun": True})
        assert [(each["jobs"], each["by"]) for each in plan.json["keeps"]] == [(["web-sync"], "web")]
        assert {each.by for each in node.snapshot().paused.values()} == {"ops"}
        assert (await site.ask(node, "ops", "/resume", {"jobs": ["zebra"], "keepOthers": True})).status == 400


@virtual
async def test_the_log_names_a_pause_once():
    async with OneMachine(job("often", "*/5 * * * * * *")).running() as site:
        node = await site.start()
        await node.do(Pause("often", DUE + 600, "disk\nswap"))
        await site.wait_until(0)
        lines = [each.getMessage() for each in node.log_records if each.levelname == "INFO"]
        assert [each for each in lines if "paused" in each] == [
            "job often is paused until 2027-01-15T08:10:00Z (disk\\nswap)"
        ]


@virtual
async def test_a_pause_names_the_children_that_stop_and_their_why_names_the_pause():
    children = [
        job("web-child", None, after="web-sync"),
        job("web-later", "1 8 * * *", after="web-child"),
        job("web-cleanup", None, after=[{"job": "web-sync", "when": "always"}]),
        job("zebra", None, after="web-child"),
    ]
    async with StoreSite(JOBS[0], *children, tokens=TOKENS).running() as site:
        nodes = await site.start_all()
        assert "after it: web-child, web-later, zebra\n" in (await type_in(nodes[0], "pause web-sync")).text
        answer = await site.ask(nodes[0], "web", "/jobs/web-sync/pause", {"note": "deployment"})
        assert (answer.json["blocks"], answer.json["hidden_blocks"]) == (["web-child", "web-later"], 1)
        assert "zebra" not in answer.text
        assert "the pause of web-sync by web until" in (await type_in(nodes[0], "why web-later")).text
        await site.wait_until(20)
        await nodes[0].do(Resume("web-sync"))
        await site.wait_until(80)
        assert [each.job for each in site.starts] == ["web-cleanup"]
        for node in nodes:
            for name in ("web-child", "web-later"):
                assert "web-sync was paused by web (deployment)" in (await type_in(node, f"why {name}")).text


@virtual
async def test_a_tag_pauses_more_jobs_than_one_command_takes():
    many = [job(f"web-{index:0>90}", "@yearly", tags=["many"]) for index in range(120)]
    async with StoreSite(*JOBS, *many, tokens=TOKENS).running() as site:
        node = await site.start()
        for line in ("pause --tag none", "pause --tag ''", "pause --tag many zebra", "pause --tag many --all"):
            assert ((await type_in(node, line)).code > 0, len(node.snapshot().paused)) == (True, 0)
        await type_in(node, f"pause {many[-1]['name']} --for 2h --protect")
        assert (await site.ask(node, "web", "/pause", {"tags": ["many"]})).status == 409
        assert len(node.snapshot().paused) == 1
        for verb, count in (("pause", 120), ("resume", 0)):
            code, text = await type_in(node, f"{verb} --tag many --strict")
            assert (code, "120 jobs" in text, len(node.snapshot().paused)) == (0, True, count), text
