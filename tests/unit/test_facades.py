"""Tests the constants of ``cronstable.cluster``, whose values the released surfaces do not record."""

import importlib


def test_the_peer_status_constants_are_their_lower_case_names() -> None:
    cluster = importlib.import_module("cronstable.cluster")
    for status in cluster.PeerStatus:
        assert getattr(cluster, status.name) == status == status.name.lower()
