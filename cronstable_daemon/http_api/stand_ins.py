"""The types of the fields that can quote a command, its output or a runner, and what a stranger gets instead."""

from collections.abc import Mapping
from typing import Annotated, Any, Final

from cronstable_daemon.http_api.strangers import stand_in
lazy from cronstable.api import EndCause, EndKind

HIDDEN: Final = "(hidden without a token)"


def _is_own_wording(cause: EndCause) -> bool:
    """Return True if a cause has neither foreign text nor a limit that only the job's definition shows."""
    return not cause.detail and cause.kind is not EndKind.MEMORY_LIMIT


def _hide_failure(text: str, row: Mapping[str, Any]) -> str:
    return text if _is_own_wording(EndCause.parse(row.get("fail_reason"))) else HIDDEN


def _shorten_failure(text: str, row: Mapping[str, Any]) -> str | None:
    cause = EndCause.parse(row.get("fail_reason"))
    if _is_own_wording(cause):
        return text
    if cause.kind is EndKind.MEMORY_LIMIT:
        return None
    return cause.explain("brief") or None


def _hide_series_text(text: str, series: Mapping[str, Any]) -> str:
    """The text of a failed or cancelled run has its reason."""
    return {"failure": "failed", "cancelled": "cancelled"}.get(series["cause"], text)


_PUBLIC_REASONS: Final = frozenset(
    """
    stopping drained standby standby-overdue blocked behind clock-warning different-jobs backend peer-untrusted
    peer-unreachable conflict node-unreachable cluster-store state-store log-store peer-log-store cluster-store-warning
    state-store-warning plugin-broken peer-plugin-broken history-warning pause-warning restore-warning lead-warning
    zone-warning stdout stderr output-warning leader nodes runs
    """.split()  # noqa: SIM905 - a list would take a line for each word
)
"""The conditions and troubles whose messages quote no job's definition, command or output."""
_SUMMARIES: Final = {
    "report-undelivered": "a report was not delivered",
    "peer-report-undelivered": "a report of another node was not delivered",
    "cron-warning": "cron runs the line of an imported job, or a moved crontab has changed",
    "reload": "the files have an error",
}


def _hide_message(message: str, condition: Mapping[str, Any]) -> str:
    reason = condition["reason"]
    return message if reason in _PUBLIC_REASONS else f"{_SUMMARIES.get(reason, reason)} {HIDDEN}"


_PUBLIC_FACTS: Final = frozenset(
    """
    attempt backend behind boot cause count deadline detail expiry fence first from holder key last late_by leader names
    need note outcome owner policies quorate run scope seen sizes store_error twin until waiting waits what
    """.split()  # noqa: SIM905 - a list would take a line for each word
)


def _select_facts(evidence: Mapping[str, Any], _decision: Mapping[str, Any]) -> dict[str, Any]:
    return {name: fact for name, fact in evidence.items() if name in _PUBLIC_FACTS}


Hidden = Annotated[str, stand_in(lambda _text, _holder: HIDDEN)]
FailureText = Annotated[str, stand_in(_hide_failure)]
FailReason = Annotated[str | None, stand_in(_hide_failure)]
ShortFailureText = Annotated[str, stand_in(_shorten_failure)]
SeriesText = Annotated[str, stand_in(_hide_series_text)]
IncidentText = Annotated[str, stand_in(lambda _text, incident: incident["word"])]
ConditionMessage = Annotated[str, stand_in(_hide_message)]
ReloadError = Annotated[str | None, stand_in(lambda _error, _holder: f"{_SUMMARIES['reload']} {HIDDEN}")]
KNOWN_FACTS: Final = stand_in(_select_facts)
"""The mark of a decision's ``evidence``."""
