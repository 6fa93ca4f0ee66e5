"""When the peers' answers rule out an earlier start of an occurrence."""

import msgspec
import pytest

from cronstable_daemon.features.leaseless.rules.rollout import MAX_LISTED, Answer, Question, Uptime, is_accounted_for

AT = 1000
B, C = Uptime("b", 1), Uptime("c", 2)


@pytest.mark.parametrize(
    ("known", "answering", "expected"),
    [
        pytest.param([], Uptime("a", 3), True, id="all answer"),
        pytest.param([], None, False, id="a member is unknown"),
        pytest.param([Uptime("a", 3)], None, False, id="killed or silent"),
        pytest.param([Uptime("a", 3), Uptime("a", 3, 999)], None, True, id="one node heard of the stop"),
        pytest.param([Uptime("a", 3, 999)], Uptime("a", 1002), True, id="restarted in order"),
        pytest.param([Uptime("a", 3)], Uptime("a", 1002), False, id="restarted after a kill"),
        pytest.param([], Uptime("a", 1002), False, id="its former process is unknown"),
        pytest.param([Uptime("a", 3, 900)], Uptime("a", 1002), False, id="an unannounced daemon may have run since"),
        pytest.param([Uptime("a", 3, 990), Uptime("a", 1001)], Uptime("a", 1002), False, id="killed in between"),
        pytest.param([Uptime("a", 3)], Uptime("a", 990), True, id="killed before it was due"),
    ],
)
def test_each_process_must_answer_or_have_stopped_in_order(known, answering, expected):
    answers = [Answer(B, 0, known), Answer(C, 0), *([Answer(answering, 0)] if answering else [])]
    assert is_accounted_for(AT, answers, 3) is expected


def test_a_time_that_a_node_has_forgotten_is_not_accounted_for():
    assert not is_accounted_for(AT, [Answer(B, AT), Answer(C, 0)], 2)


def test_the_largest_messages_fit_into_the_peer_exchange():
    listed = [(4_000_000_000, 2**48 - 1)] * MAX_LISTED
    for message in (Question(B, 0, listed), Answer(B, 0, busy=listed, waiting=listed)):
        assert len(msgspec.json.encode(message)) < 256 * 1024
