"""Finds where cron has sent the output of a line. The rules are pure."""

import re
from typing import Final

from msgspec import Struct

from cronstable.config.crontabs.reader import CronLine
from cronstable_daemon.system_cron.crons import Cron
from cronstable_daemon.system_cron.reasons import Doubt, Reason

_PASSED_ON: Final = {
    Cron.DEBIAN: re.compile(r"[A-Za-z0-9][-A-Za-z0-9@!:%.,_+=/]*"),
    Cron.CRONIE: re.compile(r"[A-Za-z0-9][-A-Za-z0-9@!:%.,_+]*"),
    Cron.BUSYBOX: re.compile(r"[^/|-].*"),
}
"""Matches the values that a cron gives to sendmail, and that are no path, pipe or option."""
_ATOMS: Final = r"[-\w%+=]+(?:\.[-\w%+=]+)*"
_ADDRESS: Final = re.compile(rf"(?!-)(?!.*=\?){_ATOMS}(?:@[-\w]+(?:\.[-\w]+)*)?", re.ASCII)
"""Matches an address that each version of Python reads alike."""
_MAX_LENGTH: Final = 990
_PLAIN_FORMATS: Final = {
    "CONTENT_TYPE": r"(?i)text/plain(;.*(utf-?8|ascii)\W*)?",
    "CONTENT_TRANSFER_ENCODING": "[78]bit",
}


class Mail(Struct, frozen=True):
    """Where cron has sent a job's output. An empty ``to`` means nowhere."""

    to: str
    sender: str | None = None
    after_success: bool = True


def find_mail(cron: Cron, line: CronLine) -> Mail | Doubt:
    """Return the mail of a line, or why the daemon would not send the same."""
    sender = line.variables.get("MAILFROM", "")
    if cron is Cron.CRONIE and "$" in (line.mailto or "") + sender:
        return Doubt(Reason.ODD_ADDRESS, "MAILTO or MAILFROM", "cronie expands its variables, so write their values")
    recipients = _list_recipients(cron, line)
    if not recipients:
        return Mail("")
    to = ",".join(recipients)
    if len(to) > _MAX_LENGTH or not all(map(_ADDRESS.fullmatch, recipients)):
        return Doubt(Reason.ODD_ADDRESS, "the user's name" if line.mailto is None else "MAILTO")
    if not _PASSED_ON[cron].fullmatch(sender):
        sender = ""  # Cron takes its usual sender then.
    elif not _ADDRESS.fullmatch(sender):
        return Doubt(Reason.ODD_ADDRESS, "MAILFROM", "write name@host, or remove it")
    for name, plain in _PLAIN_FORMATS.items():
        if name in line.variables and not re.fullmatch(plain, line.variables[name]):
            return Doubt(Reason.MAIL_FORMAT, name)
    return Mail(to, sender or None, after_success=not line.mails_only_failures)


def _list_recipients(cron: Cron, line: CronLine) -> list[str]:
    if line.mailto is None:
        mails_owner = cron is not Cron.BUSYBOX
        return [line.user] if mails_owner and line.user else []
    if not _PASSED_ON[cron].fullmatch(line.mailto):
        return []
    return [address for address in line.mailto.split(",") if address]
