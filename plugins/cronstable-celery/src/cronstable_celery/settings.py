"""Parses a job's ``celery`` section, without importing Celery or the app and without reading secrets."""

import math
import re
from collections.abc import Iterator, Mapping
from typing import Any, Final
from urllib.parse import parse_qsl, urlsplit

from msgspec import Struct

from cronstable.api import (
    ConcurrencyPolicy,
    InvalidSettings,
    JobOptions,
    KeyPath,
    Problem,
    Seconds,
    SecretSource,
    TlsFiles,
)

IMPORT_PATH: Final = re.compile(r"\w[\w.-]*(:\w+)?")
RETRY_OPTIONS: Final = ("retry", "retry_policy")

_TEXTS: Final = ("queue", "exchange", "exchange_type", "routing_key", "serializer", "compression", "shadow")
_OPTIONS: Final[Mapping[str, tuple[str, tuple[type, ...]]]] = {
    **dict.fromkeys(("countdown", "expires", "time_limit", "soft_time_limit"), ("a number of seconds", (int, float))),
    **dict.fromkeys((*_TEXTS, "argsrepr", "kwargsrepr", "MessageGroupId"), ("text", (str,))),
    **dict.fromkeys(("link", "link_error"), ("a signature or a list of signatures", (dict, list))),
    "priority": ("a whole number", (int,)),
    "delivery_mode": ("transient or persistent", (int, str)),
    "headers": ("a mapping", (dict,)),
    "ignore_result": ("true or false", (bool,)),
}
_REFUSED_OPTIONS: Final = {
    **dict.fromkeys(RETRY_OPTIONS, ("a repeated publish can run the task twice", "use `onFailure.retry`")),
    "task_id": ("the task id derives from the occurrence", "leave it out"),
    "eta": ("a fixed time does not fit a recurring job", "use `countdown`"),
}
_VERIFYING: Final = {"ssl_cert_reqs": ("required", "CERT_REQUIRED"), "ssl_check_hostname": ("true", "True")}


class CelerySettings(Struct, frozen=True):
    """A parsed ``celery`` section. ``options`` includes the queue. ``urls`` holds ``broker`` and ``resultBackend``."""

    task: str
    args: list[Any]
    kwargs: dict[str, Any]
    options: dict[str, Any]
    app: str | None
    urls: Mapping[str, SecretSource]
    tls: TlsFiles
    lost_after: Seconds

    def check_job(self, job: JobOptions) -> Iterator[Problem]:
        """Check the job keys that depend on the task's result."""
        if self.options.get("ignore_result"):
            cause, remedy = "with `ignore_result`", "remove `ignore_result`"
        elif self.app is None and "resultBackend" not in self.urls:
            cause, remedy = "without a result backend", "set `celery.resultBackend`"
        else:
            return
        for key, is_set, instead in (
            ("executionTimeout", job.execution_timeout is not None, "null"),
            ("concurrencyPolicy", job.concurrency_policy is not ConcurrencyPolicy.ALLOW, "Allow"),
            ("onLeaseLost", job.raw.get("onLeaseLost", "continue") != "continue", "continue"),
        ):
            if is_set:
                message = f"has no effect {cause}, because the run ends when the broker accepts the task"
                yield Problem((key,), message, hint=f"{remedy}, or write `{key}: {instead}` in this job")


def parse(section: Mapping[str, Any]) -> CelerySettings:
    """Parse a validated section, or raise ``InvalidSettings``."""
    options = {key: _read_option(key, value) for key, value in section.get("options", {}).items() if value is not None}
    problems = list(check_task({**section, "options": options}))
    settings = CelerySettings(
        task=section["task"].strip(),
        args=section.get("args", []),
        kwargs=section.get("kwargs", {}),
        options=options | {"queue": section["queue"]} if "queue" in section else options,
        app=section.get("app"),
        urls={key: url for key in ("broker", "resultBackend") if (url := SecretSource.of(section.get(key)))},
        tls=TlsFiles.parse(section.get("tls"), problems),
        lost_after=section["lostAfter"],
    )
    if problems := [*problems, *_check_connection(settings)]:
        raise InvalidSettings(problems)
    return settings


