"""The lines of JSON that the daemon and a client process exchange.

The daemon sends a ``Target`` and then ``Batch`` after ``Batch``. The target and each request get one ``Reply``, in
order. A line from the client is a list of replies.
"""

from typing import Any, Final

from msgspec import Struct, field

from cronstable.api import RunEnd, TlsFiles

LOAD_TIMEOUT: Final = 120
REPLY_TIMEOUT: Final = 20


class Target(Struct, frozen=True):
    """An app, or the URLs that stand for one. The URLs are secret."""

    app: str | None
    broker: str | None
    result_backend: str | None
    tls: TlsFiles


class Publish(Struct, tag=True):
    """Publishes a task once. Its first record is kept for ``keep`` seconds, even if results expire sooner."""

    id: str
    task: str
    args: list[Any]
    kwargs: dict[str, Any]
    options: dict[str, Any]
    keep: int


class Describe(Struct, tag=True):
    """Asks whether a task with these options stores its result."""

    task: str
    options: dict[str, Any]


class Revoke(Struct, tag=True):
    """Tells the workers to drop a task, and to signal its process if it has begun."""

    id: str
    signal: str


class Read(Struct, tag=True):
    """Reads the records of tasks from the result backend."""

    ids: list[str]


class Locate(Struct, tag=True):
    """Asks the workers which of these tasks they have."""

    ids: list[str]


type Request = Publish | Describe | Revoke | Read | Locate


class Batch(Struct):
    """Requests to execute in order. ``more`` is True if another batch follows at once."""

    requests: list[Request]
    more: bool


class Record(Struct, omit_defaults=True):
    """A task's entry in the result backend. ``received`` is True if a worker wrote it."""

    received: bool = False
    end: RunEnd | None = None
    stdout: str = ""
    stderr: str = ""


class Reply(Struct, omit_defaults=True):
    """The answer to a request. ``error`` holds no secret. ``in_doubt``: a failed request may have taken effect."""

    error: str | None = None
    in_doubt: bool = False
    stores_result: bool = False
    records: dict[str, Record] = field(default_factory=dict)
    located: list[str] = field(default_factory=list)
