import pytest

from cronstable.model.cluster_view import ClusterView, PeerStatus, PeerView
from cronstable_daemon.features.cluster_view.rules.peer_list import PeerList


@pytest.mark.parametrize(
    ("lists", "has_left"),
    [
        ([{}], False),
        ([{"1": "a", "2": "b"}, {"2": "b"}], True),
        ([{"1": "a", "2": "b"}, {"2": "b", "3": None}], True),
        ([{"1": "a", "2": "b"}, {"1": None, "2": "b", "3": "c"}], False),
        ([{"1": "a"}, {"1": "b"}], True),
        ([{"1": "a"}, {"2": "a"}], False),
        ([{"1": None, "2": "b"}], False),
        ([{"2": "b"}], True),
    ],
)
def test_a_node_has_left_if_no_listed_address_can_be_its_own(lists, has_left):
    peers = PeerList()
    for names in lists:
        listed = tuple(PeerView(host, PeerStatus.UNKNOWN, name) for host, name in names.items())
        peers.follow(ClusterView("gossip", "me", "", peers=listed))
    assert (peers.has_left("a"), peers.has_left("me")) == (has_left, False)
