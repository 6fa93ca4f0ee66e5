"""Decides which reports the ``mailto`` reporter sends, and to whom. ``mail.py`` has its keys, and sends the mail."""

from collections.abc import Mapping
from email.utils import parseaddr
from typing import Final

from msgspec import structs

from cronstable.api import Host, Message, Notifier, Outcome, Report, RunRecord
from cronstable_daemon.builtin import mail

_SUBJECT: Final = (
    "{% if success and not alert and schedule %}Cron job '{{ name }}' has printed output on {{ host }}"
    "{% elif schedule and run_id and not success %}{{ subject }} on {{ node or host }}"
    "{% else %}{{ subject }}{% endif %}"
)
"""A run that exits with 0 may have printed an error, so its subject must not say that it has succeeded.
A failure's subject names the host of its run, as cron's did. A missed time has no run, and another node may tell it.
"""
_LOCAL_DOMAINS: Final = ("", "localhost", "localhost.localdomain")


def make(settings: object, host: Host) -> Notifier:
    """Create the notifier of ``mailto``."""
    assert isinstance(settings, mail.MailSettings)
    templates = (("subject", _SUBJECT), *settings.templates)  # The section's own subject comes last, and wins.
    at_home = structs.replace(settings, templates=templates)
    return OwnerMail(mail.make(at_home, host), mail.make(_replace_local_names(at_home), host))


def _replace_local_names(settings: mail.MailSettings) -> mail.MailSettings:
    """Return the settings for another server than the job's own, where a user's name may be a stranger's."""
    root = "root" if settings.uses_sendmail else "root@localhost"
    receivers = dict.fromkeys(root if _is_local(each) else each for each in settings.receivers)
    sender = root if _is_local(settings.sender) else settings.sender  # A bounce has the output too.
    return structs.replace(settings, sender=sender, receivers=(*receivers,), is_away=True)


def _is_local(address: str) -> bool:
    return parseaddr(address)[1].partition("@")[2].lower() in _LOCAL_DOMAINS


def _is_on_own_server(report: Report) -> bool:
    """Return True if the sending node is the job's server. A job that is tied to none is at home on every node."""
    options = report.job.options
    if server := options.imported_from.get("host"):
        return server in (report.node, report.host)  # A renamed server keeps its former name as the node's.
    return options.runs_on(report.node)


class OwnerMail:
    """Sends one mail for each run with output, as cron does. An alert adds the failures that have none."""

    longest_send = mail.SEND_TIMEOUT

    def __init__(self, at_home: Notifier, away: Notifier) -> None:
        self._at_home = at_home
        self._away = away

    async def send(self, message: Message) -> str:
        if not isinstance(message, Report):
            return await self._at_home.send(message) or ""
        if reason := _explain_unsent(message):
            return reason
        sender = self._at_home if _is_on_own_server(message) else self._away
        return await sender.send(message) or ""


def _explain_unsent(report: Report) -> str | None:
    """Return why the owner gets no mail for this report, or None."""
    if report.event != "onFailure":
        return None
    has_output = bool(report.record.stdout or report.record.stderr)
    if report.alert is not None:
        return "`onFailure` has mailed this run" if _is_mailed_by_hook(report, has_output=has_output) else None
    if has_output or _has_lost_output(report.record):
        return None
    return "no mail is sent for a failure without output"


def _is_mailed_by_hook(alert: Report, *, has_output: bool) -> bool:
    options = alert.job.options
    on_failure = options.raw.get("onFailure")
    reporters = on_failure.get("report") if isinstance(on_failure, Mapping) else None
    if not (isinstance(reporters, Mapping) and reporters.get("mailto")):
        return False
    # Otherwise the lost output may have been on a stream that no report gets, and the hook has sent nothing.
    keeps_all = options.capture_stdout and options.capture_stderr and options.save_limit > 0
    return has_output or (keeps_all and _has_lost_output(alert.record))


def _has_lost_output(record: RunRecord) -> bool:
    """Return True if a failed run has printed something that its record lacks, as after a restart of the daemon."""
    has_printed = record.outcome is Outcome.FAILURE and record.started_at is not None and not record.is_silent
    return has_printed and record.stdout is None and record.stderr is None
