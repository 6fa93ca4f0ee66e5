"""The blocking calls into Apprise. No error of this module quotes any part of a URL."""

import re
import traceback
from contextlib import suppress
from functools import lru_cache
from typing import Final

from apprise import Apprise, AppriseAsset, NotifyBase, NotifyFormat, URLBase
from apprise.manager_plugins import NotificationManager

from cronstable.api import NotDelivered, Seconds, describe_cas, export_system_cas
from cronstable_notify_apprise.incidents import Notice, Paging, Purpose
from cronstable_notify_apprise.logs import withhold_logs
from cronstable_notify_apprise.text import compose

_RETRYABLE_STATUSES: Final = frozenset({408, 425, 429})
"""HTTP statuses that are retried, in addition to 5xx."""
_MAX_SESSIONS: Final = 256
_SEE_APPRISE: Final = "`apprise --details` lists the services and the forms of their URLs"
_ASSET: Final = AppriseAsset(
    app_id="cronstable",
    app_desc="cronstable",
    # Messages link to no images on the Apprise project's servers.
    image_url_mask="",
    image_url_logo="",
    interpret_emojis=False,
    # A redirect could send a secret elsewhere.
    http_redirects=False,
    # With these two, Apprise stays in the calling thread. A hung thread of its own pool would block the daemon's exit.
    async_mode=False,
    service_timeout=0,
)


class WrongUrl(Exception):
    """Apprise cannot use a URL. The message is a predicate, such as "is not a URL"."""

    def __init__(self, problem: str, remedy: str) -> None:
        super().__init__(problem)
        self.remedy = remedy


def load_services() -> None:
    """Import the modules of all services, which takes about half a second."""
    with withhold_logs():
        NotificationManager().schemas()


def open_service(url: str) -> NotifyBase:
    """Return the service of a URL without contacting it, or raise ``WrongUrl``."""
    scheme = re.match(r"([A-Za-z0-9]+)://", url)
    if scheme is None:
        raise WrongUrl("is not a URL", "begin it with the service's scheme, such as slack://")
    if re.search(r"[\s,;][A-Za-z0-9]+://", url):
        # Apprise would send the second URL to the server of the first.
        raise WrongUrl("holds several URLs", "write one URL per line, and percent-encode a URL inside a parameter")
    services = NotificationManager()
    with withhold_logs():
        try:
            service = Apprise.instantiate(url, asset=_ASSET)
        except Exception:  # noqa: BLE001 - each service has its own parser, whose errors may quote the URL
            service = None
        if service is not None:
            return service
        if scheme[1].lower() not in services:
            raise WrongUrl("names no service that Apprise knows", _SEE_APPRISE)
        known = services[scheme[1].lower()]
    if not known.enabled:
        raise WrongUrl(f"is for {known.service_name}, which needs another library", "`apprise --details` names it")
    raise WrongUrl(f"is not a valid URL for {known.service_name}", _SEE_APPRISE)


@lru_cache(maxsize=_MAX_SESSIONS)
def is_pager(url: str) -> bool:
    """Return True if a message to the URL opens an incident. The delivery reports a wrong URL."""
    with suppress(WrongUrl):
        return Paging(open_service(url), url).opens_incidents
    return False


class _Session:
    """The service of one URL. It is kept between messages, because it holds the login."""

    def __init__(self, url: str, timeout: Seconds) -> None:
        service = self.service = open_service(url)
        self.paging = Paging(service, url)
        self.has_sent = False
        if service.verify_certificate:
            cas = export_system_cas(with_certifi=True)
            service.verify_certificate = cas  # type: ignore[assignment]  # it goes to requests, which also takes a file
        # Apprise waits 4 s unless the URL says otherwise. A slower server would get the message again with each retry.
        if service.socket_read_timeout == URLBase.socket_read_timeout:
            service.socket_read_timeout = timeout
        if service.socket_connect_timeout == URLBase.socket_connect_timeout:
            service.socket_connect_timeout = timeout

    def send(self, notice: Notice) -> bool:
        title, body = compose(self.service, notice.subject, notice.text, notice.rewrite)
        self.paging.prepare(notice)
        if (is_closed := self.paging.close_by_key(notice, body)) is not None:
            return is_closed
        return bool(Apprise(self.service, asset=_ASSET).notify(body, title, notice.kind, body_format=NotifyFormat.TEXT))

    def close(self) -> None:
        """Free the service in this thread.

        Some services log out in their finalizer. The garbage collector would make that request on the event loop.
        """
        with withhold_logs():
            del self.service, self.paging


_idle_sessions: Final[dict[tuple[str, Seconds], _Session]] = {}
"""By URL and timeout. A thread takes its session out, so no two use one at once."""


def deliver(url: str, line: int, notice: Notice, timeout: Seconds) -> str | None:
    """Send one message to the URL in ``line`` of the secret. Return what has happened, or raise ``NotDelivered``."""
    try:
        session = _idle_sessions.pop((url, timeout), None) or _Session(url, timeout)
    except WrongUrl as error:
        raise NotDelivered(f"line {line} of `url` {error}; {error.remedy}") from None
    except OSError as error:
        raise NotDelivered(f"the trusted CAs cannot be read: {error.strerror}", retry=True) from None
    where = f"line {line} of `url` ({session.service.service_name})"
    is_closing = notice.purpose in (Purpose.CLOSE, Purpose.CLOSE_SAMPLE)
    if session.paging.is_wanted(notice):
        _send(session, (url, timeout), notice, where)
        return f"{where} {'has closed the incident' if is_closing else 'took the message'}"
    # Once the session is kept, another thread may close it.
    cannot_close = session.paging.cannot_close
    _keep(session, (url, timeout))
    if is_closing:
        return f"{where} cannot close an incident; close it by hand" if cannot_close else None
    return f"{where} gets no success, because that would open an incident"


def _keep(session: _Session, key: tuple[str, Seconds]) -> None:
    _idle_sessions[key] = session
    for oldest in list(_idle_sessions)[:-_MAX_SESSIONS]:
        if evicted := _idle_sessions.pop(oldest, None):
            evicted.close()


def _send(session: _Session, key: tuple[str, Seconds], notice: Notice, where: str) -> None:
    with withhold_logs() as clues:
        try:
            is_sent = session.send(notice)
        except Exception as error:  # noqa: BLE001 - the error's text may quote the URL
            # The frames would keep the service alive.
            traceback.clear_frames(error.__traceback__)
            session.close()
            raise NotDelivered(f"{where} failed with {type(error).__name__}") from None
    has_expired = not is_sent and clues.status == 401 and session.has_sent
    if has_expired:
        session.close()
    else:
        session.has_sent |= is_sent
        _keep(session, key)
    if is_sent:
        return
    if clues.status is not None:
        retry = clues.status >= 500 or clues.status in _RETRYABLE_STATUSES or has_expired
        raise NotDelivered(f"{where} answers {clues.status}", retry=retry)
    if clues.error is not None:
        cas = f"; {describe_cas(with_certifi=True)}" if clues.error == "SSLError" else ""
        raise NotDelivered(f"{where} cannot be reached ({clues.error}){cas}", retry=True)
    raise NotDelivered(f"{where} did not accept the message; `apprise -vv` shows why", retry=True)
