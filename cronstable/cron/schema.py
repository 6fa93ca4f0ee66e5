"""The JSON Schema of one item of a job's ``schedule``."""

from collections.abc import Mapping
from typing import Any, Final


def _text(description: str, example: str) -> Mapping[str, Any]:
    return {"type": "string", "description": description, "examples": [example]}


SCHEDULE_ITEM: Final[Mapping[str, Any]] = {
    "type": ["string", "object"],
    "properties": {
        "every": _text(
            "An interval in s, m, h (elapsed time), or in d, w (at the same local time). Without `from`, it counts "
            "from the start of 1970: in UTC for s, m, h, and in the job's zone for d, w.",
            "90m",
        ),
        "at": _text("The date and time of a single run. A date alone means the start of that day.", "2027-03-01T10:00"),
        "cron": _text("A cron expression.", "0 2 * * *"),
        "from": _text("The first day or time. `every` counts from it.", "2027-02-01"),
        "until": _text("The last day or time.", "2027-02-28"),
        **{
            column: _text("A column of a cron expression.", "*")
            for column in ("second", "minute", "hour", "dayOfMonth", "month", "year", "dayOfWeek")
        },
        "dayMatch": {
            "type": "string",
            "enum": ["any", "all"],
            "default": "any",
            "description": "If both day columns are restricted, `any` needs one to match and `all` needs both.",
        },
    },
    "additionalProperties": False,
}
