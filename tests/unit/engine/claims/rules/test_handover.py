"""Tests how often a leader reads the handover notes."""

import itertools

from cronstable_daemon.engine.claims.rules.handover import ACTIVE_NOTE_INTERVAL, NOTE_POLL_INTERVAL, Handover
from cronstable_daemon.engine.claims.rules.handover_notes import HandoverNote, encode

TTL = 15.0
NOTE = encode(HandoverNote("other", "1", {"run": "job"}, ()))


def poll(handover: Handover, begin: float, seconds: int, stored: list[bytes]) -> list[float]:
    """Check ten times a second whether a read is due, and return the times of the reads."""
    times = []
    for tenth in range(10 * seconds):
        boot = begin + tenth / 10
        if handover.is_read_due(boot):
            handover.record_notes(stored, boot, boot)
            times.append(boot)
    return times


def test_notes_are_read_often_while_a_live_process_has_runs() -> None:
    handover = Handover("me", TTL)
    handover.begin(100.0)
    times = [
        at for second in range(60) for at in poll(handover, 100.0 + second, 1, [NOTE.replace(b'"1"', b'"%d"' % second)])
    ]
    assert max(after - before for before, after in itertools.pairwise(times)) <= ACTIVE_NOTE_INTERVAL + 0.1


def test_a_dead_process_note_is_read_at_the_slow_interval() -> None:
    handover = Handover("me", TTL)
    handover.begin(100.0)
    poll(handover, 100.0, int(TTL) + 1, [NOTE])
    assert handover.is_quiet(117.0)
    times = poll(handover, 117.0, 3600, [NOTE])
    assert len(times) <= 3600 / NOTE_POLL_INTERVAL + 1
    assert handover.started_runs == {"run"}


def test_a_changed_note_restores_the_fast_interval() -> None:
    handover = Handover("me", TTL)
    handover.begin(100.0)
    poll(handover, 100.0, 60, [NOTE])
    assert handover.is_quiet(160.0)
    poll(handover, 160.0, 6, [NOTE.replace(b'"1"', b'"2"')])
    assert not handover.is_quiet(166.0)
    assert handover.is_read_due(166.0 + ACTIVE_NOTE_INTERVAL)


def test_a_note_counts_as_changed_until_it_is_read() -> None:
    handover = Handover("me", TTL)
    handover.begin(100.0)
    assert handover.has_changed([NOTE], 100.0)
    handover.record_notes([NOTE], 100.0, 100.0)
    assert not handover.has_changed([NOTE], 101.0)
    assert not handover.has_changed([NOTE, b"nothing that can be read"], 101.0)
    assert handover.has_changed([NOTE.replace(b'"1"', b'"2"')], 102.0)
    assert handover.has_changed([], 102.0)
