"""Passes the run ids that a holder returned in its release to the next term."""

from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from cronstable.election.rules.lease_state import Acquire, Answered, Event, Request
from cronstable.model.lease import Grant, Held, HeldTerm, Seen, Unreadable, Vacant

MAX_UNANSWERED_ACQUISITIONS: Final = 16
"""Number of recent unanswered acquisitions to remember. They may still take effect."""


class ReturnedClaims(Struct, frozen=True):
    """The run ids found in a released lease. Only the term that directly follows the release inherits them."""

    seen: tuple[str, ...] = ()  # run ids in the last read of the vacant lease
    fence: int = -1
    returned: tuple[str, ...] = ()  # run ids returned to the term with that fence
    unsettled: tuple[str, ...] = ()  # nonces of unanswered acquisitions, which inherit too if they took effect

    def record_outcome(self, request: Request, event: Event) -> ReturnedClaims:
        """Return the state after a lease request ended with ``event``."""
        if not isinstance(event, Answered):
            if isinstance(request, Acquire) and request.over is None:
                return replace(self, unsettled=(*self.unsettled, request.nonce)[-MAX_UNANSWERED_ACQUISITIONS:])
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

    def make_term(self, grant: Grant | None, forgot_until: float | None = None) -> HeldTerm | None:
        """Return the term of ``grant`` with the run ids that were returned to it."""
        if grant is None:
            return None
        return HeldTerm(grant.fence, self.returned if self.fence == grant.fence else (), forgot_until)
