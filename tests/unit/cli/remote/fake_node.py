"""A node that answers the commands without HTTP."""

from dataclasses import replace
from datetime import UTC, datetime
from types import SimpleNamespace
from urllib.parse import parse_qsl, urlsplit

from cronstable.cron.expression import Schedule
from cronstable.model.account import JobHistory
from cronstable.model.runs import Outcome, RunKey, RunRecord, Trigger
from cronstable_daemon.builtin.web.documents import planning
from cronstable_daemon.builtin.web.documents.account.occurrences import describe_occurrences
from cronstable_daemon.builtin.web.documents.encoding import format_time
from cronstable_daemon.builtin.web.documents.runs import describe_key, describe_runs
from cronstable_daemon.cli.remote.client import ConnectionLost, ErrorResponse
from tests.daemons import make_job

HOUR = 3600
START = int(datetime(2027, 1, 15, tzinfo=UTC).timestamp())


class FakeNode:
    """A node with one hourly job. Times in ``starts`` and ``failing`` are hours from ``START``."""

    label = "node"

    def __init__(self):
        self.time, self.schedule = START + 10.5 * HOUR, Schedule.parse("0 * * * *", job_name="a", zone=UTC)
        self.entry = {"enabled": True, "timezone": "UTC", "params": [{"name": "R", "default": "eu"}]}
        self.state, self.keys = {"open": True, "topology": "shared", "max_runs_per_job": 1000}, {}
        self.forced = []
        self.rows, self.runs, self.by_key, self.starts, self.drained_at = [], [], {}, [], None
        self.failing, self.retries, self.lost_answers, self.most_at_once, self.interrupt_at = set(), False, 0, 0, None

    def now(self):
        return self.time

    def sleep(self, seconds):
        self.time += seconds
        if self.interrupt_at == len(self.starts):
            self.interrupt_at = None
            raise KeyboardInterrupt
        for begins, key in [run for run in self.runs if run[0] + 10 <= self.time]:
            self.runs.remove((begins, key))
            fails = (key.nominal_time - START) // HOUR in self.failing and not key.attempt
            self.rows.append(RunRecord(key, Outcome.FAILURE if fails else Outcome.SUCCESS, 0, begins, self.time, 10))
            if fails and self.retries:
                self.runs.append((self.time + 60, RunKey(f"{key.run_id}r", "a", key.nominal_time, 1, Trigger.RETRY)))

    def add_row(self, hour, outcome="success", trigger=Trigger.SCHEDULE, params=(), **fields):
        at = int(START + hour * HOUR)
        key = RunKey("" if outcome == "skipped" else f"old{len(self.rows)}", "a", at, 0, trigger, None, params)
        key = replace(key, scheduled_at=None, requested_for=at) if trigger is Trigger.MANUAL else key
        self.rows.append(RunRecord(key, Outcome(outcome), 0, at, at + 1, 1, **fields))

    def make_history(self):
        """The job has had its schedule only since the present, so that only rows count."""
        job = replace(make_job("a", raw={"params": {"R": {"default": "eu"}}}), schedule=self.schedule)
        active = {key.nominal_time: "running" for _, key in self.runs if not key.params}
        kept = (self.state or {}).get("max_runs_per_job", 20)
        return JobHistory(job, self.rows[-kept:], active=active, due_after=self.time)

    def get(self, kind, path, timeout=None):
        url = urlsplit(path)
        query = dict(parse_qsl(url.query))
        at = int(datetime.fromisoformat(query.get("after", query.get("at", "2000-01-01T00:00Z"))).timestamp())
        match url.path:
            case "/summary":
                return {"generated_at": format_time(self.time)}
            case "/state" if self.state is not None:
                return self.state
            case "/audit":
                times = (int(query[name]) for name in ("from", "to", "each"))
                return {"jobs": [{"occurrences": describe_occurrences(self.make_history(), *times)}]}
            case "/schedule/preview":
                return planning.preview(self.schedule, at, int(query["count"]))
            case "/schedule/why":
                return planning.explain_time(SimpleNamespace(name="a", schedule=self.schedule), at)
            case "/drain/status":
                return {"node": "n", "drained": len(self.starts) == self.drained_at}
            case "/jobs/a":
                return self.entry | {"running_on": [describe_key(key) for at, key in self.runs if at <= self.time]}
            case "/jobs/a/definition":
                return {"jobs": [{"keys": self.keys}]}
            case "/jobs/a/runs":
                kept, limit = self.rows[-self.state.get("max_runs_per_job", 20) :], int(query["limit"])
                return describe_runs("a", kept[-limit:], "n") | {"truncated": len(kept) > limit}
        raise ErrorResponse("not found", 404, {})

    def get_rows(self, kind, path):
        return [{"name": "a", **self.entry}]

    def post(self, kind, path, body=None, key=None):
        self.forced += [body["scheduledAt"]] * ("force=true" in path)
        duplicate = key in self.by_key
        if not duplicate:
            at, run_id = int(datetime.fromisoformat(body["scheduledAt"]).timestamp()), f"new{len(self.starts)}"
            params = tuple(each for each in body.get("params", {}).items() if each != ("R", "eu"))
            self.runs.append((self.time, RunKey(run_id, "a", None, 0, Trigger.MANUAL, at, params)))
            self.starts.append((at - START) / HOUR)
            self.by_key[key], self.most_at_once = run_id, max(self.most_at_once, len(self.runs))
        if self.lost_answers:
            self.lost_answers -= 1
            self.sleep(15)
            raise ConnectionLost("no answer")
        return {"run_id": self.by_key[key], "duplicate": duplicate}
