"""A daemon with ``--keep-going`` runs the other jobs, says what it lacks, and later finds the missed times."""

import json
from functools import partial

import pytest

from cronstable.api import Done, Pause, template_variables
from cronstable.config import Config, load
from cronstable.config.validation import accounts
from cronstable.model.config_faults import BEGINNINGS, ReloadCause
from cronstable_daemon.loading.keep_going import TolerantLoader
from tests.daemons import DUE, REPORT, Fleet, Node, virtual
from tests.terminal import type_in

TYPO = "jobs:\n  - name: [\n"


def make_jobs(name, schedule, **keys):
    return json.dumps({"jobs": [{"name": name, "command": name, "schedule": schedule, **keys}]})


class TolerantNode(Node):
    is_mail_down = False

    def __init__(self, fleet, name, clock):
        def read(**options):
            now = clock.now().wall
            return load(str(fleet.directory), plugins=fleet.plugins, environ={}, hostname=name, now=now, **options)

        self.load = TolerantLoader(read, fleet.plugins) if fleet.keep_going else read
        super().__init__(fleet, name, clock)

    async def send(self, message):
        if self.is_mail_down:
            raise ConnectionRefusedError
        await super().send(message)


class Site(Fleet):
    """One machine with real files. As after ``init``, it has one shared alert and no ``notify``."""

    node_class, keep_going = TolerantNode, True

    def __init__(self, state="local"):
        super().__init__(state=state)

    def write(self, name, text):
        main = {"state": {"path": str(self.directory)}, "sharedDefaults": {"alert": REPORT}, **self.sections}
        (self.directory / "main.yaml").write_text(json.dumps(main))
        (self.directory / name).write_text(text)

    def list_times(self, job):
        return [start.at - DUE for start in self.starts if start.job == job]

    def take_events(self):
        found, self.messages = map(template_variables, self.messages), []
        return [each for each in found if str(each["event"]).startswith("reload_")]


@virtual
async def test_a_start_with_a_removed_user_and_a_typo_runs_the_rest_and_names_both(monkeypatch):
    async with Site().running() as site:
        site.write("backup.yaml", make_jobs("backup", "* * * * *"))
        site.write("old.yaml", make_jobs("old", "* * * * *", user="retired"))
        site.write("typo.yaml", TYPO)
        monkeypatch.setattr(TolerantNode, "is_mail_down", True)
        node = await site.start()
        await site.wait_until(10)
        node.is_mail_down = False
        await site.wait_until(400)
        assert (site.list_times("backup")[:2], site.list_times("old")) == ([0, 60], [])
        assert "retired" in node.get_rows("old")[-1].fail_reason
        assert any(getattr(each, "alert", None) and each.job.name == "old" for each in site.messages)
        (event,) = site.take_events()
        assert event["subject"] == "node a can use only a part of its configuration"
        for text in (event["message"], str(await type_in(node, "status"))):
            assert "unknown user `retired`" in text
            assert "typo.yaml:3:" in text
        assert node.logged("reloaded") == []

        site.write("typo.yaml", make_jobs("mended", "* * * * *"))
        await site.wait_until(490)
        assert (site.list_times("mended"), site.take_events()) == ([420, 480], [])
        monkeypatch.setattr(accounts, "find_account", lambda *_: 0)  # No watched file changes.
        await site.wait_until(600)
        assert node.snapshot().reload.ok
        assert [each["event"] for each in site.take_events()] == ["reload_recovery"]


@pytest.mark.parametrize("keys", [{"env_file": "x"}, {"environment": [{"key": "A", "fromFile": "x"}]}], ids=str)
@virtual
async def test_a_job_fails_without_its_file_and_runs_when_that_is_back(keys):
    async with Site().running() as site:
        site.write("a.yaml", make_jobs("job", "* * * * *", **keys))
        node = await site.start()
        await site.wait_until(59)
        assert f"{site.directory}/x" in node.get_rows()[-1].fail_reason
        site.write("x", "A=1")
        await site.wait_until(61)
        assert [(start.at, start.env["A"][-1]) for start in site.starts] == [(DUE + 60, "1")]


