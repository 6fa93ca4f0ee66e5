"""Asks a node for the error lines of failed runs."""

from collections.abc import Iterable
from typing import Final
from urllib.parse import urlencode

from cronstable.model.clock import Seconds
from cronstable.model.printable import strip_controls
from cronstable.system.clock import read_monotonic
from cronstable_daemon.cli.remote.client import NodeClient, NodeError, build_job_path
from cronstable_daemon.http_api.logs import LogPageJson

TOTAL_TIMEOUT: Final[Seconds] = 3.0
"""The time for all lines of one command. An error line is an extra, so it must not hold up the answer."""
RUN_TIMEOUT: Final[Seconds] = 1.5
"""The time for one line. The output may be on a node that is down, and the other runs still get their turn."""


def fetch_error_lines(client: NodeClient, runs: Iterable[tuple[str, str]]) -> dict[str, str]:
    """Return the error lines of failed runs by run id. ``runs`` has a job's name and a run id for each.

    The runs for which no time is left get no line, so put the most important ones first.
    """
    deadline = read_monotonic() + TOTAL_TIMEOUT
    lines = {}
    for job, run_id in runs:
        left = deadline - read_monotonic()
        if left <= 0:
            break
        if line := fetch_error_line(client, job, run_id, min(left, RUN_TIMEOUT)):
            lines[run_id] = line
    return lines


def fetch_error_line(client: NodeClient, job: str, run_id: str | None, timeout: Seconds = TOTAL_TIMEOUT) -> str:
    """Return the error line of a failed run.

    It is empty if the output is gone, the token may not read it, or the node is slow.
    """
    if not run_id:
        return ""
    query = urlencode({"run": run_id, "last": 1})
    try:
        page = client.get(LogPageJson, build_job_path(job, f"/logs/page?{query}"), timeout)
    except NodeError:
        return ""
    return strip_controls(page.get("error_line") or "")
