"""The ``sentry`` reporter. The SDK of the extra ``cronstable[sentry]`` packs an event, and the host sends it."""

import os
import re
from collections.abc import Iterable, Mapping
from importlib.util import find_spec
from typing import Final
lazy import gzip
lazy from collections.abc import Callable

from msgspec import Struct
lazy import sentry_sdk
lazy from sentry_sdk.envelope import Envelope
lazy from sentry_sdk.types import Event
lazy from sentry_sdk.utils import Dsn

from cronstable.api import InvalidSettings, Json, NotifierBackend, Problem, Seconds, SecretSource, Section, hookimpl
from cronstable.builtin.sections import reporter, secret, template, text
lazy from cronstable.api import (
    Host,
    HttpResponse,
    Message,
    NotDelivered,
    Notifier,
    check_delivery,
    explain_connection_error,
    parse_retry_after,
    template_variables,
    with_proxy,
)
lazy from cronstable_daemon.builtin.templating import Templates, check_syntax

SEND_TIMEOUT: Final[Seconds] = 20.0
"""Timeout for delivering one event, in seconds."""
PACK_TIMEOUT: Final[Seconds] = 10.0
DEFAULT_PAUSE: Final[Seconds] = 60.0
"""The pause after a status 429 that names none. Sentry's protocol sets it."""
_MIN_LENGTH_WITH_START: Final = 32
_REMEDIES: Final = {401: "; check `dsn`", 403: "; check `dsn`", 404: "; check `dsn`", 413: "; lower `maxStringLength`"}

_paused_until: Final[dict[str, float]] = {}
"""By DSN, the boot time before which Sentry wants no event. Sections share a DSN, and a notifier ends when idle."""

SCHEMA = reporter(
    "sentry",
    "Report to Sentry. Needs `dsn` and `cronstable[sentry]`.",
    [{"dsn": {"fromEnvVar": "SENTRY_DSN"}}],
    dsn=secret("The DSN of the Sentry project"),
    fingerprint={
        "type": "array",
        "items": {"type": "string"},
        "description": "Templates whose values group events into one issue. Defaults to the host and job name.",
        "examples": [["cronstable", "{{ name }}"]],
    },
    level={
        "type": "string",
        "enum": ["fatal", "error", "warning", "info", "debug"],
        "default": "error",
        "description": "The level of the event.",
    },
    extra={
        "type": "object",
        "additionalProperties": {"type": "string"},
        "description": "Extra data for the event. The values are templates.",
        "examples": [{"team": "billing"}],
    },
    body=template("The text of the event"),
    environment=text("Sentry's environment, such as `production`."),
    maxStringLength={
        "type": "integer",
        "exclusiveMinimum": 0,
        "default": 8192,
        "description": "The most bytes of a string in the event. A longer one loses its middle.",
    },
)


class SentrySettings(Struct, frozen=True):
    """The parsed ``sentry`` section. ``templates`` has keys such as ``body``, ``fingerprint.0`` and ``extra.team``."""

    dsn: SecretSource
    level: str
    environment: str | None
    max_length: int
    fingerprint_length: int | None
    extra: tuple[str, ...]
    templates: tuple[tuple[str, str], ...]


class _Request(Struct, frozen=True):
    """The HTTP request that delivers one event. The URL and the headers hold parts of the DSN."""

    url: str
    headers: Mapping[str, str]
    content: bytes


@hookimpl
def cronstable_notifiers() -> Iterable[NotifierBackend]:
    """Provide the ``sentry`` reporter."""
    yield NotifierBackend(name="sentry", factory="cronstable_daemon.builtin.sentry:make", schema=SCHEMA, parse=parse)


