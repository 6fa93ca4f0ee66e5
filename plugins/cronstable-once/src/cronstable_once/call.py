"""Runs a claim in a thread with its own event loop, so that it is renewed whatever the caller's thread does."""

import asyncio
import logging
import os
from concurrent.futures import Future
from contextlib import aclosing

import anyio

from cronstable.api import ConfiguredStore
from cronstable_once.caller import identify_caller
from cronstable_once.claim import Result, Run, log, make_call
from cronstable_once.documents import Documents
from cronstable_once.request import Request
from cronstable_once.threads import PlainThreads, create_future, run_in_thread, run_loop


class _BufferedWarnings(logging.Handler):
    """Keeps the store's warnings until ``pass_on`` is called. Only a winner reports them."""

    def __init__(self) -> None:
        super().__init__(logging.WARNING)
        self._buffer: list[str] | None = []

    def emit(self, record: logging.LogRecord) -> None:
        if self._buffer is None:
            log.warning("%s", record.getMessage())
        else:
            self._buffer.append(record.getMessage())

    def pass_on(self) -> None:
        """Log the kept warnings, and later ones at once."""
        buffered, self._buffer = self._buffer or [], None
        for message in buffered:
            log.warning("%s", message)


class Call:
    """One call, from ``start`` to ``finish``. It shares no connection with other calls.

    ``decision`` gets the run if this call wins, and None if it loses, or else the error that prevents a start.
    """

    def __init__(self, request: Request, configured: ConfiguredStore) -> None:
        self.decision: Future[Run | None] = create_future()
        self._result: Future[Result] = create_future()
        self._closed: Future[None] = create_future()
        self._request = request
        self._configured = configured
        self._caller = identify_caller(configured)
        self._warnings = _BufferedWarnings()
        store_log = logging.Logger(log.name)
        store_log.addHandler(self._warnings)
        self._documents = Documents(configured, store_log)

    def start(self) -> None:
        """Begin to claim the occurrence."""
        run_in_thread(lambda: run_loop(self._serve)).add_done_callback(self._close)

    def finish(self, result: Result) -> Future[None]:
        """Report the end of the work, or give up before it. The future is done when the store is closed.

        In a process that the work has forked, this does nothing, because the record belongs to the parent.
        """
        if os.getpid() != self._caller.pid:
            done: Future[None] = Future()
            done.set_result(None)
            return done
        self._result.set_result(result)
        return self._closed

    def _close(self, served: Future[None]) -> None:
        error = served.exception()
        if not self.decision.done():
            if error is None:
                self.decision.set_result(None)
            else:
                self.decision.set_exception(error)
        elif error is not None:
            log.warning("the result may not be stored: %s", type(error).__name__)
        self._closed.set_result(None)

    async def _serve(self) -> None:
        asyncio.get_running_loop().set_default_executor(PlainThreads())
        result = asyncio.wrap_future(self._result)

        async def work(run: Run) -> Result:
            self._warnings.pass_on()
            self.decision.set_result(run)
            return await result

        async with aclosing(self._documents):
            with anyio.CancelScope() as scope:
                # A result before the decision means that the caller has given up.
                result.add_done_callback(lambda _: None if self.decision.done() else scope.cancel())
                try:
                    await make_call(self._request, self._caller, self._configured, self._documents, work)
                finally:
                    result.cancel()
