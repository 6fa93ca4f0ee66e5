"""The messages in which nodes share their runs. The store and the peer exchange carry the same ``Update``."""

import json
from collections.abc import Iterable
from typing import Any, Final

from msgspec import Struct, ValidationError, convert, to_builtins

from cronstable.model.clock import EpochSeconds, Seconds
from cronstable.model.cluster_runs import Member
from cronstable.model.runs import LiveRun, PendingRetry

PAGE_BYTES: Final = 96 * 1024
"""The size limit of each list in a message. An update has two lists and its ``WaitsUpdate``. A peer accepts 256 KiB."""
WAITS_BYTES: Final = 48 * 1024


class RunsChange(Struct, frozen=True):
    """New runs of ``job`` on ``node``. ``rows`` have the format of the stored history."""

    job: str
    node: str
    version: int
    rows: list[dict[str, Any]]
    failures: tuple[float, ...] = ()


class Lifetime(Struct, frozen=True):
    """When a daemon has started and stopped. It starts only occurrences after the first time and up to the second.

    ``formed_at`` is when the cluster first had a quorum, as far as the daemon knows.
    It has started no elected job for a time after ``idle_after``. Updates stored up to 2.7 do not say that.
    """

    started_at: EpochSeconds
    stopped_at: EpochSeconds | None = None
    formed_at: EpochSeconds | None = None
    idle_after: EpochSeconds | None = None


class Sender(Struct, frozen=True):
    """The node that wrote an update. ``instance`` changes when it restarts. ``term``: its fence while it leads.

    An update that a version before 2.4 has left in the store has no ``lifetime``. ``log_place`` is the
    ``place`` of its log store, if it has one.
    """

    name: str
    instance: str
    version: str
    address: str | None = None
    term: int | None = None
    drained: bool = False
    lifetime: Lifetime | None = None
    log_problem: str | None = None
    log_place: str | None = None
    gives_way: bool = False
    never_leads: bool = False

    @property
    def is_stopping(self) -> bool:
        """True if the daemon starts nothing more."""
        return self.lifetime is not None and self.lifetime.stopped_at is not None

    def to_member(self, last_contact: float) -> Member:
        """Return the sender as a member that is up."""
        return Member(
            self.name,
            "up",
            self.address,
            self.version,
            last_contact,
            drained=self.drained,
            gives_way=self.gives_way,
            never_leads=self.never_leads,
        )


class SharedWait(Struct, frozen=True, array_like=True, tag="w"):
    """A waiting attempt. Its ``reason`` is None if it equals that of its ``Pool``.

    If ``retry`` is set, the entry describes the job's pending retry.
    """

    job: str
    scheduled_at: EpochSeconds | None
    attempt: int
    since: float
    reason: str | None
    pool: str | None
    deadline: float | None
    retry: PendingRetry | None = None


class Pool(Struct, frozen=True, array_like=True, tag="p"):
    """A pool in use. ``reason`` says why the attempts in its queue wait."""

    name: str
    limit: int | None
    active: tuple[str, ...]
    waiting: int
    reason: str


class Gone(Struct, frozen=True, array_like=True, tag="x"):
    """The end of a ``SharedWait``, or of the use of the pool ``name`` if ``attempt`` is None."""

    name: str
    scheduled_at: EpochSeconds | None = None
    attempt: int | None = None


class WaitsUpdate(Struct, frozen=True):
    """The changes of a node's waiting attempts and pools after version ``since``, up to version ``upto``.

    If ``since`` is 0, they replace all earlier ones. ``more``: further changes are waiting.
    """

    since: int
    upto: int
    changes: tuple[SharedWait | Pool | Gone, ...] = ()
    more: bool = False


class Update(Struct, frozen=True, rename="camel"):
    """A node's active runs at wall time ``at``, and the changes of its table up to version ``upto``.

    The node counts as silent after ``valid_for`` seconds without another update. ``more``: further changes are waiting.
    ``busy``: the node has active runs or waiting retries, so it looks for requests.
    ``calls``: the idle nodes for which a request is waiting. ``waits`` is None if the node has never used an admission
    rule. ``lacks``: the instances that should send all their ``WaitsUpdate`` again.
    """

    sender: Sender
    at: float
    valid_for: Seconds
    upto: int = 0
    running: tuple[LiveRun, ...] = ()
    changes: tuple[RunsChange, ...] = ()
    more: bool = False
    stopped: bool = False
    busy: bool = False
    calls: tuple[str, ...] = ()
    waits: WaitsUpdate | None = None
    lacks: tuple[str, ...] = ()


class Cursor(Struct, frozen=True):
    """A reader's position in the table of ``instance``.

    The reader has every row up to version ``complete``. While it reads a series of pages, ``page`` runs ahead.
    """

    instance: str = ""
    complete: int = 0
    page: int = 0

    def advance(self, update: Update) -> Cursor:
        """Return the position after ``update``."""
        complete = self.complete if update.sender.instance == self.instance else 0
        return Cursor(update.sender.instance, complete if update.more else update.upto, update.upto)


class AskRuns(Struct, frozen=True, tag="runs"):
    """A request for an ``Update``. It omits the runs of the nodes in ``without``, which the caller asks directly.

    ``waits``: the version of the ``WaitsUpdate`` that the caller has. ``sender``: the caller.
    ``replaces``: the ids of the runs to end, because the caller is about to replace them.
    """

    cursor: Cursor
    without: tuple[str, ...] = ()
    waits: int = 0
    sender: Sender | None = None
    replaces: tuple[str, ...] = ()


class Stopping(Struct, frozen=True, tag="stopping"):
    """The update of a node that has closed its port. The answer lists the ids of the runs that it must end."""

    update: Update


class Changed(Struct, frozen=True, tag="changed"):
    """A notice that ``node`` has new runs to fetch."""

    node: str


class RequestEnvelope(Struct, frozen=True):
    """A request in the store for the daemon with the instance ``to``.

    From wall time ``at``, the node ``sender`` waits ``within`` seconds for the answer in its document ``slot``.
    """

    id: str
    sender: str
    slot: int
    to: str
    at: float
    within: Seconds
    request: Any


class ReplyEnvelope(Struct, frozen=True):
    """The answer to the request envelope ``id``, written at wall time ``at``. ``body`` is the encoded message."""

    id: str
    at: float
    body: str


def encode(message: object) -> bytes:
    """Serialise a message. msgspec's own JSON would reject the lone surrogates of undecodable output."""
    return json.dumps(to_builtins(message), separators=(",", ":")).encode("ascii")


def decode(raw: bytes, kind: Any) -> Any:
    """Parse a message of type ``kind``. Raise ``ValueError`` if it is malformed."""
    try:
        return convert(json.loads(raw, parse_constant=int), kind)  # int() rejects NaN and Infinity.
    except (ValidationError, ValueError, RecursionError, OverflowError) as error:
        raise ValueError("the message is malformed") from error


def take_page[T](items: Iterable[T], limit: int = PAGE_BYTES) -> tuple[tuple[T, ...], bool]:
    """Return the first items that fit ``limit`` bytes, but at least one, and whether any are left."""
    page: list[T] = []
    size = 0
    for item in items:
        size += len(encode(item))
        if page and size > limit:
            return tuple(page), True
        page.append(item)
    return tuple(page), False


def describe_error(error: Exception) -> str:
    """Return the text of an error, or its type if it has none."""
    return str(error) or type(error).__name__
