"""Excuses for a start during a confirmed pause."""

from tests.seeded.evidence import LOG_FAULTS, STATE_FAULTS
from tests.seeded.excuses.spells import any_of
from tests.seeded.plan import TTL


def log_forgot_the_pause(evidence, pause, run):
    """A store that loses its log loses the pauses in it, until a node or a state store that knows them is heard."""
    losses = evidence.find_losses(pause.start - 1, run.start)
    if not losses:
        return False
    since = max(losses[-1].end, run.life.start)
    has_witness = any(
        life.node in pause.nodes and life.start < pause.start < run.start < life.end for life in evidence.lives
    )
    is_calm = not evidence.find_episodes({*LOG_FAULTS, *STATE_FAULTS, "freeze"}, since, run.start)
    return run.start < since + 2 * TTL or not (is_calm and (has_witness or evidence.has_shared_state))


def pause_expired_by_fast_clock(evidence, pause, run):
    """The end of a pause is a wall time, which a fast clock passes early. That can be before the confirmation."""
    asked = [each for each in evidence.find_episodes({"pause"}, pause.start, pause.start) if each.job == pause.job]
    deadline = max((each.start + each.amount for each in asked), default=pause.end)
    since = min(each.start for each in (pause, *asked))
    clocks = evidence.find_episodes({"clock"}, since, run.start, run.life.node)
    return any(deadline <= min(each.end, run.start) + each.amount for each in clocks)


for_start_in_pause = any_of(log_forgot_the_pause, pause_expired_by_fast_clock)
