"""What the runs of a daemon share: one client process and one poller for each app or broker."""

from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from functools import cache

import anyio
from msgspec import Struct, field

from cronstable.api import Host
from cronstable_celery.messages import Target
from cronstable_celery.poller import Poller
from cronstable_celery.process import ClientProcess


class Engine(Struct, frozen=True):
    """The access to one target. ``unfollowed`` names the tasks that were logged as storing no result."""

    client: ClientProcess
    poller: Poller
    unfollowed: set[str] = field(default_factory=set)


@asynccontextmanager
async def open_engines(host: Host) -> AsyncIterator[Callable[[Target], Engine]]:
    """Yield a function that returns the engine of a target. Leaving the block ends all client processes."""
    async with anyio.create_task_group() as tasks:

        @cache
        def get_engine(target: Target) -> Engine:
            client = ClientProcess(target, tasks)
            return Engine(client, Poller(client.call, host.clock, tasks))

        yield get_engine
        tasks.cancel_scope.cancel()
