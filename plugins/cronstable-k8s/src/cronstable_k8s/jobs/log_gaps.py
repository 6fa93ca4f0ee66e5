"""Decides whether the copy of a container's log may lack lines.

The kubelet rotates a large log, and serves only the newest file. A stream that keeps up moves on to the next file and
loses nothing. Lines are lost if no stream is open at the rotation, or if it falls behind by a whole file.
"""

from datetime import UTC, datetime
from typing import Final

from cronstable.api import Seconds
from cronstable_k8s.jobs.log_position import read_time
from cronstable_k8s.jobs.objects import Container, parse_time

FIRST_LINE: Final = b" "
"""What a shell command's container prints first. A log that begins otherwise has lost its start."""
MAX_LAG: Final[Seconds] = 3.0
"""The shortest time between two rotations that a kubelet allows."""
MAX_UNWATCHED: Final[Seconds] = 10.0
"""How often a kubelet looks at the size of a log by default."""
FELL_BEHIND: Final = "the daemon fell behind the pod, and the kubelet has rotated the log"
RESTARTED: Final = "the container was restarted before its log was read"
NO_POD: Final = "a pod of the Job is gone or cannot be read"
POD_GONE: Final = "the pod was deleted before its log was read to the end"


def format_time(at: float) -> str:
    """Format a time as the apiserver takes it."""
    return f"{datetime.fromtimestamp(at, UTC):%Y-%m-%dT%H:%M:%SZ}"


def describe_break(last_line: bytes, container: Container) -> str:
    """Describe the loss of what followed a line."""
    cause = "the container was restarted" if container.restart_count else "the kubelet has rotated the log"
    at = read_time(last_line)
    return cause if at is None else f"{cause} before the lines after {format_time(at)} were read"


def check_start(first_line: bytes, container: Container, *, is_marked: bool, watched_since: float) -> str | None:
    """Return why the start of a log may be missing. Without ``FIRST_LINE``, a loss looks like a silent start."""
    state, first_at = container.state.terminated or container.state.running, read_time(first_line)
    started_at = None if state is None else parse_time(state.started_at)
    if state is None or not started_at:
        return None
    lines = "its lines" if first_at is None else f"the lines up to {format_time(first_at)}"
    if is_marked:
        is_whole = first_line.partition(b" ")[2] == FIRST_LINE
        return None if is_whole else f"the kubelet has rotated the log before {lines} were read"
    if min(filter(None, (watched_since, first_at, parse_time(state.finished_at)))) <= started_at + MAX_UNWATCHED:
        return None
    return f"the log was read late, so the kubelet may have rotated it before {lines} were read"
