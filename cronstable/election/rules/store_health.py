"""Remembers why the lease store fails. A full or read-only store answers reads, so a read proves no recovery."""

from msgspec import Struct

from cronstable.election.rules.lease_state import Acquire, Answered, Event, LeaseState, Renew, RequestFailed
from cronstable.model.lease import Held, Seen, Unreadable


class StoreHealth(Struct, frozen=True):
    """The errors of the latest read and the latest write of the lease."""

    read_error: str | None = None
    write_error: str | None = None

    @property
    def error(self) -> str | None:
        """The error to show, or None if the store works."""
        return self.read_error or self.write_error

    def apply(self, event: Event, before: LeaseState, after: LeaseState) -> StoreHealth:
        """Return the health after ``event``. A write error lasts until any node writes the lease."""
        match event:
            case RequestFailed(detail) if before.in_flight and isinstance(before.in_flight.request, Acquire | Renew):
                return StoreHealth(write_error=detail)
            case RequestFailed(detail) | Answered(Unreadable(detail)):
                return StoreHealth(detail, self.write_error)
            case Answered(Held()):
                return StoreHealth()
            case Answered(Seen()) if after.observed is not before.observed:
                return StoreHealth()
            case Answered():
                return StoreHealth(write_error=self.write_error)
            case _:
                return self
