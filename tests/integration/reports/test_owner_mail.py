"""``mailto`` runs sendmail as the job's user. The other reporters run their programs as the daemon."""

import logging
import os
import pwd
import tempfile
from dataclasses import replace
from pathlib import Path

import pytest

from cronstable.model.runs import Outcome, RunKey, RunRecord
from cronstable.offline_host import OfflineHost
from cronstable.plugin.contract.notifier import Report
from cronstable.system.clock import SystemClock
from cronstable_daemon.builtin import mail, mailto, shell
from tests.daemons import make_job

pytestmark = [
    pytest.mark.integration,
    pytest.mark.anyio,
    pytest.mark.skipif(os.geteuid() != 0, reason="needs root to switch users"),
]

OTHER = pwd.getpwnam("daemon")
ROOT_HOME = pwd.getpwuid(0).pw_dir
SENDMAIL = """#!/bin/sh
{ echo "$(id -un) $HOME ${OF_DAEMON:-none} ${OF_JOB:-none} $*"; cat; } >"$0.seen"
"""
SENDER = "-i -t -f boss@example.org"


@pytest.fixture
def program(monkeypatch):
    monkeypatch.setenv("OF_DAEMON", "secret")
    monkeypatch.setenv("HOME", "/service")
    with tempfile.TemporaryDirectory(dir="/tmp") as folder:
        Path(folder).chmod(0o777)
        (path := Path(folder, "sendmail")).write_text(SENDMAIL)
        path.chmod(0o755)
        yield path


@pytest.fixture
def host():
    return OfflineHost(SystemClock(), logging.getLogger("cronstable.test"))


def make_failure(**options):
    job = make_job(environment=(("OF_JOB", "own"),), **options)
    record = RunRecord(RunKey("run", job.name, 60), Outcome.FAILURE, 1, 60.0, 61.0, 1.0, stderr="oops")
    return Report("onFailure", job, record, "web1")


def read_seen(program):
    return program.with_suffix(".seen").read_text().splitlines()


@pytest.mark.parametrize(
    ("options", "seen"),
    [
        ({"user": OTHER.pw_name}, f"{OTHER.pw_name} {OTHER.pw_dir} none none {SENDER}"),
        ({"user": "root"}, f"root {ROOT_HOME} none none {SENDER}"),
        ({"user": "no-such-user"}, f"root {ROOT_HOME} none none -i -t"),
        ({"raw": {"inheritEnvironment": False}}, f"root {ROOT_HOME} none none {SENDER}"),
        ({}, f"root /service secret none {SENDER}"),
    ],
)
async def test_sendmail_runs_as_the_job_does(host, program, options, seen):
    settings = mail.parse_mailto({"to": "ann", "from": "boss@example.org", "smtpHost": str(program)})
    for _ in range(2):  # The second start goes through setpriv.
        await mailto.make(settings, host).send(make_failure(**options))
        assert read_seen(program)[0] == seen
    assert "Subject: Cron job 'job' failed on web1" in read_seen(program)


@pytest.mark.parametrize(("run_id", "outcome"), [("run", Outcome.UNKNOWN), ("", Outcome.SKIPPED)])
async def test_the_subject_does_not_name_a_node_that_only_sends(host, program, run_id, outcome):
    report = make_failure()
    record = replace(report.record, key=RunKey(run_id, "job", 60), outcome=outcome, node="web2")
    settings = mail.parse_mailto({"to": "ann", "smtpHost": str(program)})
    await mailto.make(settings, host).send(replace(report, record=record))
    (subject,) = (line for line in read_seen(program) if line.startswith("Subject:"))
    assert ("web1" in subject, "web2" in subject) == (False, bool(run_id))


async def test_a_daemon_that_cannot_switch_sends_as_itself(host, program, monkeypatch):
    monkeypatch.setattr(os, "geteuid", lambda: pwd.getpwnam("nobody").pw_uid)
    settings = mail.parse_mailto({"to": "ann", "from": "boss@example.org", "smtpHost": str(program)})
    await mailto.make(settings, host).send(make_failure(user=OTHER.pw_name))
    assert read_seen(program)[0].endswith(" none none -i -t")


async def test_the_sites_reporters_run_as_the_daemon_without_the_jobs_variables(host, program):
    report = make_failure(user=OTHER.pw_name, raw={"inheritEnvironment": False})
    settings = mail.parse({"to": "ops", "from": "boss@example.org", "smtpHost": str(program)})
    await mail.make(settings, host).send(report)
    assert read_seen(program)[0] == f"root /service secret none {SENDER}"
    await shell.make(shell.parse({"command": [str(program), "hook"]}), host).send(report)
    assert read_seen(program) == ["root /service secret none hook"]


OF_WEB1 = {"importedFrom": {"host": "web1"}}


@pytest.mark.parametrize(
    ("raw", "node", "host_name", "is_home"),
    [
        (OF_WEB1, "web1", "web1", True),
        (OF_WEB1, "web1", "renamed", True),
        (OF_WEB1, "alias", "web1", True),
        (OF_WEB1, "web2", "web2", False),
        (OF_WEB1 | {"onNodes": ["web*"]}, "web2", "web2", False),
        ({"onNodes": ["web*"]}, "web2", "web2", True),
        ({"onNodes": ["web1"]}, "web2", "web2", False),
        ({}, "web2", "web2", True),
    ],
)
async def test_only_the_jobs_own_server_sends_to_a_name(host, program, raw, node, host_name, is_home):
    to = "ann, bob@localhost, ops@example.org"
    settings = mail.parse_mailto({"to": to, "from": "ann", "smtpHost": str(program)})
    report = make_failure(user=OTHER.pw_name, raw=raw)
    on_web1 = replace(report.record, node="web1")
    await mailto.make(settings, host).send(replace(report, record=on_web1, node=node, host=host_name))
    process, *headers = read_seen(program)[:3]
    at_home = [OTHER.pw_name, "From: ann", f"To: {to}"]
    assert [process.split()[0], *headers] == (
        at_home if is_home else ["root", "From: root", "To: root, ops@example.org"]
    )


@pytest.mark.parametrize(("keys", "sender"), [({}, OTHER.pw_name), ({"onNodes": ["web1"]}, "root")])
@pytest.mark.parametrize("node_of_row", [None, "web2"])
async def test_only_a_job_that_has_failed_over_sends_as_its_user_there(host, program, keys, sender, node_of_row):
    report = make_failure(user=OTHER.pw_name, raw=OF_WEB1 | keys)
    report = replace(report, record=replace(report.record, node=node_of_row), node="web2", host="web2")
    await mailto.make(mail.parse_mailto({"to": "ann", "smtpHost": str(program)}), host).send(report)
    process, _, to = read_seen(program)[:3]
    assert (process.split()[0], to) == (sender, "To: root")
