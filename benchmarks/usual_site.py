"""The ``site`` scenario of ``make bench``: three nodes on PostgreSQL, and jobs as most people write them.

Each job has a full history, a shell command, captured output and a user. A tenth are due each minute, and the
others each hour.
"""

import json
import os
import re
import subprocess
import time
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from typing import Any

from audit import wait_until_loaded
from harness import Case, MeasurementFailed, find_free_ports, run_daemon, sleep_until, wait_for
from setups import Server, Setup
from support import read_rss_mib

COLUMNS = (
    "Leader's CPU (%)",
    "MiB",
    "Connections",
    "Statements per second",
    "WAL (MB a day)",
    "Read (MB a day)",
    "Disk per run (bytes)",
    "Rows for a page of runs",
    "For the second page",
)
ROWS = 1000
MINUTES = 5
"""The time between two checkpoints of PostgreSQL, by default."""
DAY = 86_400
QUIET_BYTES = 100_000
"""Idle nodes read much less in a second. One job's history is several times as large."""
_FILL = """
INSERT INTO cronstable_records SELECT 'default', ('runs/job-' || job)::bytea, nextval('cronstable_numbers'),
    json_build_object('schemaVersion', 'v1', 'data', json_build_object(
        'runId', left(md5(job || '-' || at), 16), 'scheduledAt', at, 'attempt', 0, 'trigger', 'schedule', 'node', 'n0',
        'outcome', 'success', 'exitCode', 0, 'startedAt', at + 0.0123456, 'finishedAt', at + 0.5123456, 'duration', 0.5
    ))::jsonb::text::bytea
FROM (
    SELECT job, (%s - phase) / period * period + phase - age * period AS at
    FROM unnest(%s::int[], %s::int[]) WITH ORDINALITY AS jobs (period, phase, job), generate_series(0, %s - 1) age
    ORDER BY at
) times
"""


def count_sent(server: Any) -> int:
    """Return the bytes that PostgreSQL has sent on its present connections, from the kernel's counters."""
    command = ["ss", "--tcp", "--info", "--numeric", f"sport = :{server.port}"]
    return sum(map(int, re.findall(r"bytes_sent:(\d+)", subprocess.check_output(command, text=True))))


def _is_quiet(server: Any) -> bool:
    before = count_sent(server)
    time.sleep(1)
    return count_sent(server) - before < QUIET_BYTES


@contextmanager
def run_site(case: Case) -> Iterator[Setup]:
    """Start the nodes. The jobs have a user only if this process is root."""
    times = [(60, 0) if number % 10 == 0 else (3600, number % 60 * 60) for number in range(case.jobs)]
    keys = {"command": "echo done", "captureStdout": True, **({} if os.geteuid() else {"user": "nobody"})}
    jobs = [
        {"name": f"job-{number}", "schedule": f"{'*' if period == 60 else phase // 60} * * * *", **keys}
        for number, (period, phase) in enumerate(times, 1)
    ]
    with ExitStack() as stack:
        port, *ports = find_free_ports(4)
        settings = {"fsync": "on", "shared_buffers": "128MB", "shared_preload_libraries": "pg_stat_statements"}
        server = stack.enter_context(closing(Server(port, **settings)))
        server.start()
        server.query("CREATE EXTENSION pg_stat_statements")
        server.query(subprocess.check_output([case.program, "postgres", "schema"], text=True))
        server.query(_FILL, int(time.time()) - 1, *map(list, zip(*times, strict=True)), ROWS)
        server.query("VACUUM ANALYZE")
        store, nodes = {"backend": "postgres", "postgres": {"url": server.url}}, []
        lines = [f"  - {json.dumps(job)}\n" for job in jobs]
        for number, web in enumerate(ports):
            cluster = {**store, "nodeName": f"n{number}"}
            nodes.append(stack.enter_context(run_daemon(case, lines, web, cluster=cluster, state=store)))
            wait_until_loaded(nodes[-1], case.timeout)
        # The nodes search a history that they have not written for its longest runs. A site pays for that only once.
        wait_for(lambda: _is_quiet(server), "end of the first search of the history", case.timeout)
        yield Setup(sorted(nodes, key=lambda node: not node.read_cluster().get("is_leader")), server)


def _read_counters(setup: Setup) -> list[float]:
    query = "SELECT sum(calls), pg_current_wal_insert_lsn() - '0/0' FROM pg_stat_statements"
    return [setup.nodes[0].read_cpu_seconds(), *map(float, setup.server.query(query)[0]), count_sent(setup.server)]


def _count_page_rows(setup: Setup) -> Iterator[int]:
    path = "/runs"
    for _ in range(2):
        setup.server.query("SELECT pg_stat_statements_reset()")
        if (body := setup.nodes[-1].get(path, timeout=120)) is None:
            raise MeasurementFailed(f"no answer to GET {path}")
        yield int(setup.server.query("SELECT sum(rows) FROM pg_stat_statements")[0][0])
        path = f"/runs?before={json.loads(body)['next']}"


def measure(case: Case) -> tuple[float, ...]:
    """Return the figures of ``COLUMNS``."""
    with run_site(case) as setup:
        server, seconds = setup.server, 60 * MINUTES
        sleep_until(first := (int(time.time()) + 45) // 60 * 60 + 30)
        server.query("CHECKPOINT")  # The first change of a page after it writes the whole page to the WAL.
        before = _read_counters(setup)
        sleep_until(first + seconds)
        cpu, statements, wal, sent = (
            (new - old) / seconds for new, old in zip(_read_counters(setup), before, strict=True)
        )
        connections = server.query("SELECT count(*) - 1 FROM pg_stat_activity WHERE backend_type = 'client backend'")
        disk = server.query("SELECT pg_total_relation_size('cronstable_records') / count(*) FROM cronstable_records")
        memory = read_rss_mib(setup.nodes[0].process.pid)
        daily = wal * DAY / 1e6, sent * DAY / 1e6
        return 100 * cpu, memory, connections[0][0], statements, *daily, disk[0][0], *_count_page_rows(setup)
