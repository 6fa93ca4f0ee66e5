"""What a caller needs for each route.

A GET needs ``view`` unless it is listed here, because it may show a command or output. Any other method changes
something. So a new route is closed to a caller who may only read the state.
"""

from typing import Final

from aiohttp import web

from cronstable_daemon.builtin.web.server.auth import SAFE_METHODS
from cronstable_daemon.builtin.web.settings import CONTROL, START, STATE, VIEW

STATE_PATHS: Final = frozenset(
    {
        *("/version", "/job-set-id", "/openapi.json", "/metrics", "/status", "/activity", "/node", "/node/history"),
        *("/jobs", "/events", "/calendar.ics", "/summary", "/runs", "/audit", "/audit/to-repair", "/state"),
        *("/drain/status", "/cluster", "/members", "/fleet", "/handover", "/leadership"),
        *(f"/jobs/{{name}}{end}" for end in ("", "/runs", "/decisions", "/resources", "/trends", "/calendar.ics")),
        *(f"/schedule/{end}" for end in ("preview", "next", "pressure", "starts", "suggest", "why")),
    }
)
"""Paths that show the state. A caller without ``view`` gets only the marked fields of their JSON."""
SELF_FILTERING: Final = frozenset({"/jobs", "/events"})
"""Paths whose handlers call ``hide_details`` for each entry, because their answers are cached or endless."""

TOKEN_NEEDED: Final = frozenset({"/shutdown"})
"""Paths that always need a token. They are refused if no token is configured."""
ALL_JOBS_NEEDED: Final = frozenset(
    {"/metrics", "/state/documents", "/state/records", "/drain", "/drain/status", "/undrain", "/shutdown"}
)
"""Paths that a token with ``jobs`` may not use."""
FOR_USERS: Final = frozenset(
    {
        *("/whoami", "/summary", "/cluster", "/jobs", "/runs", "/audit", "/audit/to-repair", "/audit/repair-plan"),
        *("/schedule/preview", "/schedule/next", "/schedule/why", "/pause", "/resume", "/rerun", "/rerun/step"),
        *(f"/jobs/{{name}}{end}" for end in ("", "/runs", "/decisions", "/logs", "/logs/page", "/logs/search")),
        *(f"/jobs/{{name}}/{end}" for end in ("logs/text", "output", "start", "cancel", "rerun", "pause", "resume")),
    }
)
"""The only paths of the users' socket. A definition has root's settings, and a mute or a dismissal hides from root."""


def choose_scope(request: web.Request, path: str) -> str | None:
    """Return the scope that a request needs, or None if any will do. ``path`` is empty if no route matches."""
    if request.method not in SAFE_METHODS:
        is_plain_start = path == "/jobs/{name}/start" and request.query.get("force") != "true"
        return START if is_plain_start else CONTROL
    if path == "/whoami":
        return None
    if path in STATE_PATHS:
        return STATE
    has_no_content = not path or request.method == "OPTIONS"
    return STATE if has_no_content else VIEW
