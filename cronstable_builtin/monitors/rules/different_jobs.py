"""Decides when different jobs are more than a deployment, and when the nodes agree again. Words the message."""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Collection, Sequence
from dataclasses import replace
from typing import Final

from msgspec import Struct

from cronstable.model.clock import Seconds
from cronstable.model.cluster_view import JobDifference

DEPLOYMENT_TIME: Final[Seconds] = 300.0
"""How long the nodes may differ without a message."""
REBOOT_TIME: Final[Seconds] = 300.0
"""How long a node with other jobs still counts after it has left, because it may come back with them."""
AGREEMENT_TIME: Final[Seconds] = 30.0
"""How long the nodes must agree. A node that has just started hears from the others in less."""
MAX_DESCRIBED: Final = 3


class Comparison(Struct):
    """How long this node has seen other jobs, or none. Times are boot times."""

    differs_since: float = math.inf
    agrees_since: float = math.inf
    differed_at: dict[str, float] = {}  # by node

    def record(self, now: float, different: Collection[str], same: Collection[str], *, is_in_contact: bool) -> None:
        """Take the nodes that are seen with other jobs, and those that are seen with this node's."""
        self.differed_at = {
            node: at if is_in_contact else now
            for node, at in self.differed_at.items()
            if node not in same and now < at + REBOOT_TIME
        } | dict.fromkeys(different, now)
        self.differs_since = min(self.differs_since, now) if different else math.inf
        self.agrees_since = min(self.agrees_since, now) if is_in_contact and not self.differed_at else math.inf

    def has_lasting_difference(self, now: float) -> bool:
        return now >= self.differs_since + DEPLOYMENT_TIME

    def has_lasting_agreement(self, now: float) -> bool:
        return now >= self.agrees_since + AGREEMENT_TIME


def describe(here: str, differences: Sequence[JobDifference]) -> str:
    """Return sentences that name every node. Nodes that differ in the same way share a list of jobs."""
    groups: defaultdict[JobDifference, list[str]] = defaultdict(list)
    for difference in differences:
        groups[replace(difference, node="")].append(difference.node)
    sentences = []
    for difference, (first, *others) in list(groups.items())[:MAX_DESCRIBED]:
        sentences.append(f"Nodes {replace(difference, node=first).describe(here)}")
        if others:
            sentences.append(f"What holds for {first} also holds for {', '.join(others)}")
    if rest := [node for nodes in list(groups.values())[MAX_DESCRIBED:] for node in nodes]:
        sentences.append(f"The jobs also differ on {', '.join(rest)}")
    return ". ".join(sentences)
