"""Turns what Python and libraries print by themselves into lines of the JSON log."""

import io
import json
import logging
import threading
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, redirect_stderr, redirect_stdout

lazy from _typeshed import ReadableBuffer

from cronstable_daemon.lifecycle.json_log import JsonLog
from cronstable_daemon.system.console import Console


@contextmanager
def print_as_json(json_log: JsonLog, output: Console, errors: Console) -> Iterator[None]:
    """Convert each line of ``sys.stdout`` and ``sys.stderr``. A warning or a thread's traceback is one entry."""
    with ExitStack() as undo:
        undo.enter_context(redirect_stdout(_open_text(_JsonLines(json_log, output, "stdout", logging.INFO))))
        undo.enter_context(redirect_stderr(_open_text(_JsonLines(json_log, errors, "stderr", logging.WARNING))))
        logging.captureWarnings(capture=True)
        undo.callback(logging.captureWarnings, capture=False)
        undo.callback(setattr, threading, "excepthook", threading.excepthook)
        threading.excepthook = _log_thread_error
        yield


def _log_thread_error(failure: threading.ExceptHookArgs) -> None:
    if failure.exc_type is not SystemExit:
        logging.getLogger("cronstable").error("a thread has failed", exc_info=failure.exc_value)


def _open_text(lines: _JsonLines) -> io.TextIOWrapper:
    return io.TextIOWrapper(io.BufferedWriter(lines), "utf-8", "backslashreplace", line_buffering=True)


class _JsonLines(io.RawIOBase):
    """Writes each line to a console as JSON. It uses no logger, because a handler may write to this stream."""

    def __init__(self, json_log: JsonLog, console: Console, name: str, level: int) -> None:
        self.name = name
        self._json_log = json_log
        self._console = console
        self._level = level
        self._rest = b""

    def writable(self) -> bool:
        return True

    def fileno(self) -> int:
        return self._console.fd

    def write(self, data: ReadableBuffer) -> int:
        added = bytes(data)
        *lines, self._rest = (self._rest + added).split(b"\n")
        for line in filter(None, lines):
            text = line.decode("utf-8", "replace")
            if not _is_json_object(text):  # A handler of the `logging` section may write JSON itself.
                text = self._json_log.format_notice(text, self._level, logger=self.name)
            self._console.write(f"{text}\n".encode())
        return len(added)


def _is_json_object(text: str) -> bool:
    try:
        return isinstance(json.loads(text), dict)
    except ValueError:
        return False
