"""Which work counts as lost, given the answers of the nodes."""

import pytest

from cronstable.model.cluster_view import PeerStatus, PeerView
from cronstable_daemon.engine.occurrences.ranges import TimeRange, subtract
from cronstable_daemon.features.cluster_view.rules.messages import Lifetime, Sender
from cronstable_daemon.features.leaseless.rules.departures import FOR_EVER, DepartureTracker
from cronstable_daemon.features.leaseless.rules.losses import RANGES_KEPT, add_times, find_losses, name_members
from cronstable_daemon.features.leaseless.rules.messages import JobAnswer, OpenWork, WorkAnswer
from tests.daemons import make_job

TIME = TimeRange.of(100)
LOST = ([], [TIME])
UNSTARTED = ([TIME], [])
NOTHING = ([], [])


def say(node, since=0, through=200, absences=(), **fields):
    return WorkAnswer(node, TimeRange(since, through), dict(absences), {"job": JobAnswer(**fields)})


@pytest.mark.parametrize(
    ("others", "expected"),
    [
        pytest.param([say("b"), say("c")], UNSTARTED, id="all say no"),
        pytest.param([say("b")], LOST, id="one is silent"),
        pytest.param([say("b"), say("c", since=100)], LOST, id="one has started since"),
        pytest.param([say("b", absences={"c": TimeRange(99, FOR_EVER)})], UNSTARTED, id="one had stopped"),
        pytest.param([say("b", absences={"c": TimeRange(100, FOR_EVER)})], LOST, id="one stopped in that second"),
        pytest.param([say("b", absences={"c": TimeRange(50, 99)})], LOST, id="one was back and is silent"),
        pytest.param([say("b", known=(TimeRange(0, 150),))], NOTHING, id="one knows of a run"),
        pytest.param([say("b"), say("c", through=99)], NOTHING, id="one has not reached it"),
        pytest.param([say("b"), say("c", is_pending=True)], None, id="one may still start it"),
        pytest.param([say("b"), WorkAnswer("c", TimeRange(0, 200), {}, {})], None, id="one has left the job out"),
    ],
)
def test_only_what_every_node_rules_out_is_unstarted(others, expected):
    losses = find_losses(OpenWork("job", "", (TIME,)), [say("a"), *others], "abc")
    assert (losses and (losses.unstarted, losses.unknown)) == expected


def test_a_member_that_has_never_answered_rules_out_nothing():
    losses = find_losses(OpenWork("job", "", (TIME,)), [say("a"), say("b")], ["a", "b", None])
    assert (losses.unstarted, losses.unknown) == LOST


@pytest.mark.parametrize(
    ("told", "name"), [("", None), ("c", "c"), ("cc", "c"), ("cd", None), ("a", None), ("b", None)]
)
def test_the_peers_name_an_address_only_if_they_agree_on_a_further_member(told, name):
    peers = [PeerView("one", PeerStatus.AGREED, "b"), PeerView("two", PeerStatus.UNREACHABLE)]
    answers = [WorkAnswer("b", TIME, {}, {}, peer_names={"two": each}) for each in told]
    assert name_members("a", peers, answers) == ["a", "b", name]


def test_known_times_stay_one_range_until_an_occurrence_is_left_out():
    times = [TimeRange.of(at) for at in (60, 120, 180, 300)]
    assert add_times((), times, make_job().schedule) == [TimeRange(59, 180), TimeRange.of(300)]


def test_a_long_list_of_times_is_bounded_and_loses_none():
    times = [TimeRange.of(at) for at in range(0, 6000, 60)]
    kept = add_times((), times)
    assert (len(kept), subtract(times, kept), kept[1:]) == (RANGES_KEPT, [], times[1 - RANGES_KEPT :])


@pytest.mark.parametrize(
    ("later", "absence"),
    [
        pytest.param([], TimeRange(20, FOR_EVER), id="still away"),
        pytest.param([Lifetime(30)], TimeRange(20, 30), id="back"),
        pytest.param([Lifetime(30), Lifetime(50)], TimeRange(20, 30), id="killed and back again"),
        pytest.param([Lifetime(30), Lifetime(10, 20)], TimeRange(20, 30), id="the old daemon still stops"),
        pytest.param([Lifetime(30, 40)], TimeRange(40, FOR_EVER), id="stopped again"),
        pytest.param([None], TimeRange(20, FOR_EVER), id="an update that 2.3 has stored"),
    ],
)
def test_an_absence_lasts_from_an_orderly_stop_to_the_next_start(later, absence):
    departures = DepartureTracker()
    for lifetime in (Lifetime(10, 20), *later):
        departures.note_sender(Sender("a", "", "", lifetime=lifetime))
    assert departures.absences.get("a") == absence
