"""Gives a request back to a load balancer while this node starts, stands by or stops.

A balancer must not repeat a POST after a 503 or a broken connection, because the request may have taken effect. The
status 421 promises that it has not.
"""

from typing import Final

from aiohttp import web

from cronstable.api import Host
from cronstable_daemon.builtin.web.documents.cluster_runs import get_coverage
from cronstable_daemon.builtin.web.server.auth import SAFE_METHODS
from cronstable_daemon.builtin.web.server.responses import fail

HEADER: Final = "X-Cronstable-May-Decline"
_RUN_ROUTES: Final = ("/jobs/{name}/cancel", "/jobs/{name}/logs")
_JOB_ROUTES: Final = (
    *("/jobs/", "/runs", "/audit", "/actions", "/activity"),
    *("/definitions", "/schedule/", "/calendar.ics", "/state"),
)
"""The beginnings of the paths whose answer would be wrong without the jobs and their history."""


def may_decline(request: web.Request) -> bool:
    """Return True if the sender will try another node after a 421."""
    return request.headers.get(HEADER) == "true"


def decline_unless_ready(host: Host, request: web.Request) -> None:
    """Fail with 421 if another node should answer. Call this only while the request has had no effect."""
    if not may_decline(request):
        return
    snapshot = host.snapshot()
    if snapshot.stopping:
        fail(421, "the daemon is stopping")
    if not snapshot.ready:
        fail(421, "the daemon is starting")


def needs_this_node(host: Host, path: str, job: str | None) -> bool:
    """Return True for the cancel or the log of an active run here, if other nodes cannot reach it during a stop."""
    if not path.startswith(_RUN_ROUTES):
        return False
    snapshot = host.snapshot()
    return job in snapshot.live and get_coverage(snapshot).source != "store"


class StandbyGuard:
    """Refuses what a daemon cannot do or answer while it stands by for another."""

    def __init__(self, host: Host) -> None:
        self._host = host
        self._is_over = False  # A daemon stands by only at its start, so later requests need no snapshot.

    def check(self, request: web.Request, path: str) -> None:
        """Fail with 503 if the request needs the jobs, and the daemon has not taken them over yet."""
        is_action = request.method not in SAFE_METHODS and path != "/shutdown"
        if self._is_over or not (is_action or path.startswith(_JOB_ROUTES)):
            return
        if self._host.snapshot().standby is not None:
            fail(
                503,
                "this daemon stands by for another that runs the jobs; try again when that one has stopped",
            )
        self._is_over = True
