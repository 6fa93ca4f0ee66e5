"""Looks for an edit of this node's files when a peer has another job set. The edit may be on its way to this node."""

import math
from typing import Final

from attrs import define

from cronstable.election.manager import ClusterManager
from cronstable.model.clock import Clock, Seconds
from cronstable_daemon.features.leaseless.rules.rollout import ROLLOUT_WAIT
from cronstable_daemon.lifecycle.reload import Reloader

CHECK_INTERVAL: Final[Seconds] = 0.5


@define(kw_only=True, eq=False, repr=False, slots=False)
class PeerEdits:
    """Brings the reloader's next check forward during a rollout."""

    _cluster: ClusterManager
    _reloader: Reloader
    _clock: Clock

    async def run(self) -> None:
        """Follow the peers' job sets until cancelled."""
        cluster, edited_at = self._cluster, -math.inf
        while True:
            edited_at = await cluster.wait_for_edit(edited_at)
            while cluster.has_other_job_set and self._clock.now().boot < cluster.edited_at + ROLLOUT_WAIT:
                await self._reloader.check_early_if_changed()
                await self._clock.sleep(CHECK_INTERVAL)
