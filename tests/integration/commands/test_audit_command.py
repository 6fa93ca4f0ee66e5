"""``audit`` and ``runs`` on a real daemon whose store has some bad nights. Each printed repair is pasted."""

import json
import logging
import re
import shlex
import time
from datetime import datetime
from zoneinfo import ZoneInfo

import anyio
import pytest

from cronstable.api import ConfiguredStore, Outcome, RunKey, RunRecord, Schedule
from cronstable_daemon.cli.main import run
from cronstable_daemon.engine.state.rules.records import encode, encode_run
from tests.integration.daemon import wait_until

pytestmark = pytest.mark.integration

ZONE = ZoneInfo("Asia/Kolkata")
HOUR = (datetime.now(ZONE).hour + 12) % 24
LINE = f"0 {HOUR} * * *"
"""Half a day away, so that nothing falls due during a test."""
NIGHTS = Schedule.parse(LINE, job_name="", zone=ZONE).fires(int(time.time()) - 6 * 86_400, int(time.time()), 9)
PAST = {
    "invoice": "success failure success failure failure success",
    "charge": "success not-admitted success not-admitted not-admitted success",
    "back up": "success interrupted success downtime downtime paused",
}


def format_night(number):
    return datetime.fromtimestamp(NIGHTS[number], ZONE).isoformat()


def make_row(job, at, word):
    if word in ("success", "failure", "interrupted"):
        outcome, key = Outcome(word.replace("interrupted", "unknown")), RunKey(f"{len(job)}-{at}", job, at)
        reason = {"failure": "failsWhen=nonzeroReturn and retcode=3", "interrupted": word}.get(word)
        return RunRecord(key, outcome, None, at, at + 2.0, 2.0, reason)
    detail = "invoice failed" if word == "not-admitted" else None
    return RunRecord(RunKey("", job, at), Outcome.SKIPPED, None, None, at + 3.0, None, None, word, skip_detail=detail)


async def store_past(config):
    async with ConfiguredStore(config).open(logging.getLogger()) as (store, _):
        for job, words in PAST.items():
            for at, word in zip(NIGHTS, words.split(), strict=True):
                await store.append(f"runs/{job}", encode(encode_run(make_row(job, at, word), "old")))


@pytest.fixture
def send(daemon, tmp_path, capsys):
    """Return a function that runs a command line, and returns its exit code and its stdout."""
    command = f"echo $CRONSTABLE_JOB_NAME $CRONSTABLE_SCHEDULED_AT >> {tmp_path}/done"
    nightly = {"schedule": LINE, "timezone": ZONE.key}
    jobs = [
        {"name": job, "command": command, **({"after": ["invoice"]} if job == "charge" else nightly)} for job in PAST
    ]
    jobs.append({"name": "long", "command": "sleep 600", "schedule": "@manual"})
    daemon.write({"jobs": jobs, "state": {"path": f"{tmp_path}/state"}})
    anyio.run(store_past, daemon.config)

    def send(line):
        code = run(shlex.split(line.replace("URL", f"--url {daemon.url}")))
        return code, capsys.readouterr().out

    daemon.start()
    return send


def test_the_printed_repairs_do_the_undone_work_once(send, tmp_path):
    code, text = send(f"audit {shlex.join(PAST)} --since 7d URL")
    assert code == 1
    assert text.splitlines()[0].startswith("2 not done: 18 due, 8 ok, 7 made up for, 1 skipped")
    assert f"invoice  {format_night(1)}  failed: exit 3; blocks charge\n    cronstable rerun invoice " in text
    assert f"charge   {format_night(1)}  blocked: invoice failed; the repair of invoice also repairs it\n" in text
    assert f"{format_night(3)} to {format_night(4)} (2 occurrences)  missed: no daemon was running" in text
    assert send(f"audit 'back*' --from {format_night(5)[:10]} URL")[0] == 0
    assert send(f"audit invoice --from {format_night(0)[:16]} --to {format_night(0)[:10]} URL")[1].count(" 1 ok") == 1

    repairs = re.findall(r"    cronstable ((?!dismiss).*)", text)
    assert [each.split()[0] for each in repairs] == ["rerun", "rerun", "backfill", "backfill"]
    assert [send(each)[0] for each in repairs] == [0] * 4
    wait_until(lambda: json.loads(send("audit --since 7d --json URL")[1])["done"] == 17, 90, "the repairs")
    assert send("audit --since 7d URL")[0] == 0
    done = (tmp_path / "done").read_text().splitlines()
    assert len(done) == len(set(done)) == 9


def test_runs_lists_many_jobs_and_the_active_run(send):
    lines = send(f"runs --since 7d --until {format_night(3)[:16]} --outcome failed,interrupted URL")[1].splitlines()
    assert lines[0].split()[:3] == ["STARTED", "JOB", "OUTCOME"]
    shown = sorted(tuple(re.split(r"  +", line)[:3]) for line in lines[1:])
    first, later = format_night(1), format_night(3)
    assert shown == [(first, "back up", "interrupted"), (first, "invoice", "failed"), (later, "invoice", "failed")]
    assert {each["job"] for each in json.loads(send("runs '*c*e' --json URL")[1])["runs"]} == {"invoice", "charge"}
    assert "invoice failed at " in send(f"why invoice {first} URL")[1]

    assert send("run long URL")[0] == 0
    wait_until(lambda: "running" in send("runs long URL")[1], 90, "the run")
    for command in ("runs long", "runs", "status long"):
        assert re.search(r"running .*for \d", send(f"{command} URL")[1]), command
