"""Each command has the same effect on any node of a cluster that keeps its election and its state in Redis."""

import runpy
from pathlib import Path

import pytest

from tests.live.operating import JOBS, Operator

pytestmark = [
    pytest.mark.integration,
    pytest.mark.release("tests/live/test_operate_postgres.py", "plugins/cronstable-redis/tests/test_state.py"),
]


def test_each_command_on_each_node(make_fleet, tmp_path, free_ports, waiting):
    script = Path(__file__).parents[2] / "plugins/cronstable-redis/tests/server.py"
    with runpy.run_path(str(script))["Server"](tmp_path, free_ports, {}, durable=True) as server:
        section = f"  backend: redis\n  redis:\n    url: '{server.url}'\n"
        fleet = make_fleet(backend_of=lambda i: f"{section}    ttl: 5\nstate:\n{section}", jobs=JOBS)
        Operator(fleet, waiting, has_state=True).expect_same_effects()
