"""Finds the nodes whose jobs differ from this node's, and warns if that lasts longer than a rollout."""

import logging
from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from typing import Final

from attrs import define

from cronstable.config.loaded import LoadedConfig
from cronstable.election.manager import ClusterManager
from cronstable.model.clock import Clock, Seconds
from cronstable.model.cluster_view import JobDifference, PeerStatus
from cronstable.model.fingerprint import list_digests
from cronstable.model.job import Job
from cronstable.plugin.contract.system import Threads
from cronstable_daemon.features.cluster_view.rules import job_sets
from cronstable_daemon.features.cluster_view.rules.job_sets import Names, Sketch
from cronstable_daemon.features.cluster_view.rules.node_status import ReceivedStatus

GRACE: Final[Seconds] = 30.0
HASH_TIMEOUT: Final[Seconds] = 30.0
MAX_JOB_SETS: Final = 4
"""The most job sets of other nodes that are compared job by job."""
SHORT_ID: Final = 16


@define(kw_only=True, eq=False, repr=False, slots=False)
class DifferenceFinder:
    """The comparison of this node's jobs with those of the other nodes.

    It hashes single jobs only while some node has another job-set ID.
    """

    _loaded: LoadedConfig
    _cluster: ClusterManager
    _threads: Threads
    _clock: Clock
    _log: logging.Logger

    def __attrs_post_init__(self) -> None:
        self._job_set = self._loaded.config.job_set_id
        self.loaded_at = self._clock.now().boot
        """The boot time at which this node loaded its job set."""
        self._summary: tuple[dict[int, str], Sketch] | None = None
        self._missing: dict[str, Names] = {}
        self._found: dict[str, tuple[float, JobDifference]] = {}  # by node, with the boot time since which it differs
        self._logged: tuple[JobDifference, ...] = ()

    @property
    def current(self) -> tuple[JobDifference, ...]:
        """All differences, sorted by node."""
        return tuple(found for _, (_, found) in sorted(self._found.items()))

    @property
    def lasting(self) -> tuple[JobDifference, ...]:
        """The differences that have lasted for ``GRACE``, sorted by node."""
        boot = self._clock.now().boot
        return tuple(found for _, (since, found) in sorted(self._found.items()) if boot >= since + GRACE)

    def load(self) -> None:
        """Forget the comparisons if a reload has changed the job set."""
        if self._job_set != self._loaded.config.job_set_id:
            self._job_set, self.loaded_at = self._loaded.config.job_set_id, self._clock.now().boot
            self._summary, self._missing = None, {}

    def get_details(self) -> tuple[Sketch | None, dict[str, Names]]:
        """Return a summary of this node's jobs, and the jobs that each other job set lacks, for the node status."""
        return None if self._summary is None else self._summary[1], dict(self._missing)

    async def update(self, received: Sequence[ReceivedStatus]) -> None:
        """Compare this node's jobs with the other nodes' statuses, and log a change of the result."""
        others = [each for each in received if each.status.job_set != self._job_set]
        if not others:
            self._summary = None
        elif self._summary is None:
            await self._summarise()
        self._missing = self._find_missing(others)
        boot = self._clock.now().boot
        found = {node: (boot, JobDifference(node)) for node in self._list_drifted_peers()}
        for each in others:
            node, key = each.status.node, each.status.job_set[:SHORT_ID]
            if each.is_alive or node in self._found:
                theirs = each.status.missing.get(self._job_set[:SHORT_ID], Names())
                difference = job_sets.describe(node, self._missing.get(key, Names()), theirs, self._loaded.jobs)
                found[node] = (max(self.loaded_at, each.loaded_at), difference)
        for node in found.keys() & self._found.keys():
            since, difference = found[node]
            known_since, _ = self._found[node]
            found[node] = (min(since, known_since), difference)
        self._found = found
        self._log_change()

    def _find_missing(self, others: Sequence[ReceivedStatus]) -> dict[str, Names]:
        """Return the jobs of this node that each other job set lacks, by its short ID. Earlier results are reused."""
        if self._summary is None:
            return {}
        hashes, _ = self._summary
        sketches = {each.status.job_set[:SHORT_ID]: each.status.sketch for each in others if each.status.sketch}
        compared = sorted(sketches)[:MAX_JOB_SETS]
        return {key: self._missing.get(key) or job_sets.find_missing(hashes, sketches[key]) for key in compared}

    async def _summarise(self) -> None:
        job_set, work = self._job_set, partial(_summarise, tuple(self._loaded.jobs.values()))
        with suppress(TimeoutError):
            summary = await self._threads.run(work, timeout=HASH_TIMEOUT)
            self._summary = summary if job_set == self._job_set else None

    def _list_drifted_peers(self) -> list[str]:
        """Return the gossip peers with another job-set ID. This includes those that send no node status."""
        try:
            view = self._cluster.view()
        except Exception:  # noqa: BLE001 - the view comes from a plugin; the gate logs its failure
            return []
        if view is None:
            return []
        drifted = []
        for peer in view.peers:
            has_other_jobs = peer.job_set_id not in (None, self._job_set)
            if has_other_jobs and peer.status in (PeerStatus.SYNCING, PeerStatus.DRIFTED):
                drifted.append(peer.node_name or peer.host)
        return drifted

    def _log_change(self) -> None:
        before, self._logged = self._logged, self.lasting
        for difference in self._logged:
            if difference not in before:
                self._log.warning("cluster: %s", difference.describe(self._loaded.node))
        if before and not self._logged:
            self._log.info("cluster: no node is known to have different jobs any more")


def _summarise(jobs: Sequence[Job]) -> tuple[dict[int, str], Sketch]:
    hashes = {job_sets.shorten(digest): job.name for job, digest in zip(jobs, list_digests(jobs), strict=True)}
    return hashes, job_sets.make_sketch(hashes)
