"""Delivers one event of a node through the first of several ``report`` blocks that works."""

from collections.abc import Callable, Iterable, Mapping
from functools import partial
from typing import Final

import anyio

from cronstable.config.fault_reporters import DESTINATION_TIMEOUT, TOTAL_TIMEOUT
from cronstable.model.clock import Clock, Seconds
from cronstable.model.job import Json
from cronstable.plugin.contract.notifier import HealthChange
from cronstable_daemon.engine.reporting.delivery import Chain, MessageDeliverer, QueuedMessage

POLL_INTERVAL: Final[Seconds] = 0.2


async def send_to_first(
    message: HealthChange,
    choices: Iterable[Mapping[str, Mapping[str, Json]]],
    on_delivered: Callable[[], None],
    deliverer: MessageDeliverer,
    clock: Clock,
) -> None:
    """Queue the message for one choice after the other, until one has delivered it.

    A choice whose first tries have failed keeps the message in its backlog, until any choice delivers it.
    """
    delivered: set[int] = set()

    def confirm(number: int) -> None:
        if not delivered:
            on_delivered()
        delivered.add(number)

    def is_superseded(number: int) -> bool:
        return bool(delivered) and number not in delivered

    with anyio.move_on_after(TOTAL_TIMEOUT):
        for number, sections in enumerate(filter(None, choices)):
            if delivered:
                break
            # The first choice keeps its order with the node's other events. The others must not wait behind it.
            subject = f"choice {number}" if number else ""
            for name, section in sections.items():
                entry = QueuedMessage(message, Chain(subject, name), partial(confirm, number), clock.now().boot)
                entry.is_superseded = partial(is_superseded, number)
                deliverer.add(entry, section)
            with anyio.move_on_after(DESTINATION_TIMEOUT):
                while deliverer.has_queued(subject):
                    await clock.sleep(POLL_INTERVAL)
