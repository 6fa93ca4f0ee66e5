"""Holds a leader's progress with the open gaps during one term."""

from msgspec import Struct, field

from cronstable.model.clock import EpochSeconds
from cronstable_daemon.engine.claims.client import ClaimLogClient
from cronstable_daemon.engine.claims.open_gaps import OpenGaps
from cronstable_daemon.engine.claims.open_log import OpenLog
from cronstable_daemon.engine.claims.values import Gap
from cronstable_daemon.engine.missed.rules.schedules import ScheduleRecord


class GapProgress(Struct):
    """The progress with one open gap. Times are boot times."""

    gap: Gap
    left: list[str]  # the jobs whose part is not decided
    store_deadline: float  # until then, the gap waits for the state store
    shrunk_at: float  # when the backlog last had room or became shorter
    backlog: int = 0  # its length in the last round
    is_full: bool = False  # a job's late runs did not fit into the backlog in this round
    starts: dict[str, EpochSeconds] = field(default_factory=dict)  # in a gap of lacked jobs: since when each counts


class Term(Struct):
    """The state that lasts for one term of this leader."""

    log: OpenLog
    schedules: ScheduleRecord  # those of the last leader
    recorded: tuple[object, int] = (None, 0)  # the job set and the week for which this leader has logged its own
    work: dict[Gap, GapProgress] = field(default_factory=dict)


def is_gap_open(term: Term, gap: Gap, claims: ClaimLogClient, open_gaps: OpenGaps) -> bool:
    """Return True if this node still leads in ``term``, and the gap has not been closed."""
    return term.log.has_same_term(claims.open_log) and gap in open_gaps.ready
