"""``Once``: the decorator and context manager for Python programs."""

import asyncio
import functools
import inspect
import os
from collections.abc import Callable, Coroutine
from contextvars import ContextVar
from datetime import datetime, timedelta
from types import TracebackType
from typing import Any, Final, overload

import anyio
import anyio.lowlevel

from cronstable.api import ConfiguredStore
from cronstable_once.call import Call
from cronstable_once.claim import INTERRUPTED, Result, Run
from cronstable_once.records import Outcome
from cronstable_once.request import Request, build_request
from cronstable_once.threads import require_real_threads, wait_for
from cronstable_once.times import DEFAULT_TOLERANCE

_entered: Final[ContextVar[tuple[tuple[Guard, Call], ...]]] = ContextVar("cronstable_once", default=())
"""The blocks that the current thread or task is in, innermost last."""


class Once:
    """Runs work in only one of the processes that call it for a scheduled time.

    ``config`` is a file or directory with a ``state`` section. It is read here, and ``InvalidSettings`` is raised if it
    cannot be used. Each call has its own thread and connection, so threads, greenlets and forked processes can share
    this object. A process that eventlet has patched cannot have such a thread, and gets a ``RuntimeError``.
    """

    def __init__(self, config: str | os.PathLike[str]) -> None:
        require_real_threads()
        self._configured = ConfiguredStore(config)

    def __call__(
        self,
        name: str,
        *,
        schedule: str | None = None,
        scheduled_at: datetime | None = None,
        timezone: str | None = None,
        tolerance: float | str | timedelta = DEFAULT_TOLERANCE,
        no_overlap: bool = False,
        run_anyway: bool = False,
    ) -> Guard:
        """Return a decorator and context manager for the job ``name``. Raise ``ValueError`` for a wrong argument.

        The arguments are those of ``cronstable once``. A call raises ``StoreUnavailable`` if the store cannot decide,
        and ``CallRefused`` if no scheduled time is safe to start, or if the time has already failed on this server.
        The call has not run the work in either case.
        """
        request = build_request(
            name,
            schedule=schedule,
            scheduled_at=scheduled_at,
            timezone=timezone,
            tolerance=tolerance,
            no_overlap=no_overlap,
            run_anyway=run_anyway,
        )
        return Guard(request, self._configured)

    @property
    def current(self) -> Run:
        """The run of the decorated function or block that is executing. Raise ``LookupError`` outside of one."""
        for _, call in reversed(_entered.get()):
            if (run := call.decision.result()) is not None:
                return run
        raise LookupError("this thread or task has not won an occurrence")


class Guard:
    """A decorator and a context manager for one job. It can be used again, and by several threads and tasks at once.

    A decorated function returns None if the call loses. A ``with`` block always runs: it gets the ``Run`` if the call
    wins, and None if it loses.
    """

    def __init__(self, request: Request, configured: ConfiguredStore) -> None:
        self._request = request
        self._configured = configured

    @overload
    def __call__[**P, R](
        self, function: Callable[P, Coroutine[Any, Any, R]]
    ) -> Callable[P, Coroutine[Any, Any, R | None]]: ...
    @overload
    def __call__[**P, R](self, function: Callable[P, R]) -> Callable[P, R | None]: ...
    def __call__[**P](self, function: Callable[P, Any]) -> Callable[P, Any]:
        if inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function):
            raise TypeError("a generator runs after its call has returned; use a `with` block inside it")

        @functools.wraps(function)
        def run_plain(*args: P.args, **kwargs: P.kwargs) -> Any:
            with self as run:
                return None if run is None else function(*args, **kwargs)

        @functools.wraps(function)
        async def run_async(*args: P.args, **kwargs: P.kwargs) -> Any:
            async with self as run:
                return None if run is None else await function(*args, **kwargs)

        is_async = inspect.iscoroutinefunction(function) or inspect.iscoroutinefunction(type(function).__call__)
        return run_async if is_async else run_plain

    def __enter__(self) -> Run | None:
        call = Call(self._request, self._configured)
        call.start()
        try:
            run = wait_for(call.decision)
        except BaseException:
            wait_for(call.finish(INTERRUPTED))
            raise
        _entered.set((*_entered.get(), (self, call)))
        return run

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        wait_for(self._leave().finish(_to_result(error)))

    async def __aenter__(self) -> Run | None:
        call = Call(self._request, self._configured)
        call.start()
        try:
            # If the decision is already made, awaiting it would let a cancelled task start the work.
            await anyio.lowlevel.checkpoint()
            run = await asyncio.wrap_future(call.decision)
        except BaseException:
            await _finish(call, INTERRUPTED)
            raise
        _entered.set((*_entered.get(), (self, call)))
        return run

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        await _finish(self._leave(), _to_result(error))

    def _leave(self) -> Call:
        entered = _entered.get()
        index = max(i for i, (guard, _) in enumerate(entered) if guard is self)
        _entered.set(entered[:index] + entered[index + 1 :])
        return entered[index][1]


async def _finish(call: Call, result: Result) -> None:
    # The shield cannot hang, because each operation on the store has a timeout.
    with anyio.CancelScope(shield=True):
        await asyncio.wrap_future(call.finish(result))


def _to_result(error: BaseException | None) -> Result:
    """Return the result of a block. Only an exception's type is stored, because its text may hold a secret."""
    if error is None or (isinstance(error, SystemExit) and error.code in (None, 0)):
        return Result(Outcome.SUCCESS)
    return Result(Outcome.FAILURE, type(error).__name__)
