"""The daemon's signals, and what they do while its event loop does not handle them."""

import os
import signal
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

STOP_SIGNALS: Final = (signal.SIGTERM, signal.SIGINT, signal.SIGQUIT)
"""The images of PHP and nginx are stopped with SIGQUIT."""
RELOAD_SIGNALS: Final = (signal.SIGHUP, signal.SIGUSR2)
"""Scripts that were written for supercronic send SIGUSR2."""


@contextmanager
def handle_early_signals() -> Iterator[None]:
    """Exit at a stop signal and ignore a reload signal, until the daemon installs its own handlers.

    The default action would not do, because the kernel drops such a signal for process 1. Python handles SIGINT.
    """
    for number in RELOAD_SIGNALS:
        signal.signal(number, signal.SIG_IGN)  # The configuration is read next anyway.
    before = {number: signal.signal(number, _exit) for number in (signal.SIGTERM, signal.SIGQUIT)}
    try:
        yield
    finally:
        for number, handler in before.items():
            if signal.getsignal(number) is _exit:
                signal.signal(number, handler)


def _exit(_number: int, _frame: object) -> None:
    # Nothing has started yet. An exception could be swallowed, as by the import of a plugin.
    os._exit(0)


def ignore_late_signals() -> None:
    """Let a daemon that has stopped write its last lines. The event loop has restored the default actions."""
    for number in (*STOP_SIGNALS, *RELOAD_SIGNALS):
        signal.signal(number, signal.SIG_IGN)
