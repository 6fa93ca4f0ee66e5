"""Decides when too few nodes are more than a reboot or a rolling restart. Words the message."""

import math
from collections.abc import Sequence
from datetime import UTC, datetime
from typing import Final

from msgspec import Struct

from cronstable.model.clock import Seconds
from cronstable.model.cluster_runs import Member
from cronstable_daemon.engine.reporting.rules.outages import CHECK_INTERVAL
from cronstable_daemon.features.monitors.rules.problems import RECOVERY_TIME, Problem, Verdict

ABSENCE_TIME: Final[Seconds] = 600.0
"""How long a node still counts after it was last up. Each node of a rolling restart gets this time."""


class RecentNodes(Struct):
    """The nodes that were up lately. ``now`` counts only the time in which this node could hear the others."""

    now: Seconds = 0.0
    checked_at: float = -math.inf  # a boot time
    up_at: dict[str, Seconds] = {}
    low_at: Seconds = 0.0

    def check(self, boot: float, members: Sequence[Member], minimum: int, min_duration: Seconds = 0.0) -> Verdict:
        """Take the known nodes, which include this one. Do not call this while out of contact."""
        self.now += min(boot - self.checked_at, CHECK_INTERVAL)
        self.checked_at = boot
        absence = max(ABSENCE_TIME, min_duration)
        up = [each.name for each in members if each.status == "up"]
        self.up_at = {node: at for node, at in self.up_at.items() if self.now <= at + absence}
        self.up_at |= dict.fromkeys(up, self.now)
        if len(up) >= minimum:
            return Verdict(is_over=self.now > self.low_at + RECOVERY_TIME)
        self.low_at = self.now
        is_lasting = self.now > absence and len(self.up_at) < minimum
        return Verdict(f"{len(up)} up", _describe(members, up, minimum) if is_lasting else None)


def _describe(members: Sequence[Member], up: Sequence[str], minimum: int) -> Problem:
    """Name the nodes that have left last. The nodes that left earlier have been replaced."""
    gone = [each for each in members if each.status != "up"]
    gone.sort(key=lambda each: each.last_contact or 0, reverse=True)
    missing = gone[: minimum - len(up)]
    parts = [f"{len(up)} of {minimum} nodes up: {', '.join(up)}", *map(_describe_absence, missing)]
    return Problem(missing[0].name if missing else up[0], "; ".join(parts))


def _describe_absence(member: Member) -> str:
    if member.last_contact is None:
        return f"{member.name} silent"
    return f"{member.name} {member.status} since {datetime.fromtimestamp(member.last_contact, UTC):%Y-%m-%d %H:%M} UTC"
