"""Builds and calls a notifier as the daemon does, for the notifier contract."""

import asyncio
import io
import logging
import os
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Iterator, Mapping
from contextlib import asynccontextmanager, contextmanager
from dataclasses import dataclass, field
from functools import partial
from typing import Any, Final, cast
from unittest.mock import patch
from urllib.parse import urlsplit

import anyio
import yaml

from cronstable.api import HasReceivers, HasSendTimeout, HttpResponse, Job, Json, Message, Notifier, NotifierBackend
from cronstable.config import format_findings
from cronstable.config.report_sections import parse_notifier_settings
from cronstable.messages.notifier_calls import CREATE_TIMEOUT, SEND_TIMEOUT, TIMEOUT_MARGIN
from cronstable.offline_host import OfflineHost
from cronstable.plugin.bugs import describe_bug
from cronstable.plugin.manager import Plugins, load_factory
from cronstable.system.clock import SystemClock
from cronstable.testing._loading import drop_other_checks, explain_missing, load_installed, load_texts
from cronstable.testing._messages import choose_ordinary
from cronstable.testing._receiver import SECRET, Mode, Receiver, Status
from cronstable.testing.history import record_event
from cronstable.testing.host import FakeHost

JOB_SECRET: Final = "10b5ec2e79d8c7b6a5f4e3d2c1b0a998"
"""The value of a variable in the job's environment."""


class HostCalls:
    """The host's ``Http`` and ``Threads``. Each request goes to ``address``, whatever server its URL names.

    ``pending`` has the timeout of each call that is going on. Cancel its scope to let the call time out at once.
    """

    def __init__(self, real: OfflineHost, address: str) -> None:
        self._real = real
        self._address = address
        self.pending: dict[anyio.CancelScope, float] = {}

    async def request(self, method: str, url: str, *, timeout: float, **options: Any) -> HttpResponse:
        parts = urlsplit(url)
        if parts.scheme in ("http", "https"):
            url = f"http://{self._address}{url.removeprefix(f'{parts.scheme}://{parts.netloc}')}"
        return await self._watch(self._real.http.request(method, url, timeout=timeout, **options), timeout)

    async def run[T](self, call: Callable[[], T], *, timeout: float, lane: str = "default") -> T:
        return await self._watch(self._real.threads.run(call, timeout=timeout, lane=lane), timeout)

    async def _watch[T](self, call: Awaitable[T], timeout: float) -> T:
        with anyio.CancelScope() as scope:
            self.pending[scope] = timeout
            try:
                return await call
            finally:
                del self.pending[scope]
        raise TimeoutError


@dataclass(slots=True)
class Attempt:
    """One try to deliver a message. ``answers`` has what the notifier returned, and the IDs of its receivers."""

    scope: anyio.CancelScope = field(default_factory=anyio.CancelScope)
    answers: list[object] = field(default_factory=list)
    error: Exception | None = None
    has_ended: bool = False


@dataclass(frozen=True, slots=True)
class Sender:
    """A notifier and its surroundings. ``make`` creates another notifier, and ``log`` has the lines of all loggers.

    ``ordinary`` is a plain message that the notifier does not ignore.
    """

    backend: NotifierBackend
    notifier: Notifier
    make: Callable[[], Awaitable[Notifier]]
    job: Job
    ordinary: Message
    receiver: Receiver
    calls: HostCalls
    log: io.StringIO

    @property
    def time_limit(self) -> float:
        """The seconds after which the daemon cancels a send."""
        if isinstance(self.notifier, HasSendTimeout):
            return self.notifier.longest_send + TIMEOUT_MARGIN
        return SEND_TIMEOUT

    async def send(self, message: Message, mode: Mode | Status = Mode.ACCEPTING) -> Attempt:
        """Try once to deliver the message. The receiver first forgets what has arrived so far."""
        attempt = Attempt(anyio.move_on_after(SEND_TIMEOUT))
        await self._try(attempt, message, mode)
        assert not attempt.scope.cancelled_caught, (
            f"send hangs while the receiver {mode.value}. Try only once, because the host retries. "
            "Release locks and connections with `async with` or `finally`."
        )
        return attempt

    @asynccontextmanager
    async def send_into_silence(self) -> AsyncIterator[Attempt]:
        """Enter the block when a message has arrived unanswered, or its send has ended. Then wait for that end."""
        attempt, is_ready = Attempt(), anyio.Event()
        self.receiver.on_silence = partial(asyncio.get_running_loop().call_soon_threadsafe, is_ready.set)

        async def send() -> None:
            await self._try(attempt, self.ordinary, Mode.SILENT)
            is_ready.set()

        with anyio.move_on_after(self.time_limit):
            async with anyio.create_task_group() as tasks:
                tasks.start_soon(send)
                await is_ready.wait()
                yield attempt
        self.receiver.on_silence = lambda: None
        self.receiver.released.set()

    async def _try(self, attempt: Attempt, message: Message, mode: Mode | Status) -> None:
        self.receiver.mode = mode
        self.receiver.texts.clear()
        self.receiver.requests.clear()
        with attempt.scope:
            try:
                if isinstance(self.notifier, HasReceivers):
                    for each in await self.notifier.list_receivers():
                        attempt.answers += [each, await self.notifier.send_to(each, message)]
                else:
                    attempt.answers.append(await self.notifier.send(message))
            except Exception as error:  # noqa: BLE001 - the tests judge it
                attempt.error = error
        attempt.has_ended = True
        outcome = "was cancelled" if attempt.scope.cancelled_caught else f"-> {attempt.error or attempt.answers!r:.200}"
        record_event(f"send({type(message).__name__}) while the receiver {mode.value} {outcome}")


