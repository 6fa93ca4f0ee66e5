"""The entry point of the command ``cronstable``. The commands belong to the daemon, and are imported on use."""

import atexit
import gc
import os
import sys
lazy import zoneinfo
lazy from importlib.util import find_spec

from cronstable import __version__
lazy from cronstable.system.tls.trust import share_trust_with_libraries
lazy from cronstable_daemon.cli.main import is_query, run

SYSTEM_ZONES = "/usr/share/zoneinfo"


def main() -> int:
    """Run the command in ``sys.argv`` and return its exit code. ``--version`` skips all further imports."""
    arguments = sys.argv[1:]
    if arguments == ["--version"]:
        print(__version__)
        return 0
    # Imports and loading create many objects but little garbage. The daemon sets its own threshold once it has loaded.
    gc.set_threshold(100_000)
    _choose_import_mode(arguments)
    skip_optional_imports()
    prefer_system_zones()
    return run(arguments, _prepare_tls)


def _choose_import_mode(arguments: list[str]) -> None:
    """Make the imports of a query lazy, which halves its CPU time. ``cli/loading.py`` ends that before plugins load.

    Other commands ignore ``PYTHON_LAZY_IMPORTS``, because a daemon must need no first import in an emergency.
    """
    sys.set_lazy_imports("normal")
    if is_query(arguments):
        sys.set_lazy_imports("all")
        # The interpreter's final collections would only free memory. It still flushes stdout and stderr.
        atexit.register(gc.freeze)


def _prepare_tls() -> None:
    """Defer the import of ssl, which a check of the configuration does not need."""
    share_trust_with_libraries()


def prefer_system_zones() -> None:
    """Make the whole process look for a time zone in the system first, unless ``PYTHONTZPATH`` says where to look.

    A Python with its own zones, such as conda-forge's, knows only those, and the system's updates do not reach them.
    """
    if "PYTHONTZPATH" not in os.environ and SYSTEM_ZONES not in zoneinfo.TZPATH:
        zoneinfo.reset_tzpath([SYSTEM_ZONES, *zoneinfo.TZPATH])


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
