"""A client of the Docker Engine API.

Each request has a connection of its own, and a POST is sent once. An error therefore tells whether it can have arrived.

It uses aiohttp. docker-py would block a thread for each run. Docker sends each line of a log as an HTTP chunk, and
httpx needs 30 times the CPU time for those.
"""

import json
import ssl
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Mapping
from contextlib import asynccontextmanager, suppress
from email.utils import parsedate_to_datetime
from typing import Final
from urllib.parse import quote, urlencode

import anyio
import msgspec

from cronstable.api import Clock, RunnerUnavailable, Seconds
from cronstable_docker.address import Address
from cronstable_docker.connection import ConnectionBroke, NotSent, Response, send
from cronstable_docker.objects import Container, Event, Item, Message

TIMEOUT: Final[Seconds] = 15.0
SLOW_TIMEOUT: Final[Seconds] = 300.0
"""The wait for calls that copy or delete files, such as the creation of a container."""
EVENTS_TIMEOUT: Final[Seconds] = 3.0
EVENTS_AGE: Final = 86_400
OUTAGE_TRIES: Final = 6
OUTAGE_DELAY: Final[Seconds] = 2.0
NEWEST_API: Final = (1, 44)
MAX_QUOTE_LENGTH: Final = 500
MIN_SECRET_LENGTH: Final = 4


class Refusal(RunnerUnavailable):
    """The engine has answered with an error."""

    def __init__(self, status: int, message: str) -> None:
        super().__init__(message)
        self.status = status


