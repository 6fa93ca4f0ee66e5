"""A deterministic simulator that runs a cluster under faults and checks its invariants. Start at ``simulation.py``.

The nodes use the daemon's own rules. Time, the network and the store are simulated. See README.md.
``command.py`` is ``cronstable simulate``, and ``public.py`` has the names of ``cronstable.testing.sim``.
Each call of ``cronstable`` reads the table below, so this module imports neither.
"""

from typing import Final

from cronstable_daemon.cli.registry import Subcommand, Task

COMMANDS: Final = {
    "simulate": Subcommand(
        Task.WRITE,
        6,
        "test your jobs on simulated nodes, with faults",
        "cronstable_daemon.cli.simulate:simulate_command",
    ),
}
