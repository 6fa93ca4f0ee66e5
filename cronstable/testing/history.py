"""Adds the broken promise, and the events that led to it, to each failure of a contract test."""

import dataclasses
import functools
import inspect
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import AsyncExitStack, ExitStack, contextmanager
from contextvars import ContextVar
from typing import Any, Final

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

    def open_store(original: Callable[..., object], *args: object, **kwargs: object) -> object:
        store = original(*args, **kwargs)
        if id(store) not in stores:
            stores[id(store)] = store
            if isinstance(store, CasStore):
                handles.push_async_callback(store.aclose)
            record_methods(store, f"store{len(stores)}", STORE_CALLS)
        return store

    def record_methods(target: object, label: str, names: Iterable[str]) -> None:
        recorded = {name: record_calls(f"{label}.{name}", method) for name, method in find_methods(target, names)}
        patches.enter_context(replace_methods(target, recorded))

    for name, method in find_methods(harness, ["store"]):
        patches.enter_context(replace_methods(harness, {name: functools.partial(open_store, method)}))
    record_methods(harness, "harness", HARNESS_CALLS)


def find_methods(target: object, names: Iterable[str]) -> Iterator[tuple[str, Callable[..., Any]]]:
    """Yield the name and the bound method for each of ``names`` that ``target`` has."""
    for name in names:
        if inspect.ismethod(method := getattr(target, name, None)):
            yield name, method


@contextmanager
def replace_methods(target: object, replacements: Mapping[str, object]) -> Iterator[None]:
    """Replace methods of one object. An object with slots stays as it is.

    ``mock.patch`` would take a third of a suite's time, because each test has several handles with many methods.
    """
    attributes = getattr(target, "__dict__", None)
    if not isinstance(attributes, dict):
        yield
        return
    before = {name: attributes[name] for name in replacements if name in attributes}
    attributes.update(replacements)
    try:
        yield
    finally:
        for name in replacements:
            attributes.pop(name, None)
        attributes.update(before)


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
