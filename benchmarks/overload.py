"""Gives a leader more runs than it can start, and shows what becomes of each occurrence.

Usage: python benchmarks/overload.py [JOBS] [SECONDS] [postgres|directory|single]

JOBS are due every second. One more job, like a nightly one, is due once a minute.
"""

import json
import shutil
import sys
import time
from collections import Counter
from collections.abc import Iterator
from datetime import datetime
from pathlib import Path
from typing import Any

from harness import Case, Daemon, format_job, sleep_until
from setups import run_setup
from support import read_rss_mib

WARM_UP = 10
SAMPLE_INTERVAL = 20
SAMPLED_JOBS = 20
RECOVERY_TIMEOUT = 300


def fetch(node: Daemon, path: str) -> Any:
    """Return a JSON answer, or an empty one."""
    return json.loads(node.get(path) or "{}")


def parse_time(text: str) -> float:
    """Convert a timestamp of the API to Unix time."""
    return datetime.fromisoformat(text).timestamp()


def list_fates(node: Daemon, job: str) -> Iterator[tuple[int, str]]:
    """Yield each occurrence of a per-second job that has a row, with its outcome or skip reason."""
    for row in fetch(node, f"/jobs/{job}/runs?limit=10000").get("runs", []):
        first = int(parse_time(row["scheduled_at"]))
        last = int(parse_time(row.get("skipped_until") or row["scheduled_at"]))
        yield from ((at, row["skip_reason"] or row["outcome"]) for at in range(first, last + 1))


def main(count: int, seconds: int, store: str) -> None:
    """Print the leader's state during the overload, and then the fates of a sample of the jobs."""
    true, start = shutil.which("true") or "true", int(time.time()) + 2 * WARM_UP
    end = start + seconds
    times = f"{{cron: '* * * * * * *', from: {_format(start)}, until: {_format(end - 1)}}}"
    jobs = [format_job(f"due-{i}", [true], "").replace('""', times) for i in range(count)]
    jobs.append(format_job("rare", [true], "0 * * * * * *"))
    case = Case(str(Path(sys.executable).with_name("cronstable")), count + 1, 60)
    with run_setup(case, jobs, None if store == "single" else store, state={"backend": "memory"}) as setup:
        leader, last = setup.nodes[0], setup.nodes[-1]
        print("second  MiB  API ms  leads  conditions on the last node")
        for at in range(start + SAMPLE_INTERVAL, end + 1, SAMPLE_INTERVAL):
            sleep_until(at)
            began, view = time.monotonic(), leader.read_cluster()
            took = 1000 * (time.monotonic() - began)
            conditions = "; ".join(row["message"] for row in fetch(last, "/summary").get("conditions", []))
            memory = read_rss_mib(leader.process.pid)
            print(f"{at - start:6} {memory:4.0f} {took:7.0f}  {view.get('is_leader')!s:5}  {conditions}", flush=True)
        names, fates = [f"due-{i}" for i in range(0, count, max(1, count // SAMPLED_JOBS))], list[tuple[int, str]]()
        while len(fates) < len(names) * seconds and time.time() < end + RECOVERY_TIMEOUT:
            time.sleep(5)
            fates = [fate for name in names for fate in list_fates(leader, name)]
        print(f"after {time.time() - end:.0f} s, of {len(names) * seconds} occurrences: {Counter(f for _, f in fates)}")
        for row in reversed(fetch(leader, "/jobs/rare/runs")["runs"]):
            late = row["started_at"] and f"{parse_time(row['started_at']) - parse_time(row['scheduled_at']):.1f} s late"
            print("the rare job:", row["skip_reason"] or late)
        warnings = Counter(
            line.split(" ", 4)[-1][:40] for line in leader.log.read_text().splitlines() if "INFO" not in line
        )
        print("the leader's warnings:", warnings.most_common(8))


def _format(at: int) -> str:
    return time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(at))


if __name__ == "__main__":
    given = [*sys.argv[1:], *("1000", "300", "postgres")[len(sys.argv) - 1 :]]
    main(int(given[0]), int(given[1]), given[2])
