"""The command line, and the commands that need no running node. Start at ``main.py``, then ``registry.py``.

Each command imports its dependencies only when it runs, to keep startup fast.
"""

from __future__ import annotations

import gc
import sys


def main() -> int:
    """Run the command in ``sys.argv`` and return its exit code. ``--version`` skips all further imports."""
    arguments = sys.argv[1:]
    if arguments == ["--version"]:
        from cronstable import __version__

        print(__version__)
        return 0
    # Imports and loading create many objects but little garbage. The daemon sets its own threshold once it has loaded.
    gc.set_threshold(100_000)
    from cronstable.cli.main import run

    return run(arguments)
