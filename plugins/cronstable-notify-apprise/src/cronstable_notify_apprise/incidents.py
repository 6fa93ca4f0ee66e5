"""Gives each job and each problem of a node its own incident in a paging service. Only its recovery closes it."""

import hashlib
from collections.abc import Callable
from dataclasses import dataclass
from enum import Enum, auto
from typing import Any, Final
from urllib.parse import parse_qs, quote

import requests
from apprise import NotifyBase, NotifyType
from apprise.plugins.jira import JIRA_API_LOOKUP
from apprise.plugins.opsgenie import OPSGENIE_API_LOOKUP

from cronstable.api import ClusterPolicy, Message, Report, template_variables

_MAX_KEY_LENGTH: Final = 200
_KEY_ATTRIBUTES: Final = {
    "Splunk On-Call": "entity_id",
    "SIGNL4": "external_id",
    "PagerTree": "thirdparty",
    "Opsgenie": "alias",
    "Jira": "alias",
}
"""Where a service keeps the key of its incident. The other paging services call it ``dedup``."""
_ALERT_APIS: Final = {"Opsgenie": OPSGENIE_API_LOOKUP, "Jira": JIRA_API_LOOKUP}
_WITHOUT_KEY: Final = frozenset({"Better Stack", "Spike.sh", "xMatters"})
"""The services in which each message opens an incident, and Apprise cannot close one."""
_OPENING_ACTIONS: Final = frozenset({"trigger", "create", "new", "critical", "warning"})


class Purpose(Enum):
    """Why a message is sent."""

    REPORT = auto()
    RECOVERY = auto()
    """It tells of the end of a problem."""
    CLOSE = auto()
    """It only closes an incident."""
    CLOSE_SAMPLE = auto()
    """It closes the incident of ``cronstable test-alert``, whatever ``action`` the URL has."""


@dataclass(frozen=True, slots=True)
class Notice:
    """A message, in the terms of Apprise and of paging services."""

    subject: str
    text: str
    kind: NotifyType
    incident: str
    purpose: Purpose
    rewrite: Callable[[int], str | None] | None = None
    """Returns the text for a smaller number of characters, or None if there is only one text."""


def name_incident(message: Message) -> str:
    """Return a name that is the same on every node. An ``EveryNode`` job has one for each machine."""
    if not isinstance(message, Report):
        # An event and its end differ only in their last word, as `quorum_loss` and `quorum_recovery` do.
        subject = str(template_variables(message)["event"]).rpartition("_")[0]
        return f"node/{message.node}/{subject}"
    is_per_node = message.job.options.cluster_policy is ClusterPolicy.EVERY_NODE
    return f"job/{message.job.name}{f'/{message.host}' if is_per_node else ''}"


class Paging:
    """Sets the incident key of one service. A key in the URL becomes the prefix, so clusters can share a service."""

    def __init__(self, service: NotifyBase, url: str) -> None:
        self._service: Any = service
        self._name = str(service.service_name)
        self._attribute = _KEY_ATTRIBUTES.get(self._name, "dedup")
        self._is_paging = hasattr(service, self._attribute)
        self._prefix = getattr(service, self._attribute, None) or "cronstable"
        self._is_automatic = parse_qs(url.partition("?")[2]).get("action", ["map"]) == ["map"]
        self._action = None if self._is_automatic else getattr(service, "action", None)
        self.cannot_close = self._name in _WITHOUT_KEY and getattr(service, "mode", None) != "logs"
        self.opens_incidents = self._is_paging or self.cannot_close

    def is_wanted(self, notice: Notice) -> bool:
        """Return False for good news that would open an incident, and for a closing that cannot close one."""
        if self.cannot_close:
            return notice.kind is not NotifyType.SUCCESS
        if notice.purpose in (Purpose.CLOSE, Purpose.CLOSE_SAMPLE):
            return self._is_paging and self._is_mapped(notice)
        return not (self._is_paging and notice.purpose is Purpose.RECOVERY and self._action in _OPENING_ACTIONS)

    def _is_mapped(self, notice: Notice) -> bool:
        return self._is_automatic or notice.purpose is Purpose.CLOSE_SAMPLE

    def prepare(self, notice: Notice) -> None:
        """Set the incident of the next message. A success closes it, unless the URL has an ``action``."""
        if not self._is_paging:
            return
        key = f"{self._prefix}/{notice.incident}"
        if len(key) > _MAX_KEY_LENGTH or not (key.isascii() and key.isprintable()):
            key = hashlib.sha256(key.encode(errors="replace")).hexdigest()
        setattr(self._service, self._attribute, key)
        if hasattr(self._service, "action"):
            # Opsgenie would take an informative message for a note, and drop it for lack of an alert.
            mapped = "new" if self._name in _ALERT_APIS and notice.kind is NotifyType.INFO else "map"
            self._service.action = mapped if self._is_mapped(notice) else self._action

    def close_by_key(self, notice: Notice, note: str) -> bool | None:
        """Close an alert in Opsgenie or Jira, and return whether that worked. Return None for any other message.

        Apprise closes only the alerts that this process has opened, and another node may see the recovery.
        """
        if self._name not in _ALERT_APIS or notice.kind is not NotifyType.SUCCESS or not self._is_mapped(notice):
            return None
        service = self._service
        url = f"{_ALERT_APIS[self._name][service.region_name]}/{quote(service.alias, safe='')}/close"
        payload = {"source": service.app_desc, "note": note}
        return bool(service._fetch(requests.post, url, payload, {"identifierType": "alias"})[0])
