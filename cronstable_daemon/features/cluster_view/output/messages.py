"""The messages in which nodes ask each other for output and for their stored logs."""

from msgspec import Struct

from cronstable.plugin.contract.log_store import StoredLog


class AskOutput(Struct, frozen=True, tag="output"):
    """A request for the page of a run's output that follows line ``after``.

    With ``after`` 0, the node chooses its most complete copy. It may skip the lines that lack ``wanted``, as
    ``RunLog.read`` does. ``is_probe``: the node should not wait for new lines. ``listed``: the log in its ``LogList``.
    """

    job: str
    run: str
    after: int = 0
    saved: bool = False
    wanted: str = ""
    is_probe: bool = False
    listed: StoredLog | None = None


class AskLogs(Struct, frozen=True, tag="logs"):
    """A request for a ``LogList`` with the newest logs of a job, or with those that follow ``before``."""

    job: str
    before: StoredLog | None = None


class LogList(Struct, frozen=True):
    """A page of the logs in a node's store, newest first. The list ends with an empty page, or with a ``problem``."""

    logs: tuple[StoredLog, ...] = ()
    problem: str | None = None
