"""Reads and changes documents in the state store, with timeouts and retries."""

import logging
from collections.abc import Awaitable, Callable, Sequence
from contextlib import AsyncExitStack, suppress
from typing import Final

import anyio
import msgspec

from cronstable.api import ConfiguredStore, Seconds, StateStore, StoreUnavailable
from cronstable_once.times import CallRefused

TRY_TIMEOUT: Final[Seconds] = 10.0
PATIENCE: Final[Seconds] = 15.0
"""How long a failed operation is tried again."""
RETRY_PAUSE: Final[Seconds] = 0.5


class Documents:
    """A connection that opens on first use. A missing document reads as its type's default.

    Methods raise ``StoreUnavailable``, or ``CallRefused`` for a document that is not of its type.
    """

    def __init__(self, configured: ConfiguredStore, log: logging.Logger) -> None:
        self._configured = configured
        self._log = log
        self._stack = AsyncExitStack()
        self._store: StateStore | None = None

    async def aclose(self) -> None:
        """Close the connection. A failure to do so changes no outcome."""
        with suppress(Exception):
            await self._stack.aclose()

    async def list_names(self, prefix: str) -> Sequence[str]:
        """Return the names of the documents that begin with ``prefix``."""
        return await self._retry(lambda store: store.documents(prefix), PATIENCE)

    async def read[D: msgspec.Struct](self, name: str, kind: type[D], patience: Seconds = PATIENCE) -> D:
        """Return a document."""
        return await self.change(name, kind, lambda stored: stored, patience)

    async def change[D: msgspec.Struct](
        self, name: str, kind: type[D], apply: Callable[[D], D], patience: Seconds = PATIENCE
    ) -> D:
        """Replace a document with the result of ``apply`` atomically, and return that result.

        Each try begins with a read. After a lost answer, ``apply`` therefore sees whether its write took effect.
        """

        async def swap(store: StateStore) -> D:
            while True:
                document = await store.get(name)
                old = kind() if document is None else _decode(name, document.data, kind)
                new = apply(old)
                version = None if document is None else document.version
                if new == old or await store.put(name, msgspec.json.encode(new), version) is not None:
                    return new

        return await self._retry(swap, patience)

    async def _retry[T](self, call: Callable[[StateStore], Awaitable[T]], patience: Seconds) -> T:
        clock = self._configured.clock
        deadline = clock.now().boot + patience
        while True:
            try:
                return await self._try(call)
            except StoreUnavailable:
                if clock.now().boot >= deadline:
                    raise
            await clock.sleep(RETRY_PAUSE)

    async def _try[T](self, call: Callable[[StateStore], Awaitable[T]]) -> T:
        try:
            with anyio.move_on_after(TRY_TIMEOUT):
                if self._store is None:
                    opened, _ = await self._stack.enter_async_context(self._configured.open(self._log))
                    self._store = opened
                return await call(self._store)
        except StoreUnavailable, CallRefused:
            raise
        except Exception as error:
            # A store's defect must not reach the caller as a failure of the work. Its text may hold a secret.
            raise StoreUnavailable(f"the store raised {type(error).__name__}", ambiguous=True) from error
        raise StoreUnavailable(f"no answer within {TRY_TIMEOUT:g} s", ambiguous=True)


def _decode[D: msgspec.Struct](name: str, data: bytes, kind: type[D]) -> D:
    try:
        return msgspec.json.decode(data, type=kind)
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        raise CallRefused(f"the document {name!r} in the store cannot be read ({error}); restore it") from None