def parse(section: Section) -> SentrySettings | None:
    """Parse the section, or return None if it has no DSN. Raises ``InvalidSettings``."""
    dsn = SecretSource.of(section.get("dsn"))
    if dsn is None:
        return None
    texts = _collect_templates(section)
    problems: list[Problem] = []
    if texts:
        for problem in check_syntax(texts, texts):
            path = str(problem.path[0]).split(".", 1)
            where = (path[0], int(path[1])) if path[0] == "fingerprint" else tuple(path)
            problems.append(Problem(where, problem.message))
    if problems:
        raise InvalidSettings(problems)
    if find_spec("sentry_sdk") is None:
        hint = "install it with: pip install 'cronstable[sentry]>=2.1'"
        problem = Problem((), "Sentry's SDK is not installed", hint=hint)
        raise InvalidSettings([problem]) from ModuleNotFoundError(name="sentry_sdk")
    fingerprint, extra, max_length = section.get("fingerprint"), section.get("extra"), section.get("maxStringLength")
    environment = section.get("environment")
    return SentrySettings(
        dsn=dsn,
        level=str(section.get("level") or "error"),
        environment=environment if isinstance(environment, str) and environment else None,
        max_length=max_length if isinstance(max_length, int) else 8192,
        fingerprint_length=len(fingerprint) if isinstance(fingerprint, list) else None,
        extra=tuple(extra) if isinstance(extra, dict) else (),
        templates=tuple((key, str(value)) for key, value in texts.items()),
    )


def _collect_templates(section: Section) -> dict[str, Json]:
    texts: dict[str, Json] = {"body": section["body"]} if "body" in section else {}
    fingerprint, extra = section.get("fingerprint"), section.get("extra")
    if isinstance(fingerprint, list):
        texts |= {f"fingerprint.{i}": part for i, part in enumerate(fingerprint)}
    if isinstance(extra, dict):
        texts |= {f"extra.{key}": value for key, value in extra.items()}
    return texts


def make(settings: object, host: Host) -> Notifier:
    """Create the notifier. Import the SDK now, so that the first event does not block the event loop."""
    import sentry_sdk  # noqa: F401 - preloaded

    assert isinstance(settings, SentrySettings)
    return Sentry(settings, host, Templates(dict(settings.templates)))


