"""Leaves the lead to a node that can run all jobs, while this node cannot.

The README of ``cluster_view`` has the reasons.
"""

import logging
import math
from typing import Final

from attrs import define

from cronstable.config.loaded import LoadedConfig
from cronstable.election.manager import ClusterManager
from cronstable.model.clock import Clock, Seconds
from cronstable.model.policies import ClusterPolicy
from cronstable.model.printable import format_names
from cronstable.system.wakeup import EventWakeup
from cronstable_daemon.features.cluster_view.rules.node_status import NodeStatus
from cronstable_daemon.features.cluster_view.statuses.status_exchange import StatusExchange
from cronstable_daemon.features.control.drain_commands import DrainCommands

TOPIC: Final = "unrunnable-jobs"
CHECK_INTERVAL: Final[Seconds] = 0.5
HEAD_START: Final[Seconds] = 5.0
"""How long a free lease is left to the nodes that can run all jobs. A drain waits longer for its successor."""
SHORT_HEAD_START: Final[Seconds] = 1.0
"""The same without a claim log, where the occurrences of that time are skipped."""
FIRST_PAUSE: Final[Seconds] = 60.0
"""How long this node keeps the lead before it gives way to the same process again. Each further try waits longer."""
LONGEST_PAUSE: Final[Seconds] = 86_400.0
NAMED_JOBS: Final = 3


@define(kw_only=True, eq=False, repr=False, slots=False)
class GivingWay:
    """Keeps a node with ``Config.unrunnable_jobs`` out of the election, for as long as another node can lead."""

    _loaded: LoadedConfig
    _cluster: ClusterManager
    _drains: DrainCommands
    _statuses: StatusExchange
    _clock: Clock
    _log: logging.Logger

    def __attrs_post_init__(self) -> None:
        self._woken = EventWakeup()
        self._jobs = ""  # the names of the unrunnable jobs, for messages
        self._has_prefer_leader_jobs = False
        self._is_led = False  # by another node, at the last check
        self._is_led_changed_at: float | None = None
        self._tried: set[str] = set()  # the tokens of the possible successors at the last handover
        self._pause = FIRST_PAUSE
        self._retry_at = -math.inf

    def load(self) -> None:
        """Follow a new configuration. The first call comes before the election starts."""
        config = self._loaded.config
        elects = config.cluster is not None and config.cluster.elect_leader
        self._jobs = format_names(config.unrunnable_jobs, NAMED_JOBS) if elects else ""
        policies = (job.options.cluster_policy for job in config.jobs if job.options.enabled)
        self._has_prefer_leader_jobs = ClusterPolicy.PREFER_LEADER in policies
        # A symptom makes all nodes publish their status.
        self._statuses.share_notice(TOPIC, None, "yes" if self._jobs else "")
        if self._jobs and not self._cluster.is_running:
            self._cluster.set_gives_way(True)
        self._woken.set()

    def describe(self) -> str | None:
        """Say why this node avoids the lead, or return None if it is an ordinary candidate."""
        if self._loaded.never_leads:
            return "this node never leads, because it has `cluster.neverLead`"
        if not self._jobs:
            return None
        if self._cluster.is_running and not self._cluster.can_drain:
            return f"this node cannot run {self._jobs}, and its backend can still elect it; repair or stop this node"
        if self._cluster.claims is None and self._statuses.find_transport() is None:
            return f"this node cannot run {self._jobs}, and hears of no other node; if it leads, run `cronstable drain`"
        return f"this node cannot run {self._jobs}, so it gives way, and leads only if no other node takes the lead"

    async def run(self) -> None:
        """Check the election until cancelled."""
        while True:
            self._woken.clear()
            try:
                await self._check()
            except Exception:  # noqa: BLE001 - a plugin's view must not stop the daemon
                self._log.debug("cluster: the check whether to give way failed", exc_info=True)
            await self._woken.wait(CHECK_INTERVAL if self._jobs else None)

    async def _check(self) -> None:
        if not self._jobs or not self._cluster.can_drain:
            self._is_led_changed_at = None
            self._cluster.set_gives_way(bool(self._jobs))
        elif self._drains.holds_lease():
            self._is_led_changed_at = None
            await self._check_as_leader()
        elif self._cluster.is_quorate:
            self._check_as_follower()
        else:
            # Without the store, each candidate runs the PreferLeader jobs.
            self._is_led_changed_at = None
            self._cluster.set_gives_way(not self._has_prefer_leader_jobs)

    def _check_as_follower(self) -> None:
        """Stay out while another node leads, and compete while none does. Either must have lasted for a while."""
        boot = self._clock.now().boot
        is_led = self._drains.has_other_leader()
        if self._is_led_changed_at is None or is_led != self._is_led:
            self._is_led = is_led
            self._is_led_changed_at = boot
        delay = SHORT_HEAD_START if self._cluster.claims is None else HEAD_START
        if boot >= self._is_led_changed_at + delay:
            self._cluster.set_gives_way(is_led)

    async def _check_as_leader(self) -> None:
        tokens = {other.token for other in self._statuses.list_statuses() if self._is_successor(other)}
        self._tried &= tokens  # A node that was away, drained or broken gets a new chance.
        has_new_node = bool(tokens - self._tried)
        is_retry_due = bool(tokens) and self._clock.now().boot >= self._retry_at
        if not (has_new_node or is_retry_due):
            return
        if not await self._drains.give_way(self._is_successor):
            return
        self._log.warning("cluster: this node cannot run %s, so it gives way to one that can run all jobs", self._jobs)
        self._tried = tokens
        self._pause = FIRST_PAUSE if has_new_node else min(4 * self._pause, LONGEST_PAUSE)
        self._retry_at = self._clock.now().boot + self._pause

    def _is_successor(self, other: NodeStatus) -> bool:
        """Return True if the other node is a candidate that can run all jobs, and this node still cannot."""
        return bool(self._jobs) and other.is_candidate and TOPIC not in other.symptoms
