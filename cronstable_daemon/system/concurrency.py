"""Works through many items with a few tasks."""

from collections.abc import Awaitable, Callable, Iterable
from typing import Final

import anyio

TASKS: Final = 8
ITEMS_PER_STEP: Final = 16
"""The number of items after which each task yields to the event loop."""


async def for_each[T](items: Iterable[T], visit: Callable[[T], Awaitable[None]], *, tasks: int = TASKS) -> None:
    """Visit the items in a few concurrent tasks, without stalling the event loop."""
    waiting = iter(items)

    async def work() -> None:
        for number, item in enumerate(waiting, start=1):
            await visit(item)
            if number % ITEMS_PER_STEP == 0:
                await anyio.lowlevel.checkpoint()

    async with anyio.create_task_group() as group:
        for _ in range(tasks):
            group.start_soon(work)
