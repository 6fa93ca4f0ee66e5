"""Collects the open alerts of all nodes, so that each alert has an entry in the list of what is to repair."""

from dataclasses import replace
from types import MappingProxyType

from cronstable.judging import make_judge
from cronstable.model.account import Series, judge_row
from cronstable.model.cluster_facts import SeriesByJob
from cronstable.plugin.contract.host import Host, HostSnapshot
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
        self._judged: HostSnapshot | None = None  # the snapshot of the last ``share``, with this node's alerts
        self._version = 0  # of the cluster's runs at that time
        self._members: list[tuple[str, str]] = []
        self._unexplained: set[str] = set()
        statuses.readers.append(self.share)

    def collect(self) -> SeriesByJob:
        """Return the value of ``HostSnapshot.alerts``."""
        shared = [alert for status in self._statuses.list_statuses() for alert in status.alerts]
        if not shared:
            return self._alerts.keeper.open
        found = dict(self._alerts.keeper.open)
        for alert in shared:
            if (row := decode_run(alert.job, alert.run)) is not None:
                series = replace(judge_row(row), first=alert.time, last=alert.time, count=1)
                by_node = found.get(alert.job, {})
                found[alert.job] = {**by_node, alert.node: (*by_node.get(alert.node, ()), series)}
        return MappingProxyType(found)

    def share(self) -> None:
        """Bring the alerts in this node's status up to date."""
        own = self._alerts.keeper.open
        if not own:
            self._judged = None
            self._statuses.share_alerts(())
            return
        snapshot = replace(self._host.snapshot(), alerts=own)
        if (changed := self._take_changed(snapshot)) is None:
            return
        by_rows = make_judge(replace(snapshot, alerts={}))
        by_alerts = make_judge(snapshot)
        self._unexplained -= changed
        for job in filter(None, map(snapshot.jobs.get, changed)):
            if by_rows.judge(job).to_repair < by_alerts.judge(job).to_repair:
                self._unexplained.add(job.name)
        self._unexplained.intersection_update(own)
        names = (name for name in own if name in self._unexplained)
        shared = [_encode(node, series) for name in names for node, (series,) in own[name].items()]
        self._statuses.share_alerts(tuple(shared[:MAX_ALERTS]))

    def _take_changed(self, snapshot: HostSnapshot) -> set[str] | None:
        """Return the jobs to judge again, or None if nothing has changed. After an outage, all jobs have an alert."""
        runs = snapshot.cluster_runs
        before, version, members = self._judged, self._version, self._members
        self._judged = snapshot
        if runs is None:
            return set(snapshot.alerts)
        self._version = runs.version
        self._members = [(each.name, each.status) for each in runs.list_members()]
        if before is None or (before.jobs, before.paused, members) != (snapshot.jobs, snapshot.paused, self._members):
            return set(snapshot.alerts)
        if (before.alerts, before.undone, version) == (snapshot.alerts, snapshot.undone, self._version):
            return None
        changed = {job for job, _ in runs.list_changed(version)}
        changed.update(snapshot.scopes)  # A child also depends on the rows of its ancestors.
        changed.update(_list_differing(before.alerts, snapshot.alerts), _list_differing(before.undone, snapshot.undone))
        return changed.intersection(snapshot.alerts)


def _list_differing(before: SeriesByJob, after: SeriesByJob) -> list[str]:
    return [name for name in {*before, *after} if before.get(name) != after.get(name)]


def _encode(node: str | None, alert: Series) -> SharedAlert:
    run = {} if alert.row is None else encode_run(alert.row, alert.row.node or "")
    return SharedAlert(alert.job, node, alert.last, dict(run))
