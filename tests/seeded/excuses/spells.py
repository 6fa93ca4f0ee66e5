"""What the excuses share: the periods in which a daemon could not reach a store, and how long it may take."""

from tests.seeded.evidence import AMNESIA, LOG_FAULTS, STATE_FAULTS
from tests.seeded.plan import TTL

WRITE_TIME = 0.6
"""The seconds that a daemon may take to store a result. It postpones the ends of a burst by half a second."""
REOPEN_TIME = 16
"""The longest time between two tries to reopen the state store."""
NOTICE_TIME = 3
"""The seconds after which a daemon has noticed a corrected clock. It does so when its next job is due."""
SCAN_TIME = 61
"""The longest time between two searches of a shared store for the retries of other nodes."""
BRIDGED = TTL / 2
"""The seconds of silence after which no other node may take a daemon for dead. Its last word is up to a poll older."""
NO_LOG = frozenset({*LOG_FAULTS, *AMNESIA, "freeze"})


def any_of(*candidates):
    """Return a function that names the first of the excuses that applies, or returns None."""

    def find(*arguments):
        return next((each.__name__ for each in candidates if each(*arguments)), None)

    return find


def list_spells(evidence, life, kinds):
    return [(each.start, each.end) for each in evidence.find_episodes(kinds, life.start, life.end, life.node)]


def is_covered(start, end, spells):
    """Return True if the spells leave no time for a write between two times."""
    for begin, finish in sorted(spells):
        if begin <= start + WRITE_TIME:
            start = max(start, finish)
    return end <= start + WRITE_TIME


def list_spells_without_state(evidence, life):
    outages = list_spells(evidence, life, STATE_FAULTS)
    spells = [(start, end + min(REOPEN_TIME, 2 + end - start)) for start, end in outages]
    return spells + list_spells(evidence, life, {"freeze"})


def ended_without_state(evidence, life, since):
    """Return True if a daemon has ended, and could not write to a state store from ``since`` on."""
    spells = list_spells_without_state(evidence, life)
    return life.end < evidence.end and (not evidence.has_state or is_covered(since, life.end, spells))


def ended_without_log(evidence, life, since):
    """Return True if a daemon has ended, and nothing that it knew from ``since`` on is in the claim log."""
    spells = [(start, end + 2) for start, end in list_spells(evidence, life, LOG_FAULTS)]
    spells += list_spells(evidence, life, {"freeze"})
    return life.end < evidence.end and (is_covered(since, life.end, spells) or evidence.has_forgotten(since))
