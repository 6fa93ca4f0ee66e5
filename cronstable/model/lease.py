"""The values exchanged with a lease store: holders, grants, observations and append results."""

import json
from dataclasses import dataclass, field

from cronstable.model.clock import Seconds


class StoreUnavailable(Exception):
    """The store was unreachable or gave no usable answer. This is the only exception that a store may raise.

    ``ambiguous`` is True if a write may have been committed anyway.
    """

    def __init__(self, message: str, *, ambiguous: bool = False) -> None:
        super().__init__(message)
        self.ambiguous = ambiguous


class StoreFull(StoreUnavailable):
    """The store refused a write for its size or for lack of space. The write has not taken effect and never will.

    The message has the cause and the remedy. An append then returns ``Full``.
    """

    def __init__(self, message: str) -> None:
        super().__init__(message)


@dataclass(frozen=True, slots=True)
class Holder:
    """A process that holds or wants a lease: a display name, and a token unique to the process (never a host name)."""

    name: str
    token: str

    def __str__(self) -> str:
        return f"{self.name}#{self.token}"

    @classmethod
    def parse(cls, text: str) -> Holder:
        """Split ``name#token`` at the last ``#``. Text without ``#`` gives an empty token."""
        name, sep, token = text.rpartition("#")
        return cls(name, token) if sep else cls(text, "")


@dataclass(frozen=True, slots=True)
class LeaseRecord:
    """A lease as read from the store.

    ``nonce`` identifies the last write. Only the holder's process can have generated it.
    ``ttl``: the seconds that the holder stored. A challenger uses this value instead of its own setting.
    ``expires_at``: wall seconds by the holder's clock, if the store keeps an expiry.
    ``mark`` is the version of the stored bytes. Equal versions mean that nothing was written in between.
    """

    holder: Holder
    fence: int
    nonce: str
    ttl: Seconds
    expires_at: float | None = None
    mark: str = ""


@dataclass(frozen=True, slots=True)
class Grant:
    """A lease granted to this process. Each renewal returns a new grant.

    ``fence`` increases with every term. ``nonce`` identifies the last confirmed write, and ``tried`` holds the nonces
    of later unconfirmed writes. ``ttl``: the seconds that the store granted.
    ``data`` is private to the store, such as a lease id or revision. The host passes it back unchanged.
    """

    holder: Holder
    fence: int
    nonce: str
    ttl: Seconds
    expires_at: float | None = None
    tried: tuple[str, ...] = ()
    data: object = None

    def owns(self, record: LeaseRecord) -> bool:
        """Return True if ``record`` belongs to this term and this process wrote it last."""
        return (
            record.holder.token == self.holder.token
            and record.fence == self.fence
            and (record.nonce == self.nonce or record.nonce in self.tried)
        )


@dataclass(frozen=True, slots=True)
class HeldTerm:
    """The term that this process holds, identified by the lease's ``fence``.

    ``returned``: as in ``Vacant``.
    ``forgot_until``: the store went back in time, and may lack the claims that were made up to this boot time.
    """

    fence: int
    returned: tuple[str, ...] = ()
    forgot_until: float | None = field(default=None, repr=False)


@dataclass(frozen=True, slots=True)
class Held:
    """The write succeeded, and this process holds the lease."""

    grant: Grant


@dataclass(frozen=True, slots=True)
class Seen:
    """The store contains this lease record. Reading a record never grants leadership, even if it names this node.

    ``is_copy``: the store can tell that the record was copied into it since its last write, as by a restore. A node
    without its file then distrusts the store. Only the first answer that a node gets needs to say so.
    """

    record: LeaseRecord
    is_copy: bool = field(default=False, compare=False, repr=False)


@dataclass(frozen=True, slots=True)
class Vacant:
    """The lease does not exist or was released. ``fence`` is the last fence known to the store.

    ``returned``: ids of runs that the last holder claimed but did not start.
    ``nonce``: that of the last write, if the store has let the lease expire. Without it, a node cannot notice a restore
    from a copy of the same term. It is None after a release.
    """

    fence: int | None = None
    returned: tuple[str, ...] = ()
    nonce: str | None = field(default=None, compare=False, repr=False)


@dataclass(frozen=True, slots=True)
class Unreadable:
    """The stored lease is corrupt or of another version. This counts neither as vacant nor as contact for quorum."""

    detail: str


Observation = Held | Seen | Vacant | Unreadable


@dataclass(frozen=True, slots=True)
class Won:
    """The append succeeded within this term. ``at``: wall seconds by the store's clock, if it has one."""

    at: float | None = None


@dataclass(frozen=True, slots=True)
class Taken:
    """The record number is already used. ``record`` holds the stored bytes, and is empty if they were trimmed."""

    record: bytes


@dataclass(frozen=True, slots=True)
class Fenced:
    """The append was rejected because the term has ended."""


@dataclass(frozen=True, slots=True)
class Full:
    """The append was rejected for its size or for lack of space, and will never take effect.

    ``at``: as in ``Won``. ``detail``: the cause and the remedy, for the operator.
    """

    at: float | None = None
    detail: str = ""


@dataclass(frozen=True, slots=True)
class Unknown:
    """The store did not answer. The append may have taken effect, or may do so later."""

    detail: str = ""


@dataclass(frozen=True, slots=True)
class Span:
    """The numbers of the first and last record in a claim log, both 0 if there is no log.

    They are only a hint, because a listing can lag. Only ``append`` is authoritative. ``at``: as in ``Won``.
    """

    first: int
    last: int
    at: float | None = None


Appended = Won | Taken | Fenced | Full | Unknown


def may_be_record(data: bytes) -> bool:
    """Return True if ``data`` could be a claim log record of this or a later version. Never set such data aside.

    In every version, a record is a JSON object with the key ``v``. Stores with one value per record keep it unwrapped.
    """
    try:
        document = json.loads(data)
    except ValueError, RecursionError:
        return False
    return isinstance(document, dict) and "v" in document
