"""Turns a refusal with a code into the outcome of a command."""

from typing import Literal

from cronstable.plugin.contract.commands import Refused
from cronstable_daemon.http_api.refusal_codes import Refusal


def refuse(refusal: Refusal, *, temporary: bool = False, admission: Literal["wait", "skip"] | None = None) -> Refused:
    """Return the outcome for a refusal. The options are as in ``Refused``."""
    return Refused(refusal.text, temporary=temporary, admission=admission, code=refusal.code, values=refusal.values)
