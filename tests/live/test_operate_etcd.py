"""Each command has the same effect on the leader and on a follower that keep their election and state in etcd."""

import pytest

from tests.live.operating import JOBS, Operator

pytestmark = [
    pytest.mark.integration,
    pytest.mark.release("tests/live/test_operate_postgres.py", "tests/live/test_etcd.py"),
]


def test_each_command_on_each_node(make_fleet, etcd, waiting):
    state = f"state: {{backend: etcd, etcd: {{endpoints: ['{etcd.url}']}}}}\n"
    fleet = make_fleet(2, backend_of=etcd.section, jobs=JOBS + state)
    Operator(fleet, waiting, has_state=True).expect_same_effects()
