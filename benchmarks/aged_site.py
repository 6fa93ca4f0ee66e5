"""The ``aged`` scenarios of ``make bench``: two nodes on PostgreSQL, with the history of a year.

A tenth of the jobs are due each minute, three tenths each hour and the others each night. One run in a hundred has
failed. A sixth of the nightly jobs have ``onMissed: run-all``, and only five of their nights are not done.
"""

import json
import subprocess
import time
from collections.abc import Iterator
from contextlib import AbstractContextManager, ExitStack, closing, contextmanager
from dataclasses import dataclass
from typing import Any

from audit import wait_until_loaded
from harness import Case, Daemon, MeasurementFailed, find_free_ports, format_job, run_daemon, wait_for
from setups import Server, Setup
from support import read_rss_mib

QUESTIONS = (
    "status",
    "runs",
    "runs --outcome running",
    "runs --outcome interrupted",
    "audit --to-repair",
    "audit",
    "audit --since 7d",
)
COLUMNS = (
    "Stored runs",
    "Disk (MB)",
    "MiB after the start",
    "First list to repair (s)",
    *(f"CPU for `{each}` (s)" for each in QUESTIONS),
    "Lines of `audit`",
    "MiB at the end",
)
MINUTE, HOUR, DAY = 60, 3600, 86_400
YEAR = 365 * DAY
ROWS_KEPT = 1000
"""The default of ``state.maxRunsPerJob``."""
OPEN_NIGHTS = 5
QUESTION_TIMEOUT = 300

# The rows are stored in the order of their times, so that those of one job are spread over the table.
_FILL = """
INSERT INTO cronstable_records SELECT 'default', ('runs/' || name)::bytea, nextval('cronstable_numbers'),
    json_strip_nulls(json_build_object('schemaVersion', 'v1', 'data', json_build_object(
        'runId', left(md5(name || at), 16), 'scheduledAt', at, 'date', to_char(to_timestamp(at), 'YYYY-MM-DD'),
        'zone', 'UTC', 'attempt', 0, 'trigger', 'schedule', 'node', 'n0', 'exitCode', has_failed::int,
        'outcome', CASE WHEN has_failed THEN 'failure' ELSE 'success' END,
        'failReason', CASE WHEN has_failed THEN 'failsWhen=nonzeroReturn and retcode=1' END,
        'startedAt', at + 0.0123456, 'finishedAt', at + 0.5123456, 'duration', 0.5, 'silent', true
    )))::text::bytea
FROM (
    SELECT name, (%s - phase) / period * period + phase - age * period AS at,
        CASE WHEN needs_each THEN age = open_night ELSE hashtext(name || age) %% 100 = 0 END AS has_failed
    FROM json_to_recordset(%s) AS jobs (name text, period int, phase int, needs_each bool, open_night int, rows int),
        generate_series(0, rows - 1) age
    ORDER BY at
) runs
"""


@dataclass(frozen=True)
class AgedJob:
    """A job that is due ``phase`` seconds into each ``period``. ``open_night`` counts back from its last run."""

    name: str
    period: int
    phase: int
    needs_each: bool
    open_night: int

    def format(self) -> str:
        """Return the job's YAML."""
        minute = "*" if self.period == MINUTE else self.phase // MINUTE % 60
        hour = self.phase // HOUR if self.period == DAY else "*"
        text = format_job(self.name, ["true"], f"{minute} {hour} * * *")
        return f"{text}    onMissed: run-all\n" if self.needs_each else text


def list_jobs(count: int, *, run_all: bool) -> list[AgedJob]:
    """Return the site's jobs. With ``run_all``, every nightly job needs each occurrence."""
    jobs = []
    for number in range(count):
        tens, units = divmod(number, 10)
        period = (MINUTE, HOUR, HOUR, HOUR, *[DAY] * 6)[units]
        needs_each = period == DAY and (run_all or units == 4)
        open_night = 3 + 70 * tens if units == 4 and tens < OPEN_NIGHTS else -1
        jobs.append(AgedJob(f"job-{number}", period, 13 * number * MINUTE % period, needs_each, open_night))
    return jobs


def _subtract_year(value: Any, since: float) -> Any:
    """Return JSON in which each Unix time from ``since`` on is a year earlier."""
    if isinstance(value, list):
        return [_subtract_year(each, since) for each in value]
    return value - YEAR if isinstance(value, int) and value >= since else value