@pytest.mark.parametrize("keep_going", [True, False])
@virtual
async def test_files_that_stay_invalid_and_their_repair_reach_the_shared_alert_once(keep_going):
    async with Site().running() as site:
        site.keep_going = keep_going
        site.write("a.yaml", good := make_jobs("job", "5 8 * * *"))
        await site.start()
        site.write("a.yaml", TYPO)
        await site.wait_until(280)
        assert site.take_events() == []
        await site.wait_until(700)
        (event,) = site.take_events()
        assert "a.yaml:3:" in event["message"]
        assert "a restart may fail" in event["message"]
        assert site.list_times("job") == [300]
        site.write("a.yaml", good)
        await site.wait_until(800)
        assert [each["event"] for each in site.take_events()] == ["reload_recovery"]


async def leave_out(site, name, text):
    """Run a job at 08:00, and leave it out at 08:02 and 08:04, with a restart between. Return the last daemon."""
    site.write("other.yaml", make_jobs("other", "* * * * *"))
    site.write(name, text)
    node = await site.start()
    await site.wait_until(30)
    site.write(name, "61 * * * * [\n")
    for second in (150, 250):
        await node.stop()
        node = await site.start()
        await site.wait_until(second)
    return node


@pytest.mark.rotate("state")
@pytest.mark.parametrize("state", ["local", "shared"])
@pytest.mark.parametrize("repair", ["reload", "restart"])
@pytest.mark.parametrize(("schedule", "times"), [("*/2 * * * *", [0, 120, 240]), ("*/4 * * * *", [0, 240])])
@virtual
async def test_the_times_of_a_job_that_was_left_out_are_caught_up(state, repair, schedule, times):
    async with Site(state).running() as site:
        make = partial(make_jobs, "bill", onMissed="run-all")
        node = await leave_out(site, "a.yaml", make("*/2 * * * *"))
        site.write("a.yaml", make(schedule))
        site.write("new.yaml", make_jobs("new", "*/2 * * * *", onMissed="run-all"))
        if repair == "restart":
            await node.stop()
            node = await site.start()
        await site.wait_until(330)
        assert (site.list_times("bill"), site.list_times("new")) == (times, [])
        await node.stop()
        await site.start()
        await site.wait_until(350)
        assert site.list_times("bill") == times
        versions = site.read_stream("roster/versions/a" if state == "shared" else "roster/versions")[-1]["versions"]
        starts = sorted(since for job, since, *_ in versions if job == "bill")
        assert (starts[0] < DUE, len(starts)) == (True, 1 if schedule == "*/2 * * * *" else 2), "it was never removed"


@pytest.mark.parametrize(
    ("name", "text", "job"),
    [("a.yaml", make_jobs("job", "*/2 * * * *"), "job"), ("a.crontab", "*/2 * * * * x\n", "a.crontab:1")],
    ids=["yaml", "crontab"],
)
@virtual
async def test_a_job_that_was_left_out_has_missed_its_times_and_keeps_its_history(name, text, job):
    async with Site().running() as site:
        site.sections["state"] = {"path": str(site.directory), "catchUpWindow": "1m"}
        node = await leave_out(site, name, text)
        assert job in site.read_stream("manifests/a")[-1]["names"], "or the garbage collection deletes its history"
        site.write(name, text)
        await site.wait_until(330)
        rows = [(row.key.scheduled_at - DUE, row.skip_reason) for row in await node.read_rows(job)]
        assert rows == [(120, "downtime"), (0, None)]
        for command in ("audit", f"why {job} 2027-01-15T08:02Z", f"runs {job}"):
            text = (await type_in(node, command)).text
            assert ("its file had errors" in text, "no daemon" in text) == (True, False)


@virtual
async def test_the_commands_say_that_jobs_are_left_out_and_keep_their_work_to_repair():
    async with Site().running() as site:
        site.script = lambda process: setattr(process, "exit_code", 3 if process.at == DUE else 0)
        text = make_jobs("bill", "*/2 * * * *", onMissed="run-all")
        node = await leave_out(site, "a.yaml", text)
        notice = "errors in the files have left out some jobs (bill); `cronstable status` shows the errors"
        for command, code in [("audit", 1), ("audit --to-repair", 1), ("audit --to-repair --digest", 0)]:
            answer = await type_in(node, command)
            assert (answer.code, notice in answer.text) == (code, True), answer
            assert "failed: exit 3; its file has errors: correct them to repair it" in answer.text
        assert (await type_in(node, "audit --since 30s")).code == 1, "its older work is still owed"
        assert (await type_in(node, "audit --since 30s 'o*'")).code == 3
        assert (await type_in(node, "audit --since 30s other")).code == 0
        code, answer = await type_in(node, "why bill")
        assert (code, answer.splitlines()[0]) == (1, "bill is not loaded, because its file has errors.")
        assert "a.yaml:1:1" in answer
        for command in ("runs bill", "run bill", "pause bill --for 1h"):
            assert notice in str(await type_in(node, command)), command

        site.write("a.yaml", text)
        await site.wait_until(330)
        answer = await type_in(node, "audit --to-repair bill")
        assert "left out" not in answer.text
        assert ("cronstable rerun bill" in answer.text, answer.text.splitlines()[-1]) == (True, "1 to repair")