def _read_option(key: str, value: object) -> object:
    """Convert the text of a numeric option, such as an expanded variable."""
    if key in _OPTIONS and int in _OPTIONS[key][1] and isinstance(value, str) and re.fullmatch(r"\d+(\.\d+)?", value):
        return float(value) if "." in value else int(value)
    return value


def check_task(section: Mapping[str, Any]) -> Iterator[Problem]:
    """Check the keys that describe the task."""
    for key in ("task", "queue"):
        if key not in section:
            continue
        text = section[key]
        if not (isinstance(text, str) and text.strip() and text.isprintable()):
            yield Problem((key,), "must be one line of text")
    for key in ("args", "kwargs", "options"):
        yield from _check_json((key,), section.get(key))
    for key, value in section.get("options", {}).items():
        path = ("options", key)
        if key in _REFUSED_OPTIONS:
            yield Problem(path, _REFUSED_OPTIONS[key][0], hint=_REFUSED_OPTIONS[key][1])
        elif key not in _OPTIONS:
            yield Problem(path, "is not a supported option", allowed=tuple(sorted(_OPTIONS)))
        elif key == "queue" and "queue" in section:
            yield Problem(path, "the section also has `queue`", hint="keep only one of them")
        elif value is not None:
            kind, types = _OPTIONS[key]
            if not isinstance(value, types) or isinstance(value, bool) != (bool in types):
                yield Problem(path, f"must be {kind}")
            elif isinstance(value, int | float) and value < 0:
                yield Problem(path, "must not be negative")


def _check_json(path: KeyPath, value: object) -> Iterator[Problem]:
    if isinstance(value, dict) and any(type(key) is not str for key in value):
        yield Problem(path, "has a key that is not text")
    elif isinstance(value, dict | list | tuple):
        for key, child in value.items() if isinstance(value, dict) else enumerate(value):
            yield from _check_json((*path, key), child)
    elif isinstance(value, float) and not math.isfinite(value):
        yield Problem(path, "is not a finite number", hint="put it in quotes to pass it as text")
    elif not isinstance(value, str | int | float | None):
        yield Problem(path, f"has the type {type(value).__name__}, which is not a JSON type")


def _check_connection(settings: CelerySettings) -> Iterator[Problem]:
    if settings.app is not None:
        if not IMPORT_PATH.fullmatch(settings.app):
            yield Problem(("app",), "is not an import path", hint="write it as for `celery -A`: shop.celery:app")
        connection_keys = list(settings.urls)
        if settings.tls:
            connection_keys.append("tls")
        for key in connection_keys:
            yield Problem((key,), "the app's own settings apply with `app`", hint=f"remove either `app` or `{key}`")
    elif "broker" not in settings.urls:
        yield Problem((), "needs `app` or `broker`", hint="name the Celery app by its import path or its broker's URL")
    else:
        for key, source in settings.urls.items():
            if source.value is not None and (mistake := find_url_mistake(source.value)):
                yield Problem((key,), mistake)
        if settings.tls and all(url.value and not uses_tls(url.value) for url in settings.urls.values()):
            yield Problem(("tls",), "has no effect without TLS", hint="use a rediss:// or amqps:// URL")


def uses_tls(url: str) -> bool:
    """Return True if the URL's scheme asks for TLS."""
    return url.startswith(("rediss://", "amqps://"))


def find_url_mistake(urls: str) -> str | None:
    """Say what is wrong with a URL, or several that ``;`` separates. The text never quotes them."""
    for url in urls.rstrip(";").split(";"):
        if not re.fullmatch(r"[a-z][\w+.-]*://\S*", url) or not url.isprintable():
            return "must be a URL without spaces, such as redis://HOST:6379/0 or amqp://USER:PASSWORD@HOST/VHOST"
        if url.startswith(("rpc:", "memory:", "cache+memory:")):
            return "cannot be rpc:// or memory://, which only one process can read; use Redis, for example"
        if url.startswith(("redis", "amqp", "pyamqp")):
            try:
                _ = urlsplit(url).port
            except ValueError:
                return "has an invalid host or port; percent-encode the special characters of a password"
            for key, value in parse_qsl(urlsplit(url).query):
                if key in _VERIFYING and value not in _VERIFYING[key]:
                    return f"turns off TLS verification; remove `{key}`, and set `tls.ca` for a private CA"
    return None
