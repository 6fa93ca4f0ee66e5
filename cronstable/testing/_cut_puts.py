"""Cuts the connection to a state store's server at each packet of a ``put``."""

from collections.abc import Awaitable, Callable
from contextlib import aclosing, suppress

import anyio

from cronstable.model.lease import StoreUnavailable
from cronstable.plugin.contract.state_store import StateStore
from cronstable.testing._swap_contract import CUT_TIMEOUT, MAX_STEPS, CutHarness
from cronstable.testing.history import record_event
from cronstable.testing.races import real_threads


async def cut_puts(harness: CutHarness, open_store: Callable[[], Awaitable[StateStore]]) -> None:
    """Assert that each ``put`` raises, or says truly whether it has written."""
    for step in range(MAX_STEPS):
        name = f"cut{step}"
        has_won = None
        async with aclosing(await open_store()) as writer:
            await writer.get(name)  # The cut should meet the write, and not a login.
            record_event(f"the connection is cut after {step} more packets")
            async with harness.cut_connection(step) as was_cut:
                with real_threads(), anyio.move_on_after(CUT_TIMEOUT), suppress(StoreUnavailable):
                    has_won = await writer.put(name, b"1", None) is not None
        async with aclosing(await open_store()) as reader:
            is_stored = await reader.get(name) is not None
        assert has_won in (None, is_stored), (
            "On a cut connection, put has said the opposite of what the server has done. "
            "Raise StoreUnavailable if the outcome is unknown, and turn off the driver's retries of writes."
        )
        if not was_cut():
            return
