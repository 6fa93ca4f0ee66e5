"""The maintenance windows in answers, and the rule by which each list of next times marks a postponed one."""

from typing import Annotated, Final, TypedDict

from msgspec import Meta

from cronstable_daemon.http_api.common import Time
lazy from cronstable.api import Job

WINDOW_CHANNEL: Final = "maintenance"
"""The ``channel`` of a mute that comes from a window."""


class MaintenanceJson(TypedDict):
    """A maintenance window that is open now. `window` has several names if windows overlap."""

    window: str
    since: Time
    until: Time
    pauses: Annotated[bool, Meta(description="False if the window only mutes.")]


class PostponedJson(TypedDict):
    """A scheduled time inside a maintenance window. It starts no earlier than the Unix time `until_timestamp`."""

    window: str
    until_timestamp: int
    too_late: Annotated[bool, Meta(description="`startingDeadlineSeconds` ends before the window, so it is missed.")]


def find_postponement(job: Job, at: int) -> PostponedJson | None:
    """Return what a window does to the job's scheduled time ``at``, or None if it starts on time."""
    span = job.windows.pausing.find_span(at)
    if span is None:
        return None
    deadline = job.options.starting_deadline
    is_too_late = deadline is not None and at + deadline < span.end
    return {"window": span.name, "until_timestamp": int(span.end), "too_late": is_too_late}
