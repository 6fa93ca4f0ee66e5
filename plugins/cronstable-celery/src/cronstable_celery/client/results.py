"""Reads and writes the records of an app's result backend."""

import json
import sys
from collections.abc import Callable, Mapping
from functools import partial
from typing import Any, Final

from celery import Celery, states
from celery.backends.base import DisabledBackend
from celery.backends.redis import RedisBackend
from celery.backends.rpc import RPCBackend
from celery.exceptions import NotRegistered, SecurityError
from kombu.exceptions import ContentDisallowed, DecodeError

from cronstable.api import RunEnd, TlsFiles
from cronstable_celery.client.apps import override
from cronstable_celery.client.broker import SOCKET_TIMEOUT
from cronstable_celery.client.errors import Failure, explain, mask_credentials
from cronstable_celery.client.tls import build_tls_options
from cronstable_celery.messages import Record
from cronstable_celery.settings import uses_tls

MAX_OUTPUT: Final = 65_536
MAX_REASON: Final = 300
ANNOUNCEMENT: Final = {"publisher": "cronstable"}
"""The value of a PENDING record. Celery also answers PENDING for an id that it has never seen, but without a value."""


class Results:
    """The result backend of an app. After an outage, calls fail at once until ``allow_retry`` is called.

    ``shared`` is True if every node can read the results that workers store.
    """

    def __init__(self, app: Celery, tls: TlsFiles) -> None:
        url = str(app.backend_cls or app.conf.result_backend)
        override(
            app,
            redis_socket_timeout=SOCKET_TIMEOUT,
            redis_socket_connect_timeout=SOCKET_TIMEOUT,
            result_backend_always_retry=False,
        )
        try:
            if uses_tls(url):
                override(app, redis_backend_use_ssl=build_tls_options(url, tls, app.conf.redis_backend_use_ssl))
            self._backend = app.backend
        except Exception as error:  # noqa: BLE001 - each backend has its own errors
            raise Failure(f"the result backend cannot be set up: {explain(error)}") from None
        self._backend.retry_policy = {"max_retries": 0}
        self.shared = not (isinstance(self._backend, DisabledBackend | RPCBackend) or url.startswith("cache+memory"))
        self._failure: str | None = None

    def announce(self, task_id: str, keep: int) -> None:
        """Store a task's first record. Call this before the publish, so that it cannot replace a worker's record."""
        self._try_twice(partial(self._announce, task_id, keep))

    def read(self, ids: list[str]) -> dict[str, Record]:
        """Return the records that exist."""
        return self._try_twice(partial(self._read, ids)) if self.shared and ids else {}

    def allow_retry(self) -> None:
        """Forget an outage."""
        self._failure = None

    def _try_twice[T](self, call: Callable[[], T]) -> T:
        """Return the call's result or raise ``Failure``. The first try may hit a connection that died while idle."""
        for _ in range(0 if self._failure else 2):
            try:
                self._failure = None
                return call()
            except Exception as error:  # noqa: BLE001 - each backend has its own errors
                self._failure = f"the result backend is unavailable: {explain(error)}"
                if django := sys.modules.get("django.db"):
                    django.close_old_connections()
        raise Failure(self._failure)

    def _announce(self, task_id: str, keep: int) -> None:
        backend = self._backend
        if isinstance(backend, RedisBackend):
            # ``store_result`` sends five commands, which would take as long as the publish.
            meta = backend.encode({"status": states.PENDING, "result": ANNOUNCEMENT, "task_id": task_id})
            lifetime = max(backend.expires, keep) if backend.expires else None
            backend.client.set(backend.get_key_for_task(task_id), meta, nx=True, ex=lifetime)
        else:
            backend.store_result(task_id, ANNOUNCEMENT, states.PENDING)

    def _read(self, ids: list[str]) -> dict[str, Record]:
        backend = self._backend
        if isinstance(backend, RedisBackend):
            values = backend.mget([backend.get_key_for_task(one) for one in ids])
            loads = {one: partial(backend.decode_result, raw) for one, raw in zip(ids, values, strict=True) if raw}
        else:
            loads = {one: partial(backend.get_task_meta, one, cache=False) for one in ids}
        return {one: record for one, load in loads.items() if (record := _load_record(one, load))}


def _load_record(task_id: str, load: Callable[[], Mapping[str, Any]]) -> Record | None:
    try:
        meta = load()
    except DecodeError, ContentDisallowed:
        return _fail(task_id, "has a result that cannot be decoded; use an `app` with the workers' result_serializer")
    except SecurityError, ValueError, TypeError:
        return _fail(task_id, "has a malformed result")
    state, value = meta["status"], meta.get("result")
    if state == states.PENDING:
        return None if value is None else Record()
    if state in (states.SUCCESS, states.IGNORED):
        return Record(True, RunEnd(), stdout=_clean(_format_value(value), MAX_OUTPUT))
    if state == states.REVOKED:
        return _fail(task_id, "expired before a worker began it" if str(value) == "expired" else "was revoked")
    if state == states.REJECTED:
        return _fail(task_id, f"was rejected: {_format_value(value)}".removesuffix(": "))
    if state != states.FAILURE:
        return Record(True)
    if isinstance(value, NotRegistered):
        return _fail(task_id, f"went to a worker that has not registered {value}; check `task` and `queue`")
    return _fail(task_id, f"raised {type(value).__name__}: {value}".removesuffix(": "), meta.get("traceback") or "")


def _fail(task_id: str, what: str, traceback: str = "") -> Record:
    reason = "".join(c if c.isprintable() else " " for c in _clean(what, MAX_REASON))
    return Record(True, RunEnd(1, f"task {task_id} {reason}"), stderr=_clean(traceback, MAX_OUTPUT))


def _format_value(value: object) -> str:
    if value is None or isinstance(value, str):
        return value or ""
    try:
        return json.dumps(value, ensure_ascii=False, default=str)
    except TypeError, ValueError:
        return repr(value)


def _clean(text: str, limit: int) -> str:
    """Mask credentials, and cut the middle out of a long text. A traceback ends with its error."""
    text, head = mask_credentials(text), limit // 2
    return text if len(text) <= limit else f"{text[:head]} [... cut] {text[head - limit :]}"
