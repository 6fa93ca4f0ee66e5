"""Decides which alerts for one destination wait, until when, and which of them a newer one replaces."""

import math
from collections.abc import Callable
from typing import Final

from msgspec import Struct, field
from msgspec.structs import replace

from cronstable.model.clock import Seconds
from cronstable.model.decision import STUCK
from cronstable.model.policies import AlertPolicy
from cronstable.plugin.bugs import describe_bug
from cronstable.plugin.contract.notifier import Report
from cronstable.plugin.descriptors import NotifierBackend

_LISTING_VARIABLES: Final = frozenset({"message", "short_message"})
_GROUP_VARIABLES: Final = _LISTING_VARIABLES | {"subject", "event", "success", "alert", "host", "at", "url"}
"""The template variables that describe a whole group. The others describe only its first job."""


def takes_groups(backend: NotifierBackend, settings: object) -> bool:
    """Return True if a section's messages would show all jobs of a group.

    A template that is written for one job would hide the others, or open a page for only the first.
    """
    if backend.list_variables is None or settings is None or isinstance(settings, Exception):
        return False
    try:
        used = set(backend.list_variables(settings))
    except Exception as error:  # noqa: BLE001 - a plugin's bug must not cost an alert
        describe_bug(error, with_text=False)  # Only --debug shows it.
        return False
    if "jobs" in used:
        return True
    return used <= _GROUP_VARIABLES and not used.isdisjoint(_LISTING_VARIABLES)


def is_new_failure(report: Report) -> bool:
    """Return True for the first message of an incident."""
    return report.alert is not None and report.alert.kind == "failing"


def is_recovery(report: Report) -> bool:
    """Return True if the job runs again. It may still have work to repair."""
    return report.alert is not None and report.alert.kind == "recovered"


def choose_interval(policy: AlertPolicy, report: Report) -> Seconds:
    """Return the interval of an alert's group. Reminders and recoveries follow the misses of their incident."""
    if report.alert is None or not report.alert.missed:
        return policy.group_interval
    is_miss = report.record.missed or report.record.skip_reason == STUCK
    if is_new_failure(report) and not is_miss:
        return policy.group_interval
    return policy.miss_interval


class WaitingAlert(Struct, frozen=True):
    """What an incident has to tell: one report, or a failure and its recovery. ``confirm`` records the delivery."""

    reports: tuple[Report, ...]
    confirm: Callable[[], None]


class Window(Struct):
    """The alerts that wait for one destination, by incident. Times are boot times.

    ``quiet_at``: from then on, a new failure goes out at once.
    """

    interval: Seconds
    waiting: dict[str, WaitingAlert] = field(default_factory=dict)
    due_at: float = math.inf
    quiet_at: float = -math.inf

    @property
    def has_only_good_news(self) -> bool:
        """True if alerts wait, and each ends an incident whose failure has gone out."""
        return bool(self.waiting) and all(alert.reports[0].event == "onSuccess" for alert in self.waiting.values())

    def is_quiet(self, now: float) -> bool:
        """Return True if no failure has gone out for an interval."""
        is_about_to_send = self.due_at <= now
        return now >= self.quiet_at and not is_about_to_send

    def note_first(self, incident: str, now: float) -> None:
        """Begin an interval with a failure that goes out at once."""
        self.waiting.pop(incident, None)
        self.quiet_at = now + self.interval

    def add(self, incident: str, alert: WaitingAlert, now: float) -> None:
        """Let an alert wait until the end of the present interval, or else for a whole one."""
        self.hurry(self.quiet_at if now < self.quiet_at else now + self.interval)
        older = self.waiting.get(incident)
        self.waiting[incident] = alert if older is None else _merge(older, alert)

    def hurry(self, due_at: float) -> None:
        """End the wait at this time at the latest."""
        self.due_at = min(self.due_at, due_at)

    def take(self, now: float) -> list[WaitingAlert]:
        """Remove and return the waiting alerts. A failure among them begins the next interval."""
        taken = list(self.waiting.values())
        self.waiting = {}
        self.due_at = math.inf
        if any(is_new_failure(alert.reports[0]) for alert in taken):
            self.quiet_at = now + self.interval
        return taken


def _merge(older: WaitingAlert, newer: WaitingAlert) -> WaitingAlert:
    """The newer alert replaces the older one, but a failure that has not been told is kept."""
    first = older.reports[0]
    latest = newer.reports[-1]
    if not is_new_failure(first) or is_new_failure(latest):
        return newer
    return replace(newer, reports=(first, latest) if is_recovery(latest) else older.reports)
