"""Collects the open alerts of all nodes, so that each alert has an entry in the list of what is to repair."""

from dataclasses import replace
from types import MappingProxyType

from cronstable.judging import make_judge
from cronstable.model.account import Series, judge_row
from cronstable.model.cluster_facts import SeriesByJob
from cronstable.plugin.contract.host import Host
from cronstable_daemon.engine.reporting.alerts import AlertSender
from cronstable_daemon.engine.state.rules.records import decode_run, encode_run
from cronstable_daemon.features.cluster_view.rules.node_status import MAX_ALERTS, SharedAlert
from cronstable_daemon.features.cluster_view.statuses.status_exchange import StatusExchange


class AlertSharer:
    """Shares only the alerts that the rows do not explain, as after ``afterFailures`` was raised.

    That is rare, so an ordinary alert causes no traffic.
    """

    def __init__(self, *, alerts: AlertSender, statuses: StatusExchange, host: Host) -> None:
        self._alerts = alerts
        self._statuses = statuses
        self._host = host
        self._inputs: object = None
        statuses.readers.append(self.share)

    def collect(self) -> SeriesByJob:
        """Return the value of ``HostSnapshot.alerts``."""
        found = dict(self._alerts.keeper.open)
        for status in self._statuses.list_statuses():
            for alert in status.alerts:
                if (row := decode_run(alert.job, alert.run)) is not None:
                    series = replace(judge_row(row), first=alert.time, last=alert.time, count=1)
                    by_node = found.get(alert.job, {})
                    found[alert.job] = {**by_node, alert.node: (*by_node.get(alert.node, ()), series)}
        return MappingProxyType(found)

    def share(self) -> None:
        """Bring the alerts in this node's status up to date."""
        if not self._alerts.keeper.open:
            self._inputs = None
            self._statuses.share_alerts(())
            return
        snapshot = self._host.snapshot()
        own = dict(self._alerts.keeper.open)
        inputs = own, snapshot.jobs, snapshot.undone, snapshot.cluster_runs and snapshot.cluster_runs.version
        if inputs == self._inputs:
            return
        self._inputs = inputs
        by_rows = make_judge(replace(snapshot, alerts={}))
        by_alerts = make_judge(replace(snapshot, alerts=own))
        shared: list[SharedAlert] = []
        for job in filter(None, map(snapshot.jobs.get, own)):
            if by_rows.judge(job).to_repair < by_alerts.judge(job).to_repair:
                shared += (_encode(node, series) for node, (series,) in own[job.name].items())
        self._statuses.share_alerts(tuple(shared[:MAX_ALERTS]))


def _encode(node: str | None, alert: Series) -> SharedAlert:
    run = {} if alert.row is None else encode_run(alert.row, alert.row.node or "")
    return SharedAlert(alert.job, node, alert.last, dict(run))
