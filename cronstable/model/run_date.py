"""The date and the time zone that a run gets."""

from datetime import datetime, time, timedelta

from msgspec import Struct

from cronstable.cron.expression import ClockMark, Schedule
from cronstable.cron.lint import get_zone_name
from cronstable.model.clock import EpochSeconds
from cronstable.model.runs import RunKey


class RunDate(Struct, frozen=True):
    """A ``day`` such as ``2027-03-28``, and the name of its ``zone``. A run without a time has an empty ``day``."""

    day: str
    zone: str

    @property
    def variables(self) -> dict[str, str]:
        """The variables in which a run gets both."""
        return {"CRONSTABLE_SCHEDULED_DATE": self.day, "CRONSTABLE_TIMEZONE": self.zone}


def compute_date(schedule: Schedule, at: EpochSeconds | None) -> RunDate:
    """Return the date that ``schedule`` gives to a time."""
    if at is None:
        return RunDate("", get_zone_name(schedule))
    local = datetime.fromtimestamp(at, schedule.zone)
    is_due_at_midnight = local.time() == time.min and schedule.next_after(at - 1) == at
    if is_due_at_midnight and schedule.mark_at(at) is ClockMark.MOVED:
        # The clocks have skipped the last hour of a day, as in Greenland. The occurrence belongs to that day.
        local -= timedelta(days=1)
    return RunDate(local.date().isoformat(), get_zone_name(schedule))


def get_date(key: RunKey) -> RunDate | None:
    """Return the date that a run has got, or None if its key does not say."""
    if key.scheduled_date is None or key.timezone is None:
        return None
    return RunDate(key.scheduled_date, key.timezone)
