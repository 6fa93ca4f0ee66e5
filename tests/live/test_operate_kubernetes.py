"""The leader and a follower on a Kubernetes Lease take each command, or say that it needs a state store."""

import pytest

from tests.live.operating import JOBS, Operator
from tests.live.test_kubernetes import store  # noqa: F401 - a fixture

pytestmark = [
    pytest.mark.integration,
    pytest.mark.release("tests/live/test_operate_directory.py", "tests/live/test_kubernetes.py"),
]


def test_each_command_on_each_node(make_fleet, store, waiting):  # noqa: F811 - the imported fixture
    Operator(make_fleet(2, backend_of=store.section, jobs=JOBS), waiting, has_state=False).expect_same_effects()
