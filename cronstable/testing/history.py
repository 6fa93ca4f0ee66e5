"""Adds the broken promise, and the events that led to it, to each failure of a contract test."""

import dataclasses
import functools
import inspect
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import AsyncExitStack, ExitStack, contextmanager, suppress
from contextvars import ContextVar
from typing import Any, Final
from unittest.mock import patch

from cronstable.leadership import CasStore
from cronstable.plugin.contract.lease_store import ClaimLog, LeaseStore, RebootMarks
from cronstable.plugin.contract.state_store import Document, StateStore, StoredRecord

KEPT_EVENTS: Final = 40
STORE_CALLS: Final = CasStore.__abstractmethods__ | {
    name for kind in (LeaseStore, ClaimLog, RebootMarks, StateStore) for name in vars(kind) if name[0] != "_"
}
HARNESS_CALLS: Final = (
    "record",
    "delete",
    "garble",
    "outage",
    "rollback",
    "expire_now",
    "step_clock",
    "silence",
    "pass_time",
)

_EVENTS: ContextVar[deque[str] | None] = ContextVar("events", default=None)


def record_event(text: str) -> None:
    """Add a line to the history of the running contract test."""
    events = _EVENTS.get()
    if events is not None:
        events.append(text)


@contextmanager
def unrecorded() -> Iterator[None]:
    """Leave the calls inside the block out of the history."""
    token = _EVENTS.set(None)
    try:
        yield
    finally:
        _EVENTS.reset(token)


def explain_failures(test: Callable[..., Any]) -> Callable[..., Any]:
    """Wrap a test of the kit. Its promise is the first line of its docstring, or else its name."""
    promise = (inspect.getdoc(test) or test.__name__.removeprefix("test_").replace("_", " ")).splitlines()[0]

    @functools.wraps(test)
    def run(*args: Any, **kwargs: Any) -> None:
        with _explain(promise):
            test(*args, **kwargs)

    @functools.wraps(test)
    async def run_async(*args: Any, **kwargs: Any) -> None:
        async with AsyncExitStack() as handles:
            with _explain(promise), ExitStack() as patches:
                _record_harness(kwargs.get("harness", args[-1]), patches, handles)
                await test(*args, **kwargs)

    return run_async if inspect.iscoroutinefunction(test) else run


@contextmanager
def _explain(promise: str) -> Iterator[None]:
    events: deque[str] = deque(maxlen=KEPT_EVENTS)
    token = _EVENTS.set(events)
    try:
        yield
    except BaseException as error:
        error.add_note("\n  ".join([f"Broken promise: {promise}\nLast events:", *(events or ["none"])]))
        raise
    finally:
        _EVENTS.reset(token)


def _record_harness(harness: Any, patches: ExitStack, handles: AsyncExitStack) -> None:
    """Record the calls of a harness and its stores. They are patched, because a proxy would change their types."""
    stores: dict[int, object] = {}

    def replace(target: object, name: str, wrap: Callable[[Any], object]) -> None:
        # An object with slots cannot be patched, and goes unrecorded.
        with suppress(AttributeError, TypeError):
            if inspect.ismethod(method := getattr(target, name)):
                patches.enter_context(patch.object(target, name, wrap(method)))

    def open_store(original: Callable[..., object], *args: object, **kwargs: object) -> object:
        store = original(*args, **kwargs)
        if id(store) not in stores:
            stores[id(store)] = store
            if isinstance(store, CasStore):
                handles.push_async_callback(store.aclose)
            for name in STORE_CALLS:
                replace(store, name, functools.partial(record_calls, f"store{len(stores)}.{name}"))
        return store

    replace(harness, "store", lambda original: functools.partial(open_store, original))
    for name in HARNESS_CALLS:
        replace(harness, name, functools.partial(record_calls, f"harness.{name}"))


def record_calls(name: str, method: Callable[..., Any]) -> Callable[..., Any]:
    """Wrap ``method``, so that each call is in the history under ``name``."""

    def describe(args: tuple[object, ...], kwargs: dict[str, object]) -> str:
        values = [_abridge(value, 160) for value in args]
        values += [f"{key}={_abridge(value, 160)}" for key, value in kwargs.items()]
        return f"{name}({', '.join(values)})"

    def call(*args: object, **kwargs: object) -> object:
        record_event(describe(args, kwargs))
        return method(*args, **kwargs)

    async def call_async(*args: object, **kwargs: object) -> object:
        if _EVENTS.get() is None:
            return await method(*args, **kwargs)
        outcome = "was cancelled"
        try:
            with unrecorded():  # the calls that the store makes to itself
                result = await method(*args, **kwargs)
            outcome = f"-> {_abridge(result, 240)}"
            return result
        except Exception as error:
            outcome = f"raised {error!r}"
            raise
        finally:
            record_event(f"{describe(args, kwargs)} {outcome}")

    return call_async if inspect.iscoroutinefunction(method) else call


def _abridge(value: object, length: int) -> str:
    """Return the start of ``repr(value)``. Formatting megabytes first would take longer than the store's call."""

    def shorten(part: object) -> object:
        if isinstance(part, bytes):
            return part[:length]
        if isinstance(part, StoredRecord | Document):
            return dataclasses.replace(part, data=part.data[:length])
        if isinstance(part, list):
            return [shorten(item) for item in part[:length]]
        return part

    return repr(shorten(value))[:length]
