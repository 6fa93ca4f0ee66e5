"""Words what a maintenance window does to a scheduled time."""

from datetime import tzinfo

from cronstable_daemon.cli.terminal import format_time, sanitize
lazy from cronstable_daemon.http_api.maintenance import PostponedJson


def format_postponement(postponed: PostponedJson, zone: tzinfo | None) -> str:
    """Return a phrase such as "waits for the maintenance window database, until 2026-11-29 08:00 UTC"."""
    window = f"the maintenance window {sanitize(postponed['window'])}"
    if postponed["too_late"]:
        return f"missed: startingDeadlineSeconds ends before {window}"
    return f"waits for {window}, until {format_time(postponed['until_timestamp'], zone)}"
