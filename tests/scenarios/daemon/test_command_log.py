"""The log names each command, its sender and its outcome in words."""

import pytest

from cronstable.api import Action, Actor, CancelRun, Done, Drain, Pause, PauseJobs, Resume, Shutdown, StartRun, Undrain
from cronstable_daemon.features.control.actions.wording import list_log_fields
from tests.daemons import DUE, Fleet, virtual

JOB = {"name": "job", "command": "true", "schedule": "0 0 1 1 *"}
BY = "by operator (test)"


@pytest.mark.parametrize(
    ("command", "line"),
    [
        (StartRun("job", "secret-key"), f"start of job job {BY}: done, run RUN"),
        (StartRun("a\nb"), rf"start of job a\nb {BY}: refused: there is no such job"),
        (CancelRun("job"), f"cancellation of job job {BY}: refused: the job is not running"),
        (Pause("job", DUE, "move"), f'pause of job job until 2027-01-15T08:00:00Z with the note "move" {BY}: done'),
        (PauseJobs(("job",), ("j*",), DUE), f"pause of jobs job, j* until 2027-01-15T08:00:00Z {BY}: done, 1 job"),
        (Resume("job"), f"resumption of job job {BY}: done"),
        (Drain(force=True), f"forced drain {BY}: refused: this node takes part in no election"),
        (Undrain(), f"undrain {BY}: done"),
        (Shutdown(), f"shutdown {BY}: done"),
    ],
)
@virtual
async def test_a_command_is_logged_in_words(command, line):
    async with Fleet(JOB).running() as fleet:
        node = await fleet.start()
        await node.do(command)
        (logged,) = node.logged(BY)
        assert logged.startswith(line.replace("RUN", "".join(fleet.by_run_id)))
        assert not node.logged("secret-key")


def test_a_start_has_its_job_and_run_as_fields():
    action = Action("id", DUE, "node", "start", Actor("", "api"), jobs=("job",))
    assert list_log_fields(action, StartRun("job"), Done(detail="run")) == {"job": "job", "run_id": "run"}
