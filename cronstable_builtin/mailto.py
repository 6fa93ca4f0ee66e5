"""Decides which reports the ``mailto`` reporter sends. ``mail.py`` has its keys, and sends the mail."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from msgspec import structs

from cronstable.api import Host, Message, Notifier, Report
from cronstable_builtin import mail

_SUBJECT: Final = (
    "{% if success and not alert and schedule %}Cron job '{{ name }}' has printed output on {{ host }}"
    "{% elif schedule and run_id and not success %}{{ subject }} on {{ node or host }}"
    "{% else %}{{ subject }}{% endif %}"
)
"""A run that exits with 0 may have printed an error, so its subject must not say that it has succeeded.
A failure's subject names the host of its run, as cron's did. A missed time has no run, and another node may tell it.
"""


def make(settings: object, host: Host) -> Notifier:
    """Create the notifier of ``mailto``."""
    assert isinstance(settings, mail.MailSettings)
    templates = (("subject", _SUBJECT), *settings.templates)  # The section's own subject comes last, and wins.
    return OwnerMail(mail.make(structs.replace(settings, templates=templates), host))


class OwnerMail:
    """Sends one mail for each run with output, as cron does. An alert adds the failures that have none."""

    longest_send = mail.SEND_TIMEOUT

    def __init__(self, sender: Notifier) -> None:
        self._sender = sender

    async def send(self, message: Message) -> str:
        if isinstance(message, Report) and (reason := _explain_unsent(message)):
            return reason
        return await self._sender.send(message) or ""


def _explain_unsent(report: Report) -> str | None:
    """Return why the owner gets no mail for this report, or None."""
    if report.event != "onFailure":
        return None
    has_output = bool(report.record.stdout or report.record.stderr)
    if report.alert is None:
        return None if has_output else "no mail is sent for a failure without output"
    on_failure = report.job.options.raw.get("onFailure")
    reporters = on_failure.get("report") if isinstance(on_failure, Mapping) else None
    is_mailed = has_output and isinstance(reporters, Mapping) and bool(reporters.get("mailto"))
    return "`onFailure` has mailed this run" if is_mailed else None
