"""How commands wait for a node.

They poll, because the events of a node cover only that node, and a load balancer may send each request to another.
"""

import threading
from collections.abc import Callable
from http import HTTPStatus
from typing import Final

from cronstable.model.clock import Seconds
from cronstable_daemon.cli.remote.client import ConnectionLost, ErrorResponse, NodeError

MIN_POLL: Final[Seconds] = 0.2
MAX_POLL: Final[Seconds] = 1.0
MAX_FAILURES: Final = 60
"""How many requests in a row may fail, as they do during a restart or a failover."""


def poll[T](look: Callable[[], T | None], longest: Seconds = MAX_POLL) -> T:
    """Call ``look`` until it returns a result. Raise its ``NodeError`` if that is final, or keeps coming."""
    failures = 0
    pause = MIN_POLL
    while True:
        pause = sleep(pause, MAX_POLL if failures else longest)
        try:
            if (found := look()) is not None:
                return found
            failures = 0
        except NodeError as error:
            failures += 1
            if not may_pass(error) or failures > MAX_FAILURES:
                raise


def may_pass(error: NodeError) -> bool:
    """Return True if the same request may succeed later. A refused token, for one, stays refused."""
    if isinstance(error, ErrorResponse):
        return error.status >= HTTPStatus.INTERNAL_SERVER_ERROR
    return isinstance(error, ConnectionLost)


def sleep(pause: Seconds = MAX_POLL, longest: Seconds = MAX_POLL) -> Seconds:
    """Wait before a request, and return the pause before the next."""
    threading.Event().wait(pause)
    return min(longest, pause * 1.5)
