"""Starts and reloads while the files of some jobs hang."""

import json
import logging
from concurrent.futures import wait

import pytest

from cronstable.plugin.errors import PluginError
from cronstable.plugin.manager import load_plugins
from cronstable.testing.clock import VirtualClock, run_virtual
from cronstable.testing.host import InlineThreads
from cronstable_daemon.engine.runs.runner_factories import RunnerFactories
from cronstable_daemon.lifecycle.reload import Reloader
from cronstable_daemon.loading.loaders import create_loader
from cronstable_daemon.loading.shares import load_at_start
from tests.shares import Share

CALENDAR = "BEGIN:VCALENDAR\nBEGIN:VEVENT\nUID:1\nDTSTART;VALUE=DATE:20900101\nEND:VEVENT\nEND:VCALENDAR\n"


@pytest.fixture
def share(tmp_path, monkeypatch):
    share = Share(tmp_path, monkeypatch)

    def wait_unless_hung(futures, timeout):
        while not (result := wait(futures, 0.005)).done and not share.count_awaited():
            pass
        return result

    monkeypatch.setattr("cronstable.system.share_reads.wait", wait_unless_hung)
    return share


@pytest.fixture
def load(tmp_path):
    return create_loader(str(tmp_path / "c.yaml"), load_plugins({}))


@pytest.fixture
def write(share, tmp_path):
    secret, calendar = {"fromFile": share.write("secret", "http://127.0.0.1/")}, share.write("c.ics", CALENDAR)
    uses = {"env_file": share.write("env", "A=1"), "environment": [{"key": "B", **secret}], "except": ["c"]}
    uses["onFailure"] = {"report": {"webhook": {"url": secret}}}

    def write(*names, **sections):
        jobs = [{"name": name, "schedule": "@daily", "command": "true"} for name in ("shared", *names)]
        jobs[0] |= uses
        (tmp_path / "c.yaml").write_text(json.dumps({"jobs": jobs, "calendars": {"c": {"ical": calendar}}, **sections}))

    write("local")
    return write


async def start(load):
    clock, first = VirtualClock.of_loop(), load_at_start(load, print)
    reloader = Reloader(first=first, load=load, clock=clock, threads=InlineThreads(clock), log=logging.getLogger("t"))
    await reloader.prime()
    return first, reloader


def list_due(result):
    return [job.name for job in result.config.jobs if job.schedule.next_after(1_800_000_000)]


def test_an_edit_applies_and_the_hung_files_count_as_unchanged(share, load, write, caplog):
    async def play():
        first, reloader = await start(load)
        with share.hanging():
            assert await reloader.check() is None
            assert reloader.health.ok
            assert str(share.path / "env") in caplog.text
            assert load().config.job_set_id == first.config.job_set_id
            write("new")
            result = await reloader.check()
        assert list_due(result) == ["shared", "new"]
        assert str(share.path / "c.ics") in [finding.file for finding in result.findings]

    run_virtual(play)


def test_a_start_leaves_out_only_the_jobs_of_an_unread_calendar(share, load, write):
    async def play():
        with share.hanging():
            first, reloader = await start(load)
        assert list_due(first) == ["local"]
        assert "the calendar c do not run" in reloader.health.error
        assert f"{share.path}/env cannot be read: its mount does not answer" in str(first.findings)
        assert "never fires" not in str(first.findings)
        first.shares.wait_again()
        assert list_due(await reloader.check()) == ["shared", "local"]
        assert reloader.health.ok
        assert await reloader.check() is None

    run_virtual(play)


@pytest.mark.parametrize("has_token", [True, False])
def test_a_start_waits_for_a_slow_calendar_and_for_a_secret_of_the_daemon(share, load, write, has_token):
    if has_token:
        write(
            "local", web={"listen": ["http://127.0.0.1:1"], "authToken": {"fromFile": share.write("token", "x" * 32)}}
        )
    with share.hanging():
        late = [load()] * (10 if has_token else 2)
    assert (late[0].config is None) is has_token
    assert list_due(load_at_start(lambda: late.pop() if late else load(), print)) == ["shared", "local"]


def test_a_configuration_file_that_hangs_is_named(share, load, write):
    async def play():
        write(include=[share.write("more.yaml", "")])
        _, reloader = await start(load)
        with share.hanging():
            assert await reloader.check() is None
        assert reloader.health.error == f"no answer from the mount of {share.path}/more.yaml"

    run_virtual(play)


def test_a_crontab_does_not_wait_for_its_home_and_its_path(share, load, write, tmp_path):
    (tmp_path / "crontab").write_text(f"HOME={share.path}/home\nPATH={share.path}/bin\n0 0 * * * tool now\n")
    with share.hanging():
        load()  # A lease does not stop a stat, but this read does.
        write(include=["crontab"])
        result = load()
    assert {f"{share.path}/home", f"{share.path}/bin/tool"} <= set(result.unanswered)
    assert result.config.jobs[0].options.working_directory == f"{share.path}/home"


def test_the_run_of_a_runner_whose_file_has_never_answered_names_that_file(share, load, write):
    path = share.write("job.yaml", "")
    write(jobs=[{"name": "pod", "schedule": "@daily", "kubernetesJob": {"fromFile": path}}])
    with share.hanging():
        (job,) = load().config.jobs
    factories = RunnerFactories(tasks=None, backends=load_plugins({}).runners, host=None)
    with pytest.raises(PluginError, match=f"{path}.*its mount does not answer"):
        run_virtual(lambda: factories.create(job.runner, job.runner_settings))
