"""Run ids that a released lease gives back."""

from __future__ import annotations

from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from cronstable.election.rules.lease_state import Acquire, Answered, Event, Request
from cronstable.model.lease import Grant, Held, HeldTerm, Seen, Unreadable, Vacant

UNSETTLED: Final = 16
"""So many acquisitions in a row that were not answered are kept in mind: the last of them are those that may land."""


class ReturnedClaims(Struct, frozen=True):
    """Run ids that a released lease gives back, for the term that is won right after it was seen released.

    ``seen``: what the lease showed last; ``returned``: what the term ``fence`` got. ``unsettled``: the nonces of
    acquisitions that were not answered: one that landed all the same is adopted when the lease shows it.
    """

    seen: tuple[str, ...] = ()
    fence: int = -1
    returned: tuple[str, ...] = ()
    unsettled: tuple[str, ...] = ()

    def note(self, request: Request, event: Event) -> ReturnedClaims:
        """Take in how a request went."""
        if not isinstance(event, Answered):
            if isinstance(request, Acquire) and request.over is None:
                return replace(self, unsettled=(*self.unsettled, request.nonce)[-UNSETTLED:])
            return self
        match event.observation:
            case Vacant(returned=returned):
                return replace(self, seen=returned)
            case Held(grant) if isinstance(request, Acquire):
                return ReturnedClaims((), grant.fence, self.seen if request.over is None else ())
            case Seen(record) if record.nonce in self.unsettled:
                return ReturnedClaims((), record.fence, self.seen)
            case Unreadable() if self.unsettled:
                return self
            case _:
                return ReturnedClaims((), self.fence, self.returned) if self.seen or self.unsettled else self

    def term(self, grant: Grant | None) -> HeldTerm | None:
        """The term of ``grant``, with what it inherited."""
        if grant is None:
            return None
        return HeldTerm(grant.fence, self.returned if self.fence == grant.fence else ())
