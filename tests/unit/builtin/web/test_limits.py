"""Tests that oversized requests are refused and that truncated answers say so."""

import gzip
import re
from collections import Counter

import anyio
import pytest

from cronstable.api import Decision, DecisionRecord, Outcome, Reason, Resources, RunFinished, RunKey, RunRecord, Verdict
from cronstable_daemon.builtin.web.documents import ical
from cronstable_daemon.builtin.web.server.event_log import EventLog

pytestmark = pytest.mark.anyio


@pytest.mark.parametrize(
    ("count", "schedule", "events", "notice"),
    [
        (50, "5 * * * *", 200, "full at 200 events"),
        (300, "0 9,21 * * *", 301, "full at 200 events"),
        (1, "* * * * * * *", 101, "limit of 100 per job are left out for 1 of"),
        (2, "0 9 * * *", 15, ""),
    ],
)
async def test_the_calendar_drops_no_job(serve, host, make_job, monkeypatch, count, schedule, events, notice):
    monkeypatch.setattr(ical, "MAX_EVENTS", 200)
    host.add(*(make_job(f"job-{n}", schedule) for n in range(count)), make_job("backup", "30 2 * * thu"))
    async with serve() as call:
        text = (await call("GET", "/calendar.ics")).body.decode().replace("\r\n ", "")
    shown = Counter(re.findall(r"SUMMARY:(.*)\r", text))
    assert (set(shown), shown.total()) == (set(host.state.jobs), events)
    del shown["backup"]
    assert max(shown.values()) - min(shown.values()) <= 1
    assert notice in text
    assert ("X-CRONSTABLE-TRUNCATED" in text) == bool(notice)


async def test_the_event_ring_keeps_no_output(host):
    events = EventLog(host)
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(events.run)
        await anyio.wait_all_tasks_blocked()
        host.bus.emit(RunFinished(RunRecord(RunKey("r", "a", 0), Outcome.SUCCESS, 0, 0, 0, 0, stdout="x", stderr="y")))
        await events.wait_after(0)
        tasks.cancel_scope.cancel()
    record = events.read_after(0)[0][0].event.record
    assert (record.key.run_id, record.stdout, record.stderr) == ("r", None, None)


@pytest.mark.parametrize("path", ["/jobs/a/runs", "/jobs/a/decisions", "/jobs/a/resources"])
async def test_an_answer_says_when_its_limit_left_entries_out(serve, host, make_job, path):
    host.add(make_job("a"))
    runs = [RunRecord(RunKey(f"r{n}", "a", n), Outcome.SUCCESS, 0, n, n, 0, resources=Resources()) for n in range(3)]
    host.set(history={"a": tuple(runs)})
    host.decided = [DecisionRecord("node-a", "a", n, n, Decision(Verdict.RUN, Reason.MANUAL)) for n in range(3)]
    async with serve() as call:
        assert (await call("GET", f"{path}?limit=2")).json["truncated"] is True
        assert "truncated" not in (await call("GET", f"{path}?limit=3")).json


@pytest.mark.parametrize(
    ("headers", "body", "status"),
    [
        ({}, bytes(70_000), 413),
        ({"Content-Encoding": "gzip"}, gzip.compress(bytes(1_000_000)), 413),
        ({"Cookie": "x" * 9_000}, b"", 400),
    ],
    ids=["body", "compressed-body", "header"],
)
async def test_an_oversized_request_starts_nothing(serve, host, make_job, caplog, headers, body, status):
    host.add(make_job("a"))
    async with serve() as call:
        assert (await call("POST", "/jobs/a/start", headers, body)).status == status
    assert host.commands == []
    assert "Traceback" not in caplog.text
