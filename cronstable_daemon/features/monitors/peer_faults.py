"""Shows each node's broken plugins and undelivered reports on the other nodes."""

from collections.abc import Sequence
from typing import Final

from cronstable_daemon.engine.reporting.reports import ReportSender
from cronstable_daemon.features.cluster_view.rules.node_status import shorten_error
from cronstable_daemon.features.cluster_view.statuses.status_exchange import StatusExchange
from cronstable_daemon.lifecycle.plugin_imports import PluginImporter

NAMED_NODES: Final = 3
PLUGIN: Final = "peer-plugin-broken"
REPORT: Final = "peer-report-undelivered"


class PeerFaults:
    """Puts this node's first fault of each kind into its status, and reads those of the others."""

    def __init__(self, importer: PluginImporter | None, reports: ReportSender, statuses: StatusExchange) -> None:
        self._importer = importer
        self._reports = reports
        self._statuses = statuses
        statuses.readers.append(self._share)

    def _share(self) -> None:
        faults = {
            PLUGIN: () if self._importer is None else self._importer.faults,
            REPORT: [report.describe() for report in self._reports.undelivered],
        }
        self._statuses.share_faults({reason: _summarize(texts) for reason, texts in faults.items() if texts})

    def describe(self) -> dict[str, str]:
        """Return the value of ``HostSnapshot.peer_faults``."""
        others = [each.status for each in self._statuses.list_received() if each.is_alive]
        messages = {}
        for reason in (PLUGIN, REPORT):
            texts = sorted({f"on {each.node}, {each.faults[reason]}" for each in others if reason in each.faults})
            if rest := texts[NAMED_NODES:]:
                texts[NAMED_NODES:] = [f"and on {len(rest)} more"]
            if texts:
                messages[reason] = "; ".join(texts)
        return messages


def _summarize(texts: Sequence[str]) -> str:
    more = f" (and {len(texts) - 1} more)" if len(texts) > 1 else ""
    return shorten_error(texts[0]) + more
