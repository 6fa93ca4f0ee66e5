"""The leader and a follower on Consul take each command, or say that it needs a state store."""

import runpy

import pytest

from tests.live.operating import JOBS, Operator

pytestmark = [
    pytest.mark.integration,
    pytest.mark.release("tests/live/test_operate_directory.py", "plugins/cronstable-consul/tests/test_contract.py"),
]


def test_each_command_on_each_node(make_fleet, repo, tmp_path, free_ports, waiting):
    script = repo / "plugins/cronstable-consul/tests/server.py"
    with runpy.run_path(str(script))["Server"](tmp_path, free_ports, {}, durable=False) as server:
        section = f"  backend: consul\n  consul: {{url: '{server.url}', ttl: 5}}\n"
        fleet = make_fleet(2, backend_of=lambda i: section, jobs=JOBS)
        Operator(fleet, waiting, has_state=False).expect_same_effects()
