"""Moves the times of a crontab entry, for cronie's ``RANDOM_DELAY``."""

from cronstable.cron.expression import NICKNAMES
from cronstable.cron.fields import MAX_LENGTH, FieldError, list_values, parse_field


def delay_expression(text: str, minutes: int) -> str:
    """Return a five-column expression that is due up to ``minutes`` later than ``text``.

    The delay is shortened so that a single time of day stays within its day, and other times within their hour.
    ``@reboot``, derived times such as ``H``, and invalid expressions are returned unchanged.
    """
    columns = NICKNAMES.get(text.lower(), text).split()
    if len(columns) != 5 or sum(map(len, columns)) > MAX_LENGTH:
        return text
    try:
        starts = list_values("minute", parse_field("minute", columns[0]))
        hours = list_values("hour", parse_field("hour", columns[1]))
    except FieldError:
        return text
    if len(starts) == len(hours) == 1:
        hour, minute = divmod(min(hours[0] * 60 + starts[0] + minutes, 24 * 60 - 1), 60)
        columns[:2] = str(minute), str(hour)
    elif shift := min(minutes, 59 - starts[-1]):
        columns[0] = ",".join(str(start + shift) for start in starts)
    return " ".join(columns)
