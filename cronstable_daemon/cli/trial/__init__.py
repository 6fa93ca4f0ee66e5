"""``cronstable try``, which runs one attempt of a job without a daemon. Start at ``command.py``.

``attempt.py`` connects the daemon's own runners, and has no rule of its own about how a job runs.
Each call of ``cronstable`` reads the table below, so this module imports neither.
"""

from typing import Final

from cronstable_daemon.cli.registry import Subcommand, Task

COMMANDS: Final = {
    "try": Subcommand(
        Task.WRITE,
        8,
        "run a job once on this machine, without a daemon",
        "cronstable_daemon.cli.trial.command:try_command",
        ends_by_sigint=True,
    ),
}