def _backdate(server: Any, since: float) -> None:
    """Date the start of the cluster and its jobs a year back. The last stop keeps its time, so nothing is missed."""
    tables = (("records", "stream", ("began", "jobs", "versions")), ("documents", "name", ("at",)))
    for table, column, keys in tables:
        for (old,) in server.query(f"SELECT data FROM cronstable_{table} WHERE {column} LIKE 'roster/%'"):
            record = json.loads(old)
            for key in record["data"].keys() & keys:
                record["data"][key] = _subtract_year(record["data"][key], since)
            server.query(f"UPDATE cronstable_{table} SET data = %s WHERE data = %s", json.dumps(record).encode(), old)


def _found_cluster(server: Any, node: Daemon, timeout: float) -> None:
    """Let a new node store when the cluster and its jobs have begun, and stop it."""

    def has_beginning() -> bool:
        rows = server.query("SELECT data FROM cronstable_documents WHERE name = 'roster/beginning'")
        return any(json.loads(data)["data"]["at"] for (data,) in rows)

    wait_for(lambda: node.check_alive() or has_beginning(), "beginning of the history", timeout)
    node.process.terminate()
    node.process.wait(timeout)


@contextmanager
def run_site(case: Case, *, run_all: bool) -> Iterator[Setup]:
    """Build the site, and start its nodes. They have just been restarted, and the leader is the first."""
    jobs = list_jobs(case.jobs, run_all=run_all)
    with ExitStack() as stack:
        port, *ports = find_free_ports(3)
        server = stack.enter_context(closing(Server(port, shared_buffers="128MB", timezone="UTC")))
        server.start()
        server.query(subprocess.check_output([case.program, "postgres", "schema"], text=True))
        store = {"backend": "postgres", "postgres": {"url": server.url}}

        def run_node(number: int) -> AbstractContextManager[Daemon]:
            cluster = {**store, "nodeName": f"n{number}"}
            return run_daemon(case, [job.format() for job in jobs], ports[number], cluster=cluster, state=store)

        began = time.time()
        with run_node(0) as founder:
            _found_cluster(server, founder, case.timeout)
        _backdate(server, began - MINUTE)
        server.query("DELETE FROM cronstable_records WHERE stream LIKE 'runs/%'")
        sizes = [{**vars(job), "rows": min(ROWS_KEPT, YEAR // job.period)} for job in jobs]
        server.query(_FILL, int(time.time()) - 1, json.dumps(sizes))
        server.query("VACUUM ANALYZE")
        leader = stack.enter_context(run_node(0))
        wait_for(lambda: leader.read_cluster().get("is_leader"), "leader", case.timeout)
        yield Setup([leader, stack.enter_context(run_node(1))], server)


def _ask(case: Case, node: Daemon, question: str) -> list[str]:
    """Run a command, and return the lines of its answer."""
    command = [case.program, *question.split(), "--url", f"http://127.0.0.1:{node.port}"]
    done = subprocess.run(command, capture_output=True, text=True, timeout=QUESTION_TIMEOUT, check=False)
    if not done.stdout:
        raise MeasurementFailed(f"no answer to {question}: {done.stderr[-200:]}")
    return done.stdout.splitlines()


def measure(case: Case, *, run_all: bool = False) -> tuple[float, ...]:
    """Return the figures of ``COLUMNS``. All questions go to the leader."""
    with run_site(case, run_all=run_all) as setup:
        leader = setup.nodes[0]
        _ask(case, leader, "audit --to-repair")
        first_list = time.monotonic() - leader.started
        for node in setup.nodes:
            wait_until_loaded(node, case.timeout)
        memory = read_rss_mib(leader.process.pid)
        costs = []
        answers = {}
        for question in QUESTIONS:
            before = leader.read_cpu_seconds()
            answers[question] = _ask(case, leader, question)
            costs.append(leader.read_cpu_seconds() - before)
        sizes = "SELECT count(*), pg_total_relation_size('cronstable_records') FROM cronstable_records"
        ((rows, disk),) = setup.server.query(sizes)
        return rows, disk / 1e6, memory, first_list, *costs, len(answers["audit"]), read_rss_mib(leader.process.pid)
