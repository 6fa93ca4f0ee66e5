"""Runs the rival of a race in another process, where the locks of the test's process do not stop it."""

import asyncio
import fcntl
import functools
import gc
import inspect
import os
import pickle
import signal
import stat
import threading
import warnings
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import asynccontextmanager, contextmanager, suppress
from multiprocessing.connection import Connection, Pipe
from typing import Any, Final

import anyio

from cronstable.leadership import CasStore
from cronstable.model.clock import Seconds
from cronstable.model.lease import Held, Holder, Seen, StoreUnavailable
from cronstable.plugin.contract.state_store import Topology
from cronstable.testing.clock import VirtualLoop
from cronstable.testing.history import STORE_CALLS, record_calls, record_event, replace_methods

PROBE: Final = "test/probe"
PROBE_TIMEOUT: Seconds = 5.0

_HANGING: set[type] = set()
"""The stores that hang after a fork, for example on a thread of their harness. Only one test waits for each."""


@asynccontextmanager
async def open_rival[S](make_store: Callable[[], S]) -> AsyncIterator[S]:
    """Yield a new handle on a state store or on a free lease. A state store is open.

    Its calls run in a child process if this process sees the writes of that one. A store in memory fails that probe,
    and so does a driver that does not survive a fork. Their calls run here.
    """
    rival: Any = make_store()
    witness: Any = make_store()
    is_state_store = hasattr(rival, "put_aside")
    may_fork = type(rival) not in _HANGING and not isinstance(asyncio.get_running_loop(), VirtualLoop)
    if is_state_store:
        info = await witness.open()
        may_fork = may_fork and info.topology != Topology.PROCESS
    if may_fork:
        with _forward_to_a_child(rival):
            if await _probe(rival, witness, is_state_store):
                record_event("the rival runs in another process")
                yield rival
                return
    if is_state_store:
        await rival.open()
    yield rival


async def _probe(rival: Any, witness: Any, is_state_store: bool) -> bool:
    """Return whether ``witness`` sees a write of ``rival``."""
    with anyio.move_on_after(PROBE_TIMEOUT) as scope, suppress(Exception):
        if is_state_store:
            await rival.open()
            await rival.append(PROBE, b"1")
            return list(await rival.read(PROBE)) == list(await witness.read(PROBE))
        if isinstance(rival, CasStore):
            await rival.swap(PROBE, None, b"1", {})
            return dict(await rival.get([PROBE])) == dict(await witness.get([PROBE]))
        answer = await rival.acquire(Holder("probe", "0" * 12), 15.0, nonce="probe")
        if isinstance(answer, Held):
            seen = await witness.observe()
            await rival.release(answer.grant, ())
            return isinstance(seen, Seen)
    if scope.cancelled_caught:
        _HANGING.add(type(rival))
    return False


@contextmanager
def _forward_to_a_child(store: object) -> Iterator[None]:
    """Fork, and make each call of ``store`` go to its copy in the child. The object keeps its type."""
    ours, theirs = Pipe()
    # Python warns because a lock of another thread can hang the child. The probe finds that out.
    with warnings.catch_warnings(action="ignore"):
        child = os.fork()
    if child == 0:
        try:
            _run_child(store, theirs)
        finally:
            os._exit(0)
    theirs.close()

    async def forward(name: str, *args: object, **kwargs: object) -> object:
        ours.send((name, args, kwargs))
        await anyio.wait_readable(ours)
        result, error = ours.recv()
        if error is not None:
            raise error
        return result

    names = [name for name in STORE_CALLS - {"aclose"} if inspect.iscoroutinefunction(getattr(store, name, None))]
    forwarded = {name: record_calls(f"rival.{name}", functools.partial(forward, name)) for name in names}
    try:
        with ours, replace_methods(store, forwarded):
            yield
    finally:
        os.kill(child, signal.SIGKILL)
        os.waitpid(child, 0)


def _run_child(store: object, pipe: Connection) -> None:
    gc.freeze()  # The finalizers of the parent's objects must not run here.
    for descriptor in set(map(int, os.listdir("/dev/fd"))) - {pipe.fileno()}:
        with suppress(OSError):
            _detach(descriptor)
    # This thread is still inside the parent's event loop.
    thread = threading.Thread(target=lambda: asyncio.run(_serve(store, pipe), loop_factory=_ChildLoop))
    thread.start()
    thread.join()


def _detach(descriptor: int) -> None:
    """Stop sharing a descriptor with the parent. A file gets its own locks, and a connection stops working."""
    mode = os.fstat(descriptor).st_mode
    if stat.S_ISDIR(mode) or stat.S_ISREG(mode):
        flags = fcntl.fcntl(descriptor, fcntl.F_GETFL) & (os.O_ACCMODE | os.O_APPEND)
        replacement = os.open(f"/dev/fd/{descriptor}", flags)
        os.lseek(replacement, os.lseek(descriptor, 0, os.SEEK_CUR), os.SEEK_SET)
    else:
        replacement = os.open(os.devnull, os.O_RDWR)
    os.dup2(replacement, descriptor)
    os.close(replacement)


class _ChildLoop(asyncio.SelectorEventLoop):
    def run_in_executor(self, executor: Any, func: Any, *args: Any) -> Any:  # type: ignore[override]
        """Use the loop's own executor, because a fork copies no threads."""
        return super().run_in_executor(None, func, *args)


async def _serve(store: object, pipe: Connection) -> None:
    while True:
        await anyio.wait_readable(pipe)
        name, args, kwargs = pipe.recv()
        try:
            pipe.send((await getattr(store, name)(*args, **kwargs), None))
        except Exception as error:  # noqa: BLE001 - the parent raises it
            pipe.send((None, _make_portable(error)))


def _make_portable(error: Exception) -> Exception:
    with suppress(Exception):
        copy: Exception = pickle.loads(pickle.dumps(error))
        return copy
    return StoreUnavailable(repr(error))
