"""The entry point of the command ``cronstable``. The commands belong to the daemon, and are imported on use."""

import gc
import sys
lazy from importlib.util import find_spec

from cronstable import __version__
lazy from cronstable_daemon.cli.main import run


def main() -> int:
    """Run the command in ``sys.argv`` and return its exit code. ``--version`` skips all further imports."""
    arguments = sys.argv[1:]
    if arguments == ["--version"]:
        print(__version__)
        return 0
    # Imports and loading create many objects but little garbage. The daemon sets its own threshold once it has loaded.
    gc.set_threshold(100_000)
    skip_optional_imports()
    return run(arguments)


def skip_optional_imports() -> None:
    """Make two optional imports of httpx fail at once. This affects the whole process, so a library must not call it.

    The command line of httpx loads click, rich and pygments, which take 5 MiB and 0.1 s of CPU. httpcore searches for
    a missing sniffio at every request, which takes a quarter of the request's CPU.
    """
    skipped = ["httpx._main"]
    if not find_spec("sniffio"):
        skipped.append("sniffio")
    for name in skipped:
        sys.modules.setdefault(name, None)  # type: ignore[arg-type]  # None marks a module as missing
