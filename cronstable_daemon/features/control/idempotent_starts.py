"""Starts at most one run per idempotency key: reserves the key, starts the run, and confirms the start."""

import logging
from collections import defaultdict
from collections.abc import Awaitable, Callable
from dataclasses import replace
from functools import partial
from typing import Final

import anyio
from attrs import define

from cronstable.model.clock import Clock, Seconds
from cronstable.model.lease import StoreUnavailable
from cronstable.plugin.contract.commands import CommandOutcome, Done, Refused, StartRun
from cronstable.plugin.contract.lease_store import StartKeys
from cronstable.plugin.contract.system import Ids
from cronstable_daemon.features.control.idempotency_stores import Scope
from cronstable_daemon.features.control.rules import idempotency_keys as keys
from cronstable_daemon.features.control.rules.idempotency_keys import Entry, Shard
from cronstable_daemon.system.background_tasks import BackgroundTasks

STORE_TIMEOUT: Final[Seconds] = 5.0
"""The timeout of one update of a shard, including its repetitions after conflicts."""
CONFIRMATION_WAIT: Final[Seconds] = 10.0
"""How long a repeated delivery waits for the result of the first."""
POLL_INTERVAL: Final[Seconds] = 0.1
SETTLE_INTERVAL: Final[Seconds] = 2.0

type Launch = Callable[[str], Awaitable[CommandOutcome]]
"""Starts the run under the given run id."""


@define(kw_only=True, eq=False, repr=False, slots=False)
class IdempotentStarts:
    """Executes start commands that have an idempotency key or a scheduled time."""

    _choose_store: Callable[[], tuple[StartKeys, Scope]]
    _background: BackgroundTasks
    _clock: Clock
    _ids: Ids
    _log: logging.Logger

    def __attrs_post_init__(self) -> None:
        self._locks: defaultdict[int, anyio.Lock] = defaultdict(anyio.Lock)

    async def start(self, command: StartRun, launch: Launch) -> CommandOutcome:
        """Call ``launch`` unless the command is a repetition. A refused start does not use up its key."""
        digest = keys.hash_key(command.job, command.idempotency_key, command.scheduled_at, command.params)
        own = Entry(self._ids.token(8), int(self._clock.now().wall), params=keys.hash_params(command.params))
        try:
            store, scope = self._choose_store()
            entry = await self._reserve(store, digest, own)
        except StoreUnavailable as error:
            return Refused(f"not started, because the idempotency key cannot be checked: {error}", temporary=True)
        if entry is None:
            return Refused("not started: too many idempotency keys were used in the last hour", temporary=True)
        if entry.params != own.params and command.idempotency_key is not None:
            return Refused(f"the idempotency key belongs to run {entry.run_id}, with other parameters; use a new key")
        if entry.started:
            return Done(entry.run_id, duplicate=True, idempotency_scope=scope)
        if entry != own:
            return Refused(
                f"an earlier delivery may have started run {entry.run_id}, but its node has not confirmed that; "
                "check the job's runs, and use a new key to start it again"
            )
        # A cancelled request or a stop must not leave its key unconfirmed. Both steps have their own timeouts.
        with anyio.CancelScope(shield=True), self._background.counting():
            outcome = await launch(own.run_id)
            started = isinstance(outcome, Done)
            if not await self._settle(digest, own.run_id, started=started):
                self._background.start(partial(self._keep_settling, digest, own.run_id, started=started))
        return replace(outcome, idempotency_scope=scope) if isinstance(outcome, Done) else outcome

    async def _reserve(self, store: StartKeys, digest: str, own: Entry) -> Entry | None:
        """Return the entry that holds the key, or None if its shard is full. Waits for another run's confirmation."""
        deadline = self._clock.now().boot + CONFIRMATION_WAIT
        may_be_written = False

        def add(shard: Shard) -> Shard:
            nonlocal may_be_written
            changed = keys.reserve(shard, digest, own, store.start_keys_limit)
            may_be_written = changed is not shard or may_be_written
            return changed

        try:
            while True:
                entry = (await self._update(store, digest, add)).get(digest)
                if entry is None or entry == own or entry.started or self._clock.now().boot >= deadline:
                    return entry
                await self._clock.sleep(POLL_INTERVAL)
        except StoreUnavailable, anyio.get_cancelled_exc_class():
            if may_be_written:
                self._background.start(partial(self._keep_settling, digest, own.run_id, started=False))
            raise

    async def _settle(self, digest: str, run_id: str, *, started: bool) -> bool:
        """Confirm or free a reservation. Return False if the store did not answer."""
        try:
            store, _ = self._choose_store()
            await self._update(store, digest, lambda shard: keys.settle(shard, digest, run_id, started=started))
        except StoreUnavailable:
            return False
        return True

    async def _keep_settling(self, digest: str, run_id: str, *, started: bool) -> None:
        with anyio.move_on_after(keys.RETENTION):
            while True:
                # Sleep first, because an unanswered write may still arrive.
                await self._clock.sleep(SETTLE_INTERVAL)
                if await self._settle(digest, run_id, started=started):
                    return

    async def _update(self, store: StartKeys, digest: str, change: Callable[[Shard], Shard]) -> Shard:
        """Apply ``change`` to the key's shard with compare-and-swap. Raises only ``StoreUnavailable``."""
        number = keys.locate_shard(digest)
        try:
            with anyio.fail_after(STORE_TIMEOUT):
                async with self._locks[number]:
                    while True:
                        data = await store.read_start_keys(number)
                        before = self._decode(number, data)
                        after = change(before)
                        if after == before or await store.swap_start_keys(number, data, keys.encode(after)):
                            return after
                        await anyio.lowlevel.checkpoint()
        except StoreUnavailable:
            raise
        except TimeoutError:
            raise StoreUnavailable(f"the store did not answer within {STORE_TIMEOUT:g} s") from None
        except Exception as error:  # the store comes from a plugin
            self._log.exception("unexpected store error in the idempotency keys")
            raise StoreUnavailable(type(error).__name__) from error

    def _decode(self, number: int, data: bytes) -> Shard:
        shard = keys.decode(data, self._clock.now().wall)
        if shard is None:
            self._log.error("shard %d of the idempotency keys is damaged and is reset; its starts may repeat", number)
        return shard or {}
