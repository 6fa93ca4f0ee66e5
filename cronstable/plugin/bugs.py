"""Describes an unexpected exception of a plugin, and logs its traceback for ``--debug``."""

import logging
import os
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from types import FrameType
from typing import Final
lazy import traceback

from msgspec import Struct

TRACEBACK_LOG: Final = logging.getLogger("cronstable.tracebacks")
"""Gets each traceback at debug level. ``--debug`` turns it on."""

_CALLERS: Final = sys.stdlib_module_names | {"cronstable", "anyio", "pluggy", "stevedore"}
"""The host, and the libraries through which it calls a plugin. A package above the host sets ``CALLS_PLUGINS``."""


class Bug(Struct, frozen=True):
    """An exception on one line. A status that the HTTP API shows gets only the ``summary``, which names no file."""

    summary: str
    place: str | None

    def __str__(self) -> str:
        return self.summary if self.place is None else f"{self.summary} ({self.place})"


def describe_bug(error: BaseException, *, with_text: bool = True) -> Bug:
    """Return the type and text of a plugin's exception, and its place in the plugin. Log the traceback too.

    Pass ``with_text=False`` where the text may quote a secret.
    """
    member = unwrap_group(error)
    text = ""
    if with_text:
        text = str(member.msg or "") if isinstance(member, SyntaxError) else str(member)
    text = " ".join(text.split())
    name = type(member).__name__
    bug = Bug(f"{name}: {text}" if text else name, _find_place(error))
    if TRACEBACK_LOG.isEnabledFor(logging.DEBUG):
        lines = _format_traceback(error, set(), with_source=with_text)
        TRACEBACK_LOG.debug("a plugin raised %s\n%s", name, "\n".join(lines))
    return bug


@contextmanager
def suppress_plugin_errors() -> Iterator[None]:
    """Ignore whatever a plugin raises in the block. ``--debug`` still shows a bug."""
    try:
        yield
    except OSError:
        pass  # An outage is no bug.
    except Exception as error:  # noqa: BLE001 - a plugin can raise anything
        describe_bug(error, with_text=False)


def unwrap_group(error: BaseException) -> BaseException:
    """Return the first exception of a task group, or ``error`` itself."""
    while isinstance(error, BaseExceptionGroup):
        error = error.exceptions[0]
    return error


def _find_place(error: BaseException) -> str | None:
    """Return the innermost line of the package that the host has called. Other packages are its libraries."""
    frames = list(traceback.walk_tb(error.__traceback__))
    while isinstance(error, BaseExceptionGroup):
        error = error.exceptions[0]
        frames += traceback.walk_tb(error.__traceback__)
    if isinstance(error, SyntaxError) and error.filename and error.filename.endswith(".py"):
        return _format_place(error.filename, error.lineno)
    plugin = None
    place = None
    for frame, line in frames:
        package = _get_foreign_package(frame)
        plugin = plugin or package
        if package is not None and package == plugin:
            place = _format_place(frame.f_code.co_filename, line)
    return place


def _get_foreign_package(frame: FrameType) -> str | None:
    """Return the frame's top-level package, or None if the frame cannot be a plugin's code."""
    if frame.f_code.co_filename.startswith("<"):
        return None
    package, _, below = str(frame.f_globals.get("__name__")).partition(".")
    if below.startswith("builtin."):  # A builtin plugin is in the package of its caller.
        return package
    names = getattr(sys.modules.get(package), "__dict__", {})
    if package in _CALLERS or names.get("CALLS_PLUGINS"):
        return None
    return package


def _format_place(file: str, line: int | None) -> str:
    """Name the file as it is imported, without the directories of this machine."""
    names = [file.removeprefix(f"{root}/") for root in sys.path if root and file.startswith(f"{root}/")]
    return f"{min(names, key=len, default=os.path.basename(file))}, line {line}"


def _format_traceback(error: BaseException, seen: set[int], *, with_source: bool) -> Iterator[str]:
    """Yield the frames of an exception, its causes and its members. Their texts may quote secrets, and are left out."""
    seen.add(id(error))
    cause = error.__cause__ if error.__suppress_context__ else error.__context__
    if cause is not None and id(cause) not in seen:
        yield from _format_traceback(cause, seen, with_source=with_source)
        yield "That exception has led to the next one."
    yield "Traceback (most recent call last):"
    for frame in traceback.extract_tb(error.__traceback__):
        yield f'  File "{frame.filename}", line {frame.lineno}, in {frame.name}'
        if with_source and frame.line:
            yield f"    {frame.line}"
    yield type(error).__name__
    if isinstance(error, BaseExceptionGroup):
        for member in error.exceptions:
            yield from _format_traceback(member, seen, with_source=with_source)