class Engine:
    """The engine of one run. Every method raises ``RunnerUnavailable`` with a text that has no secret."""

    def __init__(self, address: Address, context: ssl.SSLContext | None, clock: Clock) -> None:
        self.address = address
        self.is_podman = False
        self._context, self._clock = context, clock
        self._prefix: str | None = None
        self._secrets: set[str] = set()

    def hide(self, secrets: Iterable[str]) -> None:
        """Mask these values in the engine's messages."""
        self._secrets |= {secret for secret in secrets if len(secret) >= MIN_SECRET_LENGTH}

    def quote(self, message: str) -> str:
        """Return a message of the engine as one short line without secrets."""
        for secret in sorted(self._secrets, key=len, reverse=True):
            for form in (secret, json.dumps(secret, ensure_ascii=False)[1:-1]):
                message = message.replace(form, "[redacted]")
        return " ".join(message.split())[:MAX_QUOTE_LENGTH]

    # -- requests -----------------------------------------------------------------------------------------------------

    @asynccontextmanager
    async def open(
        self, method: str, path: str, body: object = None, headers: Mapping[str, str] | None = None, **query: object
    ) -> AsyncIterator[Response]:
        """Send a request, and yield the response with its body unread. The caller must limit the wait."""
        if self._prefix is None:
            await self.ping()
        target = f"{self._prefix}{quote(path, safe='/:@')}" + (f"?{urlencode(query)}" if query else "")
        async with self._send(method, target, body, headers) as response:
            yield response

    async def call(
        self, method: str, path: str, body: object = None, *, timeout: Seconds = TIMEOUT, **query: object
    ) -> bytes:
        """Send a request, and return the body of its response."""
        with anyio.move_on_after(timeout):
            async with self.open(method, path, body, None, **query) as response:
                return await response.read()
        raise RunnerUnavailable(f"the engine at {self.address} did not answer within {timeout:g} s")

    async def ping(self) -> int:
        """Agree on a version of the API, and return the engine's time."""
        with anyio.move_on_after(TIMEOUT):
            async with self._send("GET", "/_ping", None, None) as response:
                headers = response.headers
            try:
                major, minor = min(tuple(map(int, headers["api-version"].split("."))), NEWEST_API)
                now = parsedate_to_datetime(headers["date"])
            except KeyError, ValueError:
                raise NotSent(f"the server at {self.address} is not a Docker engine") from None
            self._prefix, self.is_podman = f"/v{major}.{minor}", "libpod-api-version" in headers
            return int(now.timestamp())
        raise NotSent(f"the engine at {self.address} did not answer within {TIMEOUT:g} s")

    @asynccontextmanager
    async def _send(
        self, method: str, target: str, body: object, headers: Mapping[str, str] | None
    ) -> AsyncIterator[Response]:
        content = b"" if body is None else json.dumps(body).encode()
        fields = {**({"Content-Type": "application/json"} if content else {}), **(headers or {})}
        try:
            async with send(self.address, self._context, method, target, fields, content) as response:
                if response.status >= 300 and response.status != 304:
                    raise self._explain_status(response.status, await response.read())
                yield response
        except ConnectionBroke as error:
            if self._prefix is None and not self.address.socket:
                raise ConnectionBroke(f"{error}; does it need a client certificate?") from None
            raise

    def _explain_status(self, status: int, content: bytes) -> RunnerUnavailable:
        try:
            message = msgspec.json.decode(content, type=Message).message
        except msgspec.DecodeError:
            message = content.decode(errors="replace")
        text = f"the engine answered {status}: {self.quote(message)}"
        # These come from a proxy, which may have passed the request on.
        return RunnerUnavailable(text) if status in (408, 502, 503, 504) else Refusal(status, text)

    # -- objects ------------------------------------------------------------------------------------------------------

    async def fetch[T](self, path: str, kind: type[T], **query: object) -> T:
        """Return an object or a list."""
        return decode(await self.call("GET", path, timeout=TIMEOUT, **query), kind)

    async def get[T](self, path: str, kind: type[T]) -> T | None:
        """Return an object, or None if the engine does not have it."""
        try:
            return await self.fetch(path, kind)
        except Refusal as refusal:
            if refusal.status != 404:
                raise
            return None

    async def list_containers(self, label: str) -> list[Item]:
        """Return the containers that have a label, whether they run or not. It is ``NAME`` or ``NAME=VALUE``."""
        return await self.fetch("/containers/json", list[Item], filters=json.dumps({"label": [label]}), all=1)

    async def inspect(self, name: str) -> Container | None:
        """Return the container with this name or ID."""
        found = await self.get(f"/containers/{name}/json", Container)
        # The engine takes a name such as "db" for the beginning of an ID too.
        is_meant = found is not None and (found.name.lstrip("/") == name or len(name) >= 12)
        return found if is_meant else None

    async def remove(self, name: str) -> None:
        """Remove a container with its anonymous volumes. The engine refuses that while it runs."""
        try:
            await self.call("DELETE", f"/containers/{name}", timeout=SLOW_TIMEOUT, v=1)
        except Refusal as refusal:
            if refusal.status != 404:
                raise

    async def list_events(self, container: str, since: int = 0) -> list[Event]:
        """Return what the engine's event log still has about a container, with the oldest event first."""
        # A proxy may forbid the event log, and Podman may keep none.
        with anyio.move_on_after(EVENTS_TIMEOUT), suppress(RunnerUnavailable):
            now = await self.ping()
            # Podman may drop the last events if it gets `until`.
            end = {"stream": "false"} if self.is_podman else {"until": f"{self._find_present(now):.6f}"}
            filters = json.dumps({"type": ["container"], "container": [container]})
            since = since or now - EVENTS_AGE
            content = await self.call("GET", "/events", timeout=TIMEOUT, since=since, filters=filters, **end)
            return [decode(line, Event) for line in content.splitlines() if line.strip()]
        return []

    def _find_present(self, second: int) -> float:
        """Return a time that the engine had not passed when it told its time in whole seconds.

        Docker answers only at that time. An engine on this machine has the daemon's clock, which saves the wait.
        """
        own = self._clock.now().wall
        return own if self.address.socket and second <= own < second + 1 else second + 1

    async def recall_exit_code(self, container: str, since: int = 0) -> int | None:
        """Return a container's first exit code after ``since``, if the event log has it. It has a name or an ID."""
        for event in await self.list_events(container, since):
            is_meant = event.get("name") == container or (since and event.actor.id.startswith(container))
            if event.action == "die" and is_meant and event.exit_code is not None:
                return event.exit_code
        return None


def decode[T](content: bytes, kind: type[T]) -> T:
    """Decode an answer of the engine."""
    try:
        return msgspec.json.decode(content, type=kind)
    except msgspec.DecodeError:
        raise RunnerUnavailable("the engine's answer cannot be read") from None


async def repeat_in_outage[T](call: Callable[[], Awaitable[T]], clock: Clock) -> T:
    """Repeat a call for some seconds while the engine does not answer, as during its restart."""
    for _ in range(OUTAGE_TRIES - 1):
        try:
            return await call()
        except Refusal:
            raise
        except RunnerUnavailable:
            await clock.sleep(OUTAGE_DELAY)
    return await call()
