"""Divides the receivers of one section. Pagers get each alert at once, and the others get groups."""

from enum import Enum, auto

from cronstable.plugin.contract.notifier import ClosesIncidents, HasPagers, Notifier


class Audience(Enum):
    """The receivers that a message is for."""

    ALL = auto()
    PAGERS = auto()
    CHATS = auto()

    async def includes(self, notifier: Notifier, receiver: str) -> bool:
        """Return True if the receiver gets the message. Raises like ``Notifier.send``."""
        if self is Audience.ALL:
            return True
        if isinstance(notifier, HasPagers):
            is_pager = await notifier.is_pager(receiver)
        else:
            is_pager = isinstance(notifier, ClosesIncidents)
        return is_pager == (self is Audience.PAGERS)
