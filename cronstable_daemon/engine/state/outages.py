"""What a run does if it cannot check its lock or its hold, and ``onStoreUnavailable`` is not written.

With a shared store, the run waits briefly for an answer. Without one, it is missed.
"""

from collections.abc import Awaitable, Callable
from typing import Final

import anyio

from cronstable.config.validation.peers import is_store_shared
from cronstable.model.clock import Clock, Seconds
from cronstable.model.job import Job
from cronstable.model.runs import RunKey, Trigger
from cronstable_daemon.engine.state.client import CALL_TIMEOUT, StateClient

PATIENCE: Final[Seconds] = CALL_TIMEOUT + 5.0
"""How long a run waits for the store. That outlasts one call that hangs."""
MANUAL_PATIENCE: Final[Seconds] = 4.0
"""The same for a manual start, whose caller waits 5 s for a refusal."""
ASK_INTERVAL: Final[Seconds] = 0.5


def needs_answer(state: StateClient, key: RunKey) -> bool:
    """Return True if the run must not start without the store's answer. A retry does start."""
    policy = state.policy
    if policy is None or "onStoreUnavailable" in policy.section or key.trigger is Trigger.RETRY:
        return False
    if state.info is None:
        # The store has never been open. Limit: a directory with `topology: auto` then counts as local.
        return bool(is_store_shared(policy))
    return state.shared


def compute_patience(job: Job, key: RunKey, now: float) -> Seconds:
    """Return how long a run waits for the store."""
    if key.trigger is Trigger.MANUAL:
        return MANUAL_PATIENCE
    if key.trigger is not Trigger.SCHEDULE or (following := job.schedule.next_after(int(now))) is None:
        return PATIENCE
    # The waiting run counts as active, so `concurrencyPolicy` would skip the next occurrence without an alert.
    until_following = following - now - ASK_INTERVAL
    return min(PATIENCE, max(ASK_INTERVAL, until_following))


async def wait_for_answer(
    ask: Callable[[], Awaitable[bool]], patience: Seconds, state: StateClient, clock: Clock
) -> bool:
    """Call ``ask`` until it returns True. Return False if ``patience`` runs out first."""
    with anyio.move_on_after(patience):
        while not await ask():
            state.wake()  # The store may be back long before the client's next try.
            await clock.sleep(ASK_INTERVAL)
        return True
    return False
