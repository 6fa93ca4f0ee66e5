"""Warns if the nodes have different time zones, and a job that follows the leader uses the host's zone.

Such nodes have the same job-set ID, although a new leader would start the job at another time.
"""

from collections.abc import Iterable, Sequence
from typing import Final

from cronstable.config import Config
from cronstable.config.loaded import LoadedConfig
from cronstable.config.zones import list_offsets
from cronstable.model.job import Job, is_every_node
from cronstable.model.printable import format_names
from cronstable_daemon.features.cluster_view.rules.node_status import HostZone, NodeStatus

NAMED: Final = 5


class ZoneComparison:
    """Compares the host's time zone with that of the other nodes, if a job that follows the leader uses it."""

    def __init__(self, loaded: LoadedConfig) -> None:
        self._loaded = loaded
        self._config: Config | None = None
        self._jobs: Sequence[Job] = ()

    @property
    def own(self) -> HostZone | None:
        """The zone for this node's status, or None if no such job uses it."""
        if not (jobs := self._list_jobs()):
            return None
        zone = jobs[0].schedule.zone
        return HostZone(str(zone), tuple(sorted(list_offsets(zone))))

    def find_different(self, others: Iterable[NodeStatus]) -> dict[str, HostZone]:
        """Return the zone of each node whose clocks show another time. Two names for the same times are equal."""
        if (own := self.own) is None:
            return {}
        zones = {each.node: each.zone for each in others if each.zone is not None}
        zones.pop(self._loaded.node, None)  # The status of this node's former process can have its former zone.
        return {node: zones[node] for node in sorted(zones) if zones[node].offsets != own.offsets}

    def describe(self, others: Iterable[NodeStatus]) -> str | None:
        """Return the warning for ``status``, or None."""
        own, different = self.own, self.find_different(others)
        if own is None or not different:
            return None
        zones = [f"{zone.name} on {node}" for node, zone in {self._loaded.node: own, **different}.items()]
        jobs = format_names([job.name for job in self._list_jobs()], NAMED)
        remedy = "set `timezone` in place of `utc: false`"
        if any(job.options.from_crontab for job in self._list_jobs()):
            remedy = "set `timezone` under `sharedDefaults`"
        return (
            f"the times of {jobs} move with the leader, because the nodes have different time zones "
            f"({format_names(zones, NAMED)}); {remedy}"
        )

    def _list_jobs(self) -> Sequence[Job]:
        if (config := self._loaded.config) is not self._config:
            elects = config.cluster is not None and config.cluster.elect_leader
            self._config = config
            self._jobs = [*filter(_takes_leaders_zone, config.jobs)] if elects else ()
        return self._jobs


def _takes_leaders_zone(job: Job) -> bool:
    options = job.options
    uses_host_zone = not options.utc and options.timezone is None
    return uses_host_zone and options.enabled and job.schedule.timed and not is_every_node(job)
