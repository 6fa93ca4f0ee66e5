"""The result of a look for a problem. Decides when a fault is more than a deployment, and when it is over."""

import math
from collections.abc import Collection
from typing import Final

from msgspec import Struct

from cronstable.model.clock import Seconds

DEPLOYMENT_TIME: Final[Seconds] = 300.0
"""How long a fault may last without a message."""
REBOOT_TIME: Final[Seconds] = 300.0
"""How long a node with the fault still counts after it has left, because it may come back with it."""
RECOVERY_TIME: Final[Seconds] = 30.0
"""How long a problem must be gone. A node that has just started hears from the others in less."""


class Problem(Struct, frozen=True):
    """The content of a message."""

    node: str
    detail: str
    cause: str = ""  # see ``HealthChange``


class Verdict(Struct, frozen=True):
    """The result of one check."""

    symptom: str = ""  # for the other nodes: what this node sees now, however briefly
    problem: Problem | None = None  # set if it has lasted long enough for a message
    is_over: bool = False
    has_new_cause: bool = False  # if so, the problem gets another message although it has had one
    is_told: bool = False  # another watch's message covers the problem, so neither it nor its end gets one
    cause: str = ""  # of the symptom, for the other nodes


class DeploymentFault(Struct):
    """How long some node has had a fault, such as other jobs, or how long none has. Times are boot times."""

    present_since: float = math.inf
    absent_since: float = math.inf
    seen_at: dict[str, float] = {}  # by node

    def record(self, now: float, faulty: Collection[str], sound: Collection[str], *, is_in_contact: bool) -> None:
        """Take the nodes that are seen with the fault, and those that are seen without it."""
        remembered = {}
        for node, at in self.seen_at.items():
            if node not in sound and now < at + REBOOT_TIME:
                # Without contact, this node cannot tell that the faulty node has gone away.
                remembered[node] = at if is_in_contact else now
        self.seen_at = remembered | dict.fromkeys(faulty, now)
        self.present_since = min(self.present_since, now) if faulty else math.inf
        self.absent_since = min(self.absent_since, now) if is_in_contact and not self.seen_at else math.inf

    def is_lasting(self, now: float, min_duration: Seconds = 0.0) -> bool:
        return now >= self.present_since + max(DEPLOYMENT_TIME, min_duration)

    def is_over(self, now: float) -> bool:
        return now >= self.absent_since + RECOVERY_TIME


class Causes(Struct):
    """The causes of a problem, since when each is there, and those that a message has had. Times are boot times."""

    since: dict[str, float] = {}
    told: frozenset[str] | None = None  # None until the problem's first message

    def record(self, now: float, causes: Collection[str]) -> None:
        """Take the present causes. One that is gone counts as new when it comes back."""
        self.since = {cause: self.since.get(cause, now) for cause in causes}
        if self.told is not None:
            self.told = self.told.intersection(causes) if causes else None

    def take_new(self, now: float, min_duration: Seconds) -> bool:
        """Return True once for causes that came after the first message, when one of them has lasted long enough."""
        if self.told is None:
            self.told = frozenset(self.since)
            return False
        wait = max(DEPLOYMENT_TIME, min_duration)
        has_new = any(now >= self.since[cause] + wait for cause in self.since.keys() - self.told)
        if has_new:
            self.told = frozenset(self.since)
        return has_new
