"""Remembers the reports that did not reach their receivers, for ``cronstable status``."""

from typing import Final

from msgspec import Struct

from cronstable.model.clock import Seconds
from cronstable.model.events import UndeliveredReport

SHOWN_FOR: Final[Seconds] = 86_400.0
"""How long a failure is shown after its last try."""
LIMIT: Final = 1000


class ReportRoute(Struct, frozen=True):
    """The messages of one event of one job to one kind of reporter. ``job`` is None for the ``notify`` section."""

    job: str | None
    event: str
    reporter: str


class _FailedDelivery(Struct, frozen=True):
    report: UndeliveredReport
    section: object
    until: float


class FailedDeliveryLog:
    """The latest failure of each route. A ``section`` identifies one reporter's settings. Times are boot times."""

    def __init__(self) -> None:
        self._failures: dict[ReportRoute, _FailedDelivery] = {}

    def add(self, route: ReportRoute, section: object, error: str, now: float, *, is_retrying: bool) -> None:
        """Record a failed try. Beyond ``LIMIT`` routes, the one that failed longest ago is forgotten."""
        self._failures.pop(route, None)
        report = UndeliveredReport(route.job, route.event, route.reporter, error, is_retrying)
        self._failures[route] = _FailedDelivery(report, section, now + SHOWN_FOR)
        if len(self._failures) > LIMIT:
            del self._failures[next(iter(self._failures))]

    def clear(self, route: ReportRoute, section: object) -> None:
        """Record a delivery. It also ends the section's other failures, unless their reports are still being tried."""
        self._failures.pop(route, None)
        for other, failure in list(self._failures.items()):
            if failure.section == section and not failure.report.is_retrying:
                del self._failures[other]

    def list_current(self, now: float) -> tuple[UndeliveredReport, ...]:
        """Return the failures to show, latest first."""
        return tuple(failure.report for failure in reversed(self._failures.values()) if now < failure.until)
