"""Sends each message as one HTTP request. The host handles retries, ordering and the overall timeout."""

import hmac
import os
import re
from collections.abc import Mapping
from typing import Final
from urllib.parse import urlsplit

from cronstable.api import (
    Host,
    HttpResponse,
    Json,
    Message,
    NotDelivered,
    Notifier,
    Seconds,
    check_delivery,
    explain_connection_error,
    template_variables,
    with_proxy,
)
from cronstable_notify_webhook.body import Body, BodyError, render_default
from cronstable_notify_webhook.settings import BODYLESS_METHODS, WebhookSettings

_SECRETS_TIMEOUT: Final[Seconds] = 20.0


def make(settings: object, host: Host) -> Notifier:
    """Create the notifier from its parsed settings."""
    assert isinstance(settings, WebhookSettings)
    return Webhook(settings, host)


class Webhook:
    """The webhook notifier. The URL is a secret, so errors and logs show only its host name."""

    def __init__(self, settings: WebhookSettings, host: Host) -> None:
        self._settings = settings
        self._host = host
        self._body = Body(settings.body, as_json=settings.is_json) if settings.body is not None else None

    @property
    def longest_send(self) -> Seconds:
        """The time limit for reading the secrets and sending one request."""
        return self._settings.timeout + _SECRETS_TIMEOUT

    async def send(self, message: Message) -> str:
        """Send one request. Raises ``NotDelivered`` unless the server accepts it."""
        content = self._render_body(template_variables(message, os.environ))
        url = await self._settings.url.reveal(self._host)
        server = _parse_hostname(url)
        headers = await self._build_headers(content)
        http = with_proxy(self._host.http) if self._settings.use_proxy else self._host.http
        try:
            response = await http.request(
                self._settings.method, url, headers=headers, content=content, timeout=self._settings.timeout
            )
        except TimeoutError:
            raise NotDelivered(f"{server}: no answer within {self._settings.timeout:g} s", retry=True) from None
        except OSError as error:
            raise NotDelivered(f"{server} cannot be reached: {explain_connection_error(error)}", retry=True) from None
        _check_status(server, response, self._host.clock.now().wall)
        return f"{server} answers {response.status}"

    def _render_body(self, variables: Mapping[str, Json]) -> bytes:
        as_json = self._settings.is_json
        if self._body is None:
            text = "" if self._settings.method in BODYLESS_METHODS else render_default(variables, as_json=as_json)
        else:
            try:
                text = self._body.render(variables)
            except BodyError as error:
                self._host.log.error(
                    "%s %s: the template `body` of webhook failed, plain text is sent instead: %s",
                    "job" if variables["schedule"] else "node",
                    variables["name"],
                    error,
                )
                text = render_default(variables, as_json=as_json)
        return text.encode("utf-8", "replace")

    async def _build_headers(self, content: bytes) -> dict[str, str]:
        settings = self._settings
        headers = {"User-Agent": "cronstable"}
        if content or settings.method not in BODYLESS_METHODS:
            headers["Content-Type"] = settings.content_type
        for name, source in settings.headers:
            headers[name] = (await source.reveal(self._host)).strip()
            if not re.fullmatch(r"[\t\x20-\x7e]*", headers[name]):
                raise NotDelivered(f"the value of the header {name} must be printable ASCII")
        if settings.signature is not None:
            key = await settings.signature.secret.reveal(self._host)
            headers[settings.signature.header] = f"sha256={hmac.digest(key.encode(), content, 'sha256').hex()}"
        return headers


def _parse_hostname(url: str) -> str:
    """Return the host name of an HTTP(S) URL. Raise ``NotDelivered`` if the URL is invalid."""
    try:
        parts = urlsplit(url)
        usable = parts.scheme in ("http", "https") and parts.hostname and parts.port != 0
    except ValueError:
        usable = False
    if not usable or re.search(r"[\x00-\x20\x7f]", url):
        raise NotDelivered("the address is not a URL that begins with http:// or https://")
    return str(parts.hostname)


def _check_status(server: str, response: HttpResponse, now: float) -> None:
    status = response.status
    if 300 <= status < 400:
        raise NotDelivered(f"{server} answers {status}; redirects are not followed")
    check_delivery(response, f"{server} answers {status}", now)
