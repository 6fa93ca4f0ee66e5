"""Sends messages to the URLs of a secret. The host handles retries, ordering and counting for each URL."""

import hashlib
from collections.abc import Mapping, Sequence
from functools import partial
from typing import Final

from apprise import NotifyType

from cronstable.api import (
    Host,
    LeaderChange,
    Message,
    NotDelivered,
    Notifier,
    Report,
    Seconds,
    shorten_group,
    template_variables,
)
from cronstable_notify_apprise.incidents import Notice, Purpose, name_incident
from cronstable_notify_apprise.services import deliver, is_pager, load_services
from cronstable_notify_apprise.settings import AppriseSettings, split_urls

_SECRETS_TIMEOUT: Final[Seconds] = 20.0
_SAMPLE_NAME: Final = "cronstable-test-alert"
"""The name of the job or node in the samples of ``cronstable test-alert``."""


def make(settings: object, host: Host) -> Notifier:
    """Create the notifier from its parsed settings."""
    assert isinstance(settings, AppriseSettings)
    load_services()
    return AppriseNotifier(settings, host)


class AppriseNotifier:
    """The Apprise notifier. URLs are secrets, so errors name only their line and their service."""

    def __init__(self, settings: AppriseSettings, host: Host) -> None:
        self._settings = settings
        self._host = host

    @property
    def longest_send(self) -> Seconds:
        """The time limit for reading the secret and delivering to all URLs."""
        return self._settings.timeout + _SECRETS_TIMEOUT

    async def list_receivers(self) -> Sequence[str]:
        """Return a digest of each URL."""
        return [*map(_identify, await self._read_urls())]

    async def send_to(self, receiver: str, message: Message) -> str | None:
        """Send the message to the URL with this digest, or raise ``NotDelivered``."""
        return await self._deliver(*await self._find_url(receiver), _convert(message))

    async def close_incident(self, receiver: str, message: Message) -> str | None:
        """Close the message's incident if the URL with this digest is a paging service, or raise ``NotDelivered``."""
        variables = template_variables(message)
        purpose = Purpose.CLOSE_SAMPLE if variables["name"] == _SAMPLE_NAME else Purpose.CLOSE
        notice = Notice(str(variables["subject"]), "", NotifyType.SUCCESS, name_incident(message), purpose)
        return await self._deliver(*await self._find_url(receiver), notice)

    async def is_pager(self, receiver: str) -> bool:
        """Return True if the URL with this digest is a paging service."""
        url, _ = await self._find_url(receiver)
        return await self._host.threads.run(partial(is_pager, url), timeout=self._settings.timeout, lane="apprise")

    async def _find_url(self, receiver: str) -> tuple[str, int]:
        for url, line in (await self._read_urls()).items():
            if _identify(url) == receiver:
                return url, line
        raise NotDelivered("`url` has changed", retry=True)

    async def _read_urls(self) -> Mapping[str, int]:
        if urls := split_urls(await self._settings.url.reveal(self._host)):
            return urls
        raise NotDelivered("`url` holds no URL; write one URL per line")

    async def send(self, message: Message) -> None:
        """Send to each URL in turn. ``Notifier`` requires this method, but the host calls ``send_to``."""
        for receiver in await self.list_receivers():
            await self.send_to(receiver, message)

    async def _deliver(self, url: str, line: int, notice: Notice) -> str | None:
        timeout = self._settings.timeout
        call = partial(deliver, url, line, notice, timeout)
        try:
            # Each URL has its own lane, so that a hanging service takes no thread from another.
            return await self._host.threads.run(call, timeout=timeout, lane=f"apprise-{_identify(url)}")
        except TimeoutError:
            raise NotDelivered(f"line {line} of `url`: no answer within {timeout:g} s", retry=True) from None


def _identify(url: str) -> str:
    return hashlib.sha256(url.encode(errors="replace")).hexdigest()[:16]


def _convert(message: Message) -> Notice:
    variables, kind = template_variables(message), _classify(message)
    is_recovery = kind is NotifyType.SUCCESS and (not isinstance(message, Report) or message.alert is not None)
    purpose = Purpose.RECOVERY if is_recovery else Purpose.REPORT
    text = variables["short_message"]
    rewrite = partial(shorten_group, message)
    return Notice(str(variables["subject"]), str(text), kind, name_incident(message), purpose, rewrite)


def _classify(message: Message) -> NotifyType:
    """Return the type from which a service takes its colour or severity."""
    if isinstance(message, Report):
        return {"onSuccess": NotifyType.SUCCESS, "onLate": NotifyType.WARNING}.get(message.event, NotifyType.FAILURE)
    if template_variables(message)["success"]:
        return NotifyType.SUCCESS
    return NotifyType.INFO if isinstance(message, LeaderChange) else NotifyType.FAILURE
