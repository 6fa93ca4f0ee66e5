"""The fixture ``linux``, which repeats a test on each kind of Linux.

| Name    | Resembles    | /bin/sh | Tools                                 |
|---------|--------------|---------|---------------------------------------|
| dash    | Debian       | dash    | GNU                                   |
| bash    | Red Hat      | bash    | GNU                                   |
| busybox | Alpine       | BusyBox | BusyBox; an SSH target has no others  |
| uutils  | Ubuntu 26.04 | dash    | the coreutils of uutils; the rest GNU |

To select some, use ``@pytest.mark.parametrize("linux", ["bash"], indirect=True)``.
"""

import runpy
import subprocess
from contextlib import ExitStack
from functools import cached_property
from pathlib import Path

import pytest

SSH_TESTS = Path(__file__).parents[1] / "plugins/cronstable-ssh/tests"


class Linux:
    """One kind of Linux. Only the commands that begin with ``prefix``, and the targets, see its programs.

    For a daemon, use ``Daemon(tmp_path, prefix=linux.prefix)``.
    """

    def __init__(self, name, folder, stack):
        self.name, self._stack = name, stack
        mount = runpy.run_path(str(SSH_TESTS / "systems.py"))["prepare_system"](name, folder)
        self.prefix = ["unshare", "--mount", "sh", "-ec", f'{mount}; exec "$@"', "sh"]

    def run(self, *command, **options):
        """Run a command to its end, and return the ``CompletedProcess`` with its output as text."""
        defaults = {"stdin": subprocess.DEVNULL, "capture_output": True, "text": True, "timeout": 60}
        return subprocess.run([*self.prefix, *command], check=False, **defaults | options)

    def add_target(self, name="db1", **options):
        """Start an SSH target of this kind. ``targets.section(command)`` returns a job's ``ssh`` section for it."""
        return self.targets.add(name, system=self.name, **options)

    @cached_property
    def targets(self):
        open_targets = runpy.run_path(str(SSH_TESTS / "targets.py"))["open_targets"]
        return self._stack.enter_context(open_targets())


@pytest.fixture(params=["dash", "bash", "busybox", pytest.param("uutils", marks=pytest.mark.release)])
def linux(request, tmp_path_factory):
    with ExitStack() as stack:
        yield Linux(request.param, tmp_path_factory.mktemp("linux") / "bin", stack)
