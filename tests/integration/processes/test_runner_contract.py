"""The command runner passes the contract of all runners on real processes."""

import pytest

from cronstable.api import RunnerBackend
from cronstable.model.runs import RunKey
from cronstable.testing.runner_contract import RunnerContract
from cronstable_daemon.engine.memory.request import RunRequest
from cronstable_daemon.engine.runs.command import CommandRunner

pytestmark = pytest.mark.integration

# It ignores SIGTERM, so only a shortened grace period ends it in time.
COMMAND = "trap '' TERM; until [ -s $$.code ]; do sleep 0.02; done; cat $$.out; exit $(cat $$.code)"


class Processes:
    backend = RunnerBackend(name="command", factory="", schema={}, durable=False)

    def __init__(self, job, tools, directory):
        self.job, self.tools, self.directory = job, tools, directory

    def runner(self):
        request = RunRequest(RunKey("run", self.job.name, 60), self.job)
        return CommandRunner(request, self.tools, self.tools.secrets.open(request))

    async def finish(self, handle, exit_code, output):
        (self.directory / f"{handle}.out").write_bytes(output)
        (self.directory / f"{handle}.code").write_text(str(exit_code))


class TestCommandRunner(RunnerContract):
    @pytest.fixture
    def harness(self, job_of, tools, tmp_path):
        return Processes(job_of(COMMAND, capture_stdout=True, working_directory=str(tmp_path)), tools, tmp_path)
