"""The configuration that a daemon is running with."""

from collections.abc import Mapping, Sequence
from types import MappingProxyType

from cronstable.config.model import ClusterConfig, Config
from cronstable.model.job import Job, Json
from cronstable.model.job_names import JobNames


class LoadedConfig:
    """The current configuration and node name. A reload changes them, so components read them for each use."""

    def __init__(self, config: Config, hostname: str) -> None:
        self.hostname = hostname
        self.cluster: ClusterConfig | None = None
        """The cluster section in force. ``ClusterManager`` sets it, and may keep the old one after a reload."""
        self.names = JobNames()
        """``LineRecords`` and ``JobVersions`` load them when the jobs come into force."""
        self.stopping = False
        self.set_config(config)

    def set_config(self, config: Config) -> None:
        """Replace the configuration."""
        self.config = config
        self.jobs: Mapping[str, Job] = MappingProxyType({job.name: job for job in config.jobs})

    def find_job(self, name: str) -> Job | None:
        """Return the configured job for which the runs of ``name`` count. It may have been renamed."""
        return self.jobs.get(self.names.get_present(name))

    def list_secret_sources(self) -> Sequence[Mapping[str, Json]]:
        """Return the secrets of the sections outside the jobs."""
        return self.config.secret_sources

    @property
    def never_leads(self) -> bool:
        """True if the cluster section in force has ``neverLead``."""
        return self.cluster is not None and self.cluster.never_leads

    @property
    def node(self) -> str:
        """This node's name in the cluster, or else that of its machine."""
        return self.config.name_node(self.hostname) if self.cluster is None else self.cluster.node_name
