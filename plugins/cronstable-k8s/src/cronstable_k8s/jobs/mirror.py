"""Keeps a copy of the runner's Jobs or pods in one namespace, with one watch for all runs."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Final

import anyio
import msgspec

from cronstable.api import Clock, Seconds
from cronstable_k8s.jobs.client import STREAM_DURATION, TIMEOUT, Client, Forbidden, decode, describe_error
from cronstable_k8s.jobs.objects import RUN, Job, Pod

POLL_INTERVAL: Final[Seconds] = 2.0


class _Change(msgspec.Struct):
    type: str
    object: msgspec.Raw


class Mirror[T: (Job, Pod)]:
    """Lists and then watches while there are subscribers. Without the right to watch, it lists repeatedly.

    ``current`` is False while the copy may be outdated. Without the right to list, the copy is current and empty.
    A finished object is kept only while it has a subscriber, so memory does not grow with the Jobs that await cleanup.
    """

    def __init__(self, client: Client, path: str, kind: type[T], clock: Clock, warn: Callable[[str], None]) -> None:
        self._client, self.path, self._clock, self._warn = client, path, clock, warn
        self._kind: type[T] = kind
        self._by_run: dict[str, dict[str, T]] = {}
        self._subscribers: dict[str, list[Callable[[T], None]]] = {}
        self._wanted = anyio.Event()
        self._listed = 0
        self._watch_from = float("-inf")
        self.current = False

    def get(self, run: str) -> list[T]:
        """Return the objects of one run."""
        return list(self._by_run.get(run, {}).values())

    @contextmanager
    def subscribe(self, run: str, on_change: Callable[[T], None]) -> Iterator[None]:
        """Report each change of a run's objects. A deleted object is reported in its last state."""
        self._subscribers.setdefault(run, []).append(on_change)
        self._wanted.set()
        try:
            yield
        finally:
            self._subscribers[run].remove(on_change)
            if not self._subscribers[run]:
                del self._subscribers[run]
                for item in self.get(run):
                    self._apply(item, deleted=item.finished)

    async def run(self) -> None:
        """Keep the copy current, until cancelled."""
        while True:
            if not self._subscribers:
                self.current, self._by_run, self._wanted = False, {}, anyio.Event()
                await self._wanted.wait()
            try:
                version: str | None = await self._list()
                while version and self._subscribers and self._clock.now().boot >= self._watch_from:
                    version = await self._watch(version)
            except OSError as error:
                self.current = isinstance(error, Forbidden)
                if self.current:
                    self._by_run = {}
                self._warn(f"cannot list {self._kind.__name__}s: {describe_error(error)}")
            # Long lists are read less often.
            await self._clock.sleep(POLL_INTERVAL + self._listed / 500)

    async def _list(self) -> str:
        items, version = await self._client.list_all(self.path, self._kind, labelSelector=RUN)
        names = {item.metadata.name for item in items}
        known = [entry for run in self._by_run.values() for entry in run.items()]
        for name, item in known:
            if name not in names:
                self._apply(item, deleted=True)
        for item in items:
            self._apply(item, deleted=False)
        self.current, self._listed = True, len(items)
        return version

    async def _watch(self, version: str) -> str | None:
        """Apply changes until the watch ends. Return the version to continue from, or None if a list is needed."""
        query = {"labelSelector": RUN, "allowWatchBookmarks": "true", "timeoutSeconds": str(STREAM_DURATION)}
        started = self._clock.now().boot
        try:
            with anyio.fail_after(STREAM_DURATION + TIMEOUT):
                async with self._client.stream(self.path, watch="true", resourceVersion=version, **query) as lines:
                    async for line in lines:
                        change = decode(line, _Change)
                        if change.type == "ERROR":
                            # Usually 410 Gone: the apiserver no longer has this version.
                            return None
                        item = decode(change.object, self._kind)
                        version = item.metadata.resource_version
                        if change.type != "BOOKMARK":
                            self._apply(item, deleted=change.type == "DELETED")
        except OSError as error:
            if isinstance(error, Forbidden):
                self._watch_from = started + STREAM_DURATION
            return None
        return version if self._clock.now().boot - started > POLL_INTERVAL else None

    def _apply(self, item: T, *, deleted: bool) -> None:
        run, name = item.metadata.labels.run, item.metadata.name
        objects = self._by_run.setdefault(run, {})
        before = objects.pop(name, None)
        if not deleted and (run in self._subscribers or not item.finished):
            objects[name] = item
        elif not objects:
            del self._by_run[run]
        if deleted or item != before:
            for on_change in self._subscribers.get(run, ()):
                on_change(item)
