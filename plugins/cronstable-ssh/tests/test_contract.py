"""The contract kit on a real sshd."""

from contextlib import contextmanager

import pytest
from cronstable_ssh import cronstable_runners

from cronstable.testing.runner_contract import RunnerContract

pytestmark = pytest.mark.integration
# The kit's runs have no variables, so the command takes its folder from the supervisor's arguments.
COMMAND = """
cd "$(tr '\\0' '\\n' </proc/$PPID/cmdline | sed -n 4p)"
until [ -s code ]; do sleep 0.1; done
cat text
exit $(cat code)
"""


class Harness:
    (backend,) = cronstable_runners()

    def __init__(self, node, target):
        self.node, self.target = node, target

    def runner(self):
        return self.node.runner(COMMAND)

    async def finish(self, handle, exit_code, output):
        folder = self.target.runs.parent / handle
        (folder / "text").write_bytes(output)
        (folder / "code").write_text(str(exit_code))
        await self.node.wait_for(lambda: (folder / "result").read_text().strip())

    async def count_running(self):
        return sum(not path.read_text().strip() for path in self.target.runs.glob("*/result"))

    @contextmanager
    def outage(self):
        self.node.targets.configure("db1", f"Port {self.node.targets.closed_port}")
        yield
        self.node.targets.configure("db1", f"Port {self.target.port}")


class TestContract(RunnerContract):
    @pytest.fixture
    def harness(self, node, db1):
        return Harness(node, db1)
