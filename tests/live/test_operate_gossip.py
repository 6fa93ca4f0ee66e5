"""Any gossip node takes each command without a state store, or says why it cannot."""

import pytest

from tests.live.operating import JOBS, Operator
from tests.live.test_gossip import Mesh

pytestmark = pytest.mark.integration


def test_each_command_on_each_node(make_fleet, tmp_path, free_ports, waiting):
    fleet = make_fleet(backend_of=Mesh(tmp_path, free_ports(3), links=False).cluster_of, jobs=JOBS)
    Operator(fleet, waiting, has_state=False, gossips=True).expect_same_effects()
