"""Judges an HTTP server's answer to a report or a ping."""

from typing import Final

from cronstable.messages.retry_after import parse_retry_after
from cronstable.plugin.contract.system import HttpResponse
from cronstable.plugin.errors import NotDelivered

_RETRYABLE_STATUSES: Final = frozenset({408, 425, 429})
"""HTTP statuses that are retried, in addition to 5xx."""


def check_delivery(answer: HttpResponse, text: str, now: float) -> None:
    """Raise ``NotDelivered`` unless the server has accepted a message. Its reason begins with ``text``.

    The statuses 408, 425, 429 and 5xx ask for a retry. A ping that healthchecks.io has ignored is not accepted. ``now``
    is the wall time, for a date in ``Retry-After``.
    """
    # healthchecks.io ignores a ping with the status 200, so its two texts for that count like 404 and 429.
    after = parse_retry_after(answer.headers, now)
    if not 200 <= answer.status < 300:
        raise NotDelivered(text, retry=answer.status >= 500 or answer.status in _RETRYABLE_STATUSES, after=after)
    match answer.content.strip():
        case b"OK (not found)":
            raise NotDelivered(f'{text} with "OK (not found)": the service has no such check; correct the URL')
        case b"OK (rate limited)":
            reason = f'{text} with "OK (rate limited)": the service has ignored the ping'
            raise NotDelivered(reason, retry=True, after=after)