@pytest.mark.parametrize("lines", ["", "0 0 * * * other\n"], ids=["no other crontab", "another crontab"])
@virtual
async def test_the_window_starts_no_paused_time_of_a_job_that_a_reload_brings_back(lines):
    async with Site().running() as site:
        site.write("other.crontab", lines)
        site.write("other.yaml", make_jobs("other", "@manual"))
        files = {"a.yaml": make_jobs("job", "* * * * *"), "a.crontab": "* * * * * paused\n* * * * * free\n"}
        for name, text in files.items():
            site.write(name, text)
        node = await site.start()
        await site.wait_until(10)
        for job in ("job", "a.crontab:1"):
            assert isinstance(await node.do(Pause(job, DUE + 3600)), Done)
        await node.stop()
        for name in files:
            site.write(name, "61 * * * * [\n")
        node = await site.start()
        await site.wait_until(70)
        for name, text in files.items():
            site.write(name, text)
        await site.wait_until(190)
        assert [(start.job, start.at - DUE) for start in site.starts if start.at > DUE] == [
            ("a.crontab:2", second) for second in (60, 120, 180)
        ]
        assert node.logged("the paused command has been edited") == []
        assert {row.skip_reason for row in node.get_rows("job")} == {None, "paused"}


@virtual
async def test_a_job_that_is_disabled_while_another_is_left_out_misses_nothing():
    async with Site().running() as site:
        make = partial(make_jobs, "bill", "*/2 * * * *", onMissed="run-all")
        site.write("a.yaml", make())
        node = await site.start()
        site.write("typo.yaml", TYPO)
        for second, text in [(30, make(enabled=False)), (250, make())]:
            await site.wait_until(second)
            await node.stop()
            site.write("a.yaml", text)
            node = await site.start()
        await site.wait_until(330)
        assert site.list_times("bill") == [0]


@virtual
async def test_an_error_that_stays_does_not_silence_a_later_one():
    async with Site().running() as site:
        site.write("old.yaml", old := make_jobs("old", "@yearly", user="retired"))
        await site.start()
        await site.wait_until(10)
        assert len(site.take_events()) == 1
        site.write("old.yaml", f"# The error moves down.\n{old}")
        await site.wait_until(400)
        assert site.take_events() == []
        site.write("backup.yaml", TYPO)
        await site.wait_until(1200)
        (event,) = site.take_events()
        assert "backup.yaml:3:" in event["message"]


@virtual
async def test_a_reboot_job_of_the_cluster_waits_until_the_job_set_is_known(monkeypatch):
    monkeypatch.setattr(Config, "lacks_env_file", True)
    job = {"name": "migrate", "command": "true", "schedule": "@reboot"}
    async with Fleet(job, election="claims", state="shared").running() as fleet:
        node = await fleet.start()
        await fleet.wait_until(30)
        assert (fleet.starts, len(node.logged("until each env_file"))) == ([], 1)
        monkeypatch.setattr(Config, "lacks_env_file", False)
        await node.reload(job)
        await fleet.wait_until(60)
        assert len(fleet.starts) == 1


@virtual
async def test_a_partly_usable_configuration_is_told_by_its_cause_and_not_by_its_words(monkeypatch):
    monkeypatch.setitem(BEGINNINGS, ReloadCause.PARTLY_USABLE, "other words: ")
    async with Site().running() as site:
        site.write("backup.yaml", make_jobs("backup", "* * * * *"))
        site.write("typo.yaml", TYPO)
        node = await site.start()
        await site.wait_until(60)
        (event,) = site.take_events()
        assert event["subject"] == "node a can use only a part of its configuration"
        assert "other words" not in event["message"]
        status = (await type_in(node, "status")).text
        assert ("other words: " in status, "could not be reloaded" in status) == (True, False)
