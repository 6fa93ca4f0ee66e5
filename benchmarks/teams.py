"""Compare a daemon's memory with one token for all jobs, and with a limited token for each team.

Each team has an open event stream, and fetches what the dashboard shows while all jobs run.

Usage: python benchmarks/teams.py [--teams 20] [--jobs 1000] [--seconds 60]
"""

import argparse
import sys
import time
import urllib.request
from contextlib import ExitStack
from pathlib import Path

from harness import Case, find_free_ports, format_job, run_daemon, wait_for
from support import read_rss_mib

PATHS = ("/jobs?words=true", "/jobs", "/summary", "/status", "/activity", "/runs", "/audit/to-repair", "/actions")
OPENER = urllib.request.build_opener(urllib.request.ProxyHandler({}))


def measure(teams: int, count: int, seconds: float, *, is_limited: bool) -> float:
    """Return the daemon's memory in MiB at the end."""
    (port,) = find_free_ports(1)
    jobs = [format_job(f"team{n % teams}-job{n}", ["true"], f"{n % 30}/30 * * * * * *") for n in range(count)]
    limited = [{"value": f"token-{n}", "scopes": ["control"], "jobs": [f"team{n}-*"]} for n in range(teams)]
    tokens = limited if is_limited else [{"value": "token-0", "scopes": ["control"]}]
    web = {"listen": [f"http://127.0.0.1:{port}"], "authTokens": tokens}

    def request(team: int, path: str) -> urllib.request.Request:
        headers = {"Authorization": f"Bearer token-{team if is_limited else 0}"}
        return urllib.request.Request(f"http://127.0.0.1:{port}{path}", headers=headers)

    case = Case(str(Path(sys.executable).with_name("cronstable")), count, 60)
    with run_daemon(case, jobs, port, web=web) as daemon, ExitStack() as streams:
        wait_for(lambda: daemon.get("/readyz"), "ready daemon", case.timeout)
        for team in range(teams):
            streams.enter_context(OPENER.open(request(team, "/events?kinds=reloaded")))
        end = time.monotonic() + seconds
        while time.monotonic() < end:
            for team in range(teams):
                for path in PATHS:
                    with OPENER.open(request(team, path)) as answer:
                        answer.read()
        return read_rss_mib(daemon.process.pid)


def main() -> None:
    """Print both figures and their ratio."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--teams", type=int, default=20)
    parser.add_argument("--jobs", type=int, default=1000)
    parser.add_argument("--seconds", type=float, default=60)
    options = parser.parse_args()
    one, many = (measure(options.teams, options.jobs, options.seconds, is_limited=each) for each in (False, True))
    print(f"one token: {one:.1f} MiB; {options.teams} limited tokens: {many:.1f} MiB; ratio {many / one:.2f}")


if __name__ == "__main__":
    main()
