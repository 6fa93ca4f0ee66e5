"""Shares one login among all calls, and lets it outlast them.

etcd hashes the password for each login, and goes on when the client hangs up. Giving up and trying again would make
a slow login ever slower.
"""

import asyncio
from collections.abc import Awaitable, Callable

import anyio

from cronstable.api import Seconds


class Logins:
    """The logins in progress, at most one for each member. They are bare tasks, because a store has no task group."""

    def __init__(self, log_in: Callable[[str], Awaitable[None]]) -> None:
        self._log_in = log_in
        self._tasks: dict[str, asyncio.Task[Exception | None]] = {}

    async def wait(self, endpoint: str, timeout: Seconds) -> bool:
        """Join or begin the login at ``endpoint``. Return whether any login succeeded in time, or raise its error."""
        self._tasks = {name: task for name, task in self._tasks.items() if not task.done()}
        if endpoint not in self._tasks:
            self._tasks[endpoint] = asyncio.create_task(self._run(endpoint))
        own, pending = self._tasks[endpoint], set(self._tasks.values())
        with anyio.move_on_after(timeout):
            while own in pending:
                done, pending = await asyncio.wait(pending, return_when=asyncio.FIRST_COMPLETED)
                if any(not task.cancelled() and task.result() is None for task in done):
                    return True
            if not own.cancelled() and (error := own.result()) is not None:
                raise error
        return False

    def cancel(self) -> None:
        """End the logins in progress."""
        while self._tasks:
            self._tasks.popitem()[1].cancel()

    async def _run(self, endpoint: str) -> Exception | None:
        try:
            await self._log_in(endpoint)
        except Exception as error:  # noqa: BLE001 - the calls that still wait raise it
            return error
        return None
