"""The refusals of a wrong field in a request's body or query."""

from collections.abc import Callable
from functools import partial
from typing import Final

from msgspec import Struct

from cronstable_daemon.http_api.refusal_codes import Code, Refusal

FIRST_YEAR: Final = 1970
LAST_YEAR: Final = 2099
MAX_PAUSE_SECONDS: Final = 2_592_000


class IfWrong(Struct, frozen=True):
    """Annotates a field of a body. ``refuse`` takes the field's name."""

    refuse: Callable[[str], Refusal]


def must_be(expected: str) -> IfWrong:
    """Annotate a field so that a wrong value is refused with "NAME must be ``expected``"."""
    return IfWrong(partial(refuse_field, expected=expected))


def refuse_field(name: str, expected: str) -> Refusal:
    """Refuse a field that is not as ``expected``."""
    return Refusal(f"{name} must be {expected}", Code.BAD_FIELD, {"field": name, "expected": expected})


def refuse_time(name: str) -> Refusal:
    """Refuse a field that is no scheduled time."""
    text = f"{name} must be a time from {FIRST_YEAR} to {LAST_YEAR} with its offset, such as 2026-01-01T00:00:00Z"
    return Refusal(text, Code.BAD_TIME, {"field": name, "first_year": FIRST_YEAR, "last_year": LAST_YEAR})


def refuse_length(name: str) -> Refusal:
    """Refuse a field that is no length of a pause."""
    text = f"{name} must be a number from 1 to {MAX_PAUSE_SECONDS}"
    return Refusal(text, Code.BAD_PAUSE_LENGTH, {"max_seconds": MAX_PAUSE_SECONDS})


def refuse_end(name: str) -> Refusal:
    """Refuse a field that is no end of a pause."""
    return Refusal(f"{name} must be a time with its offset, such as 2026-01-01T00:00:00Z")