@asynccontextmanager
async def open_sender(
    name: str, text: str, receiver: Receiver, address: str, ignores: Collection[str]
) -> AsyncIterator[Sender]:
    """Build the installed notifier ``name`` from the YAML ``text`` of its section."""
    plugins = load_installed(lambda found: name in found.notifiers)
    assert name in plugins.notifiers, explain_missing("notifier", name, plugins.notifiers, plugins)
    provided = plugins.notifiers[name]
    job, section = _load_job(plugins, name, text.replace("${RECEIVER}", address).replace("${SECRET}", SECRET))
    settings = parse_notifier_settings(provided.descriptor, section)
    assert settings is not None, "`parse` returns None, which switches the notifier off. Give the section a recipient."
    factory = load_factory(provided.descriptor.factory, provided)

    real = OfflineHost(SystemClock(), logging.getLogger("cronstable.testing.notifier"))
    calls = HostCalls(real, address)
    host = FakeHost(real.clock, fs=real.fs, http=calls, processes=real.processes)
    vars(host).update(threads=calls, log=real.log)

    async def make() -> Notifier:
        try:
            return cast(Notifier, await real.threads.run(partial(factory, settings, host), timeout=CREATE_TIMEOUT))
        except Exception as error:
            remedy = "It runs in a thread without an event loop, so connect in `send`"
            raise AssertionError(f"factory(settings, host) raised {describe_bug(error)}. {remedy}.") from error

    # A notifier's own client must not ask this machine's proxy for the receiver.
    with _capture_log() as log, patch.dict(os.environ, no_proxy="127.0.0.1"):
        try:
            yield Sender(
                provided.descriptor, await make(), make, job, choose_ordinary(job, ignores), receiver, calls, log
            )
        finally:
            await real.http.close()


def _load_job(plugins: Plugins, name: str, text: str) -> tuple[Job, Mapping[str, Json]]:
    """Return a job that reports to the notifier, and its validated section."""
    written = {
        "name": "nightlybackup",
        "command": ["backup", "--all"],
        "schedule": "@daily",
        "environment": [{"key": "DATABASE_PASSWORD", "value": JOB_SECRET}],
        "onFailure": {"report": {name: yaml.safe_load(text)}},
    }
    # The author cannot adapt this job, so even the checks of the notifier's own plugin must not judge it.
    result = load_texts(yaml.safe_dump({"jobs": [written]}), drop_other_checks(plugins, None), os.environ)
    assert result.config, f"Correct the harness's section, or the schema:\n{format_findings(result.findings)}"
    (job,) = result.config.jobs
    hook: Any = job.options.raw["onFailure"]
    return job, hook["report"][name]


@contextmanager
def _capture_log() -> Iterator[io.StringIO]:
    """Collect what a daemon with the level DEBUG would log."""
    handler, level = logging.StreamHandler(io.StringIO()), logging.root.level
    handler.setFormatter(logging.Formatter("%(name)s: %(message)s"))
    logging.root.addHandler(handler)
    logging.root.setLevel(logging.DEBUG)
    try:
        yield handler.stream
    finally:
        logging.root.setLevel(level)
        logging.root.removeHandler(handler)
