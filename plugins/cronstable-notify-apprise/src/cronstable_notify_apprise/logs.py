"""Keeps the log records of Apprise and its clients out of the log, because they quote URLs and answers."""

import logging
import re
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass
from typing import Final

_LIBRARIES: Final = ("apprise", "oauthlib", "paho", "requests", "slixmpp", "urllib3")
_STATUS: Final = re.compile(r"\berror=([1-5]\d\d)\b")


@dataclass(slots=True)
class Clues:
    """The facts about a failure that are safe to show: an HTTP status and the name of an exception type.

    Apprise reports them only in its log records.
    """

    status: int | None = None
    error: str | None = None


_clues: Final[ContextVar[Clues | None]] = ContextVar("clues", default=None)


@contextmanager
def withhold_logs() -> Iterator[Clues]:
    """Drop the records that the libraries log in this thread, and keep their safe facts. Other threads still log."""
    apprise = logging.getLogger("apprise")
    if not apprise.isEnabledFor(logging.WARNING):
        apprise.setLevel(logging.WARNING)
    # A logger's filter does not see the records of its children.
    for name, logger in logging.root.manager.loggerDict.copy().items():
        if name.startswith(_LIBRARIES) and isinstance(logger, logging.Logger):
            logger.addFilter(_filter_record)
    clues = Clues()
    token = _clues.set(clues)
    try:
        yield clues
    finally:
        _clues.reset(token)


def _filter_record(record: logging.LogRecord) -> bool:
    clues = _clues.get()
    if clues is None:
        return True
    if record.name == "apprise" and record.levelno >= logging.WARNING:
        if status := _STATUS.search(record.getMessage()):
            clues.status = int(status[1])
        elif isinstance(error := sys.exception(), OSError):
            clues.error = type(error).__name__
    return False
