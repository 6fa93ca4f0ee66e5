"""Delivers events to subscribers without ever blocking the sender."""

import logging
from collections import deque
from collections.abc import AsyncIterator

import anyio

from cronstable.model.events import Event, RunFinished
from cronstable.model.output import fit_into_queue
from cronstable.model.printable import format_count

SUBSCRIBER_QUEUE_LIMIT = 1_000


class _Subscriber:
    def __init__(self, kinds: tuple[type[Event], ...]) -> None:
        self.kinds = kinds
        self.queue: deque[Event] = deque()
        self.wake = anyio.Event()
        self.dropped = 0

    def offer(self, event: Event) -> None:
        if len(self.queue) >= SUBSCRIBER_QUEUE_LIMIT:
            self.queue.popleft()
            self.dropped += 1
        if isinstance(event, RunFinished):
            waiting = (other.record for other in self.queue if isinstance(other, RunFinished))
            event = RunFinished(fit_into_queue(event.record, waiting))
        if not self.queue:
            self.wake.set()
        self.queue.append(event)


class EventBus:
    """Sends each event to its subscribers. A slow subscriber loses its oldest events, and the loss is logged."""

    def __init__(self, log: logging.Logger) -> None:
        self._log = log
        self._subscribers: list[_Subscriber] = []

    def emit(self, event: Event) -> None:
        """Queue ``event`` for every subscriber of its kind."""
        for subscriber in self._subscribers:
            if not subscriber.kinds or isinstance(event, subscriber.kinds):
                subscriber.offer(event)

    async def subscribe(self, *kinds: type[Event]) -> AsyncIterator[Event]:
        """Yield future events of the given kinds, or all events if no kind is given."""
        subscriber = _Subscriber(kinds)
        self._subscribers.append(subscriber)
        try:
            while True:
                while subscriber.queue:
                    yield subscriber.queue.popleft()
                if subscriber.dropped:
                    self._log.warning(
                        "an event listener is too slow: %s dropped", format_count(subscriber.dropped, "event")
                    )
                    subscriber.dropped = 0
                subscriber.wake = anyio.Event()
                await subscriber.wake.wait()
        finally:
            self._subscribers.remove(subscriber)
