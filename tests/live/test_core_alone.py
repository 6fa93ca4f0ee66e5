"""Three real daemons without the package ``cronstable_builtin`` run a job, retry it, and fail over."""

import os
import signal
import subprocess
import sys
from collections import Counter

import pytest

from tests.integration.daemon import wait_until
from tests.live.fleet import Node

pytestmark = pytest.mark.integration

CONFIG = """
cluster: {{backend: filesystem, nodeName: {name}, filesystem: {{path: {root}/lease, ttl: 5}}}}
state: {{path: {root}/state, topology: shared}}
jobs:
  - name: flaky
    schedule: "*/4 * * * * * *"
    command: |
      echo $CRONSTABLE_NODE $CRONSTABLE_SCHEDULED_AT $CRONSTABLE_ATTEMPT >> {root}/runs
      [ $CRONSTABLE_ATTEMPT = 1 ]
    onFailure:
      retry: {{maximumRetries: 1, initialDelay: 1, maximumDelay: 1, backoffMultiplier: 1}}
"""


@pytest.fixture
def nodes(tmp_path, monkeypatch):
    for folder in ("lease", "state", "site"):
        (tmp_path / folder).mkdir()
    # With None in sys.modules, the package is not found, and its import fails.
    (tmp_path / "site/sitecustomize.py").write_text("import sys\nsys.modules['cronstable_builtin'] = None\n")
    monkeypatch.setenv("PYTHONPATH", str(tmp_path / "site"), prepend=os.pathsep)
    nodes = {name: Node(name, 0, tmp_path / f"{name}.yaml", tmp_path / f"{name}.log") for name in "abc"}
    for name, node in nodes.items():
        node.config.write_text(CONFIG.format(name=name, root=tmp_path))
        node.start()
    yield nodes
    for node in nodes.values():
        node.process.kill()
        node.wait(10)


def test_the_core_runs_retries_and_fails_over(nodes, tmp_path):
    listing = subprocess.run(
        [sys.executable, "-m", "cronstable", "plugins"], capture_output=True, text=True, check=True
    )
    assert "builtin.jobs" in listing.stdout
    assert "builtin.web" not in listing.stdout
    (runs := tmp_path / "runs").touch()

    def list_runs():
        return [tuple(line.split()) for line in runs.read_text().splitlines()]

    def find_retrying():
        """Return the nodes that have run both attempts of an occurrence."""
        found = list_runs()
        return {node for node, at, attempt in found if attempt == "1" and (node, at, "0") in found}

    wait_until(find_retrying, 90, "a run and its retry")
    leader = list_runs()[-1][0]
    nodes[leader].send(signal.SIGKILL)
    wait_until(lambda: find_retrying() - {leader}, 90, "a run and its retry on another node")

    others = [node for name, node in nodes.items() if name != leader]
    for node in others:
        node.send(signal.SIGTERM)
    assert [node.wait(60) for node in others] == [0, 0]
    assert max(Counter(run[1:] for run in list_runs()).values()) == 1
    for node in nodes.values():
        assert "Traceback" not in node.log.read_text()
        assert "cannot be used" not in node.log.read_text()