class Sentry:
    """Sends reports to Sentry. Implements ``Notifier`` and ``HasSendTimeout``."""

    longest_send = PACK_TIMEOUT + SEND_TIMEOUT + 5.0

    def __init__(self, settings: SentrySettings, host: Host, templates: Templates) -> None:
        self._settings = settings
        self._host = host
        self._templates = templates

    async def send(self, message: Message) -> str:
        """Deliver the message as one Sentry event."""
        event = self.build_event(template_variables(message, os.environ))
        dsn = await self._settings.dsn.reveal(self._host)
        clock = self._host.clock
        if (pause := _paused_until.get(dsn, 0.0) - clock.now().boot) > 0:
            raise NotDelivered(f"Sentry's rate limit lasts another {pause:.0f} s", retry=True, after=pause)
        answer = await self._post(dsn, event)
        if pause := _find_pause(answer, clock.now().wall):
            _paused_until[dsn] = clock.now().boot + pause
        reason = f"the event was not accepted (status_{answer.status}){_REMEDIES.get(answer.status, '')}"
        try:
            check_delivery(answer, reason, clock.now().wall)
        except NotDelivered as error:
            raise NotDelivered(reason, retry=error.retry, after=pause or None) from None
        return f"Sentry answers {answer.status}"

    async def _post(self, dsn: str, event: Event) -> HttpResponse:
        """Send one event, and return the answer. Raise ``NotDelivered`` if there is none."""
        try:
            request = await self._host.threads.run(lambda: self._pack(dsn, event), timeout=PACK_TIMEOUT, lane="sentry")
            return await with_proxy(self._host.http, use_http_proxy_for_https=True).request(
                "POST", request.url, headers=request.headers, content=request.content, timeout=SEND_TIMEOUT
            )
        except TimeoutError:
            raise NotDelivered(f"no answer within {SEND_TIMEOUT:g} s", retry=True) from None
        except OSError as error:
            raise NotDelivered(f"the event was not accepted ({explain_connection_error(error)})", retry=True) from None

    def build_event(self, variables: Mapping[str, Json]) -> Event:
        """Build the Sentry event from the template variables of a message."""

        def render(key: str, fallback: str) -> str:
            return self._templates.render(key, variables, self._host, fallback)

        settings = self._settings
        plain = f"{variables['subject']}\n\n{variables['message']}".rstrip()
        extra: dict[str, object] = {
            key: variables[key]
            for key in ("fail_reason", "exit_code", "command", "schedule", "run_id", "stdout", "stderr", "sla_check")
            if variables[key] is not None
        }
        extra |= {key: render(f"extra.{key}", "") for key in settings.extra}
        extra = {key: _fit(each, settings.max_length) if isinstance(each, str) else each for key, each in extra.items()}
        is_recovery = variables["alert"] == "recovered" or str(variables["event"]).endswith("_recovery")
        level = "info" if is_recovery else settings.level
        return {
            "message": _fit(render("body", plain), settings.max_length),
            "level": level,  # type: ignore[typeddict-item]  # the schema has checked it
            "logger": "cronstable",
            "server_name": str(variables["host"]),
            "fingerprint": self._build_fingerprint(variables, render),
            "tags": {"event": str(variables["event"]), "name": str(variables["name"])},
            "extra": extra,
        }

    def _build_fingerprint(self, variables: Mapping[str, Json], render: Callable[[str, str], str]) -> list[str]:
        """Return the configured fingerprint. By default, group job events by host and job."""
        if self._settings.fingerprint_length is not None:
            return [render(f"fingerprint.{i}", "") for i in range(self._settings.fingerprint_length)]
        if not variables["schedule"]:
            return ["cronstable", str(variables["event"]), str(variables["name"])]
        environment = variables["environment"]
        machine = environment.get("HOSTNAME") if isinstance(environment, dict) else None
        return ["cronstable", str(machine or ""), str(variables["name"])]

    def _pack(self, dsn: str, event: Event) -> _Request:
        """Let the SDK complete an event and put it into an envelope.

        Blocks. Each event gets its own client, so the SDK's global state is not used.
        """
        envelopes: list[Envelope] = []

        class Collector(sentry_sdk.Transport):
            def capture_envelope(self, envelope: Envelope) -> None:
                envelopes.append(envelope)

        try:
            auth = Dsn(dsn).to_auth(f"sentry.python/{sentry_sdk.VERSION}")
            client = sentry_sdk.Client(
                dsn=dsn,
                transport=Collector,
                environment=self._settings.environment,
                max_value_length=self._settings.max_length,
                default_integrations=False,
                auto_enabling_integrations=False,
                auto_session_tracking=False,
                send_client_reports=False,
            )
        except ValueError:
            raise NotDelivered("the DSN is not one that Sentry's SDK understands") from None
        try:
            client.capture_event(event)
        finally:
            client.close()
        if not envelopes:
            raise NotDelivered("the event was not accepted (dropped by the SDK)", retry=True)
        headers = {
            "User-Agent": str(auth.client),
            "X-Sentry-Auth": auth.to_header(),
            "Content-Type": "application/x-sentry-envelope",
            "Content-Encoding": "gzip",
        }
        return _Request(auth.get_api_url(), headers, gzip.compress(envelopes[0].serialize()))


def _fit(text: str, limit: int) -> str:
    """Cut the middle out of a text of more than ``limit`` bytes. The SDK would drop the end, which has the error."""
    data = text.encode("utf-8", "replace")
    if len(data) <= limit:
        return text
    mark = b"\n[...]\n" if limit >= _MIN_LENGTH_WITH_START else b""
    head = data[: limit // 4 if mark else 0] + mark
    return head.decode("utf-8", "ignore") + data[len(head) - limit :].decode("utf-8", "ignore")


def _find_pause(answer: HttpResponse, now: float) -> Seconds:
    """Return the time for which an answer forbids further events. An accepted event can also announce a limit."""
    # Each limit reads SECONDS:CATEGORY;CATEGORY:SCOPE. One without a category covers all.
    limits = re.findall(r"(?:^|,)\s*([0-9]{1,9}(?:\.[0-9]+)?):([^:,]*)", answer.headers.get("x-sentry-rate-limits", ""))
    pauses = [float(seconds) for seconds, kinds in limits if {"", "error", "default"} & {*kinds.split(";")}]
    if pauses:
        return max(pauses)
    if answer.status in (429, 503) and (asked := parse_retry_after(answer.headers, now)) is not None:
        return asked
    return DEFAULT_PAUSE if answer.status == 429 else 0.0
