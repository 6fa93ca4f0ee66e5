"""Plants each fault of ``faults.toml`` in a copy of the checkout, and prints the test that catches it.

    python -m tests.mutants [NAME ...]

A name may be a pattern, such as ``'retry-*'``. The exit status is 1 unless every selected fault is caught.
"""

import json
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import time
import tomllib
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from fnmatch import fnmatch
from importlib.util import cache_from_source
from pathlib import Path

from msgspec import Struct, convert

ROOT = Path(__file__).resolve().parents[2]
NOT_COPIED = shutil.ignore_patterns(".git", ".venv", ".demo", ".*_cache", "__pycache__", "node_modules")
TIMEOUT = 300
"""The seconds that one run of pytest may take."""
CLEANUP_TIMEOUT = 20
"""The seconds that an interrupted pytest has to stop its servers."""
IN_CI = ("-c", "pyproject.toml", "-m", "not (release or endurance)")
"""The options of pytest that select the tests of CI. Only those can catch a fault."""


class Fault(Struct, frozen=True, forbid_unknown_fields=True):
    file: str
    old: str
    new: str
    tests: list[str]


class NotCaught(Exception):
    """The fault has survived, or the result proves nothing."""


def load_faults() -> dict[str, Fault]:
    return convert(tomllib.loads(Path(__file__).with_name("faults.toml").read_text()), dict[str, Fault])


@contextmanager
def plant(tree: Path, fault: Fault) -> Iterator[None]:
    path = tree / fault.file
    source = path.read_text() if path.exists() else ""
    if (count := source.count(fault.old)) != 1:
        raise NotCaught(f"its old text occurs {count} times in {fault.file}")
    try:
        write_source(path, source.replace(fault.old, fault.new))
        yield
    finally:
        write_source(path, source)


def write_source(path: Path, source: str) -> None:
    try:
        compile(source, path, "exec")
    except SyntaxError as error:
        raise NotCaught(f"its new text does not compile: {error}") from None
    path.write_text(source)
    # Python trusts cached bytecode if the source has the same size and was changed in the same second.
    Path(cache_from_source(path)).unlink(missing_ok=True)


def find_failure(tree: Path, selection: str) -> str | None:
    """Run those of the selected tests that CI runs, and return the first that fails."""
    # In the shared folder, pytest would end by deleting the files of earlier runs. That can take minutes.
    scratch = tree.with_name("tmp")
    options = ["-qx", "--tb=line", "--cache-clear", f"--basetemp={scratch}", *IN_CI]
    # PYTHONPATH precedes the editable installs, also in the daemons that the tests start.
    sources = os.pathsep.join(map(str, [tree, *tree.glob("plugins/*/src")]))
    with tempfile.TemporaryFile("w+", errors="replace") as log:
        process = subprocess.Popen(
            [sys.executable, "-m", "pytest", *options, selection],
            cwd=tree,
            env=os.environ | {"PYTHONPATH": sources},
            stdout=log,
            stderr=log,
            start_new_session=True,
        )
        try:
            status = process.wait(TIMEOUT)
        except subprocess.TimeoutExpired:
            raise NotCaught(f"{selection} took more than {TIMEOUT} s") from None
        finally:
            stop(process)
        log.seek(0)
        output = log.read()
    if status == 0:
        return None
    failures = tree / ".pytest_cache/v/cache/lastfailed"
    if status != 1 or "ERROR collecting" in output or not failures.exists():
        raise NotCaught(f"pytest cannot run {selection}:\n{output[-1000:]}")
    return next(iter(json.loads(failures.read_text())))


def stop(process: subprocess.Popen) -> None:
    process.send_signal(signal.SIGINT)
    with suppress(subprocess.TimeoutExpired):
        process.wait(CLEANUP_TIMEOUT)
    with suppress(ProcessLookupError):
        os.killpg(process.pid, signal.SIGKILL)
    process.wait()


def catch(tree: Path, fault: Fault) -> str:
    """Return the first test that fails with the fault. It must pass without the fault."""
    if missing := [path for path in fault.tests if not (tree / path.partition("::")[0]).exists()]:
        raise NotCaught(f"{missing[0]} does not exist")
    with plant(tree, fault):
        test = next(filter(None, (find_failure(tree, selection) for selection in fault.tests)), None)
    if test is None:
        raise NotCaught("no test fails; a test whose server is missing is skipped")
    if find_failure(tree, test):
        raise NotCaught(f"{test} also fails without the fault")
    return test


def main(patterns: list[str]) -> int:
    faults, caught = load_faults(), 0
    if unknown := [pattern for pattern in patterns if not any(fnmatch(name, pattern) for name in faults)]:
        sys.exit(f"no fault is named {unknown[0]}")
    names = [name for name in faults if any(fnmatch(name, pattern) for pattern in patterns)]
    with tempfile.TemporaryDirectory(prefix="mutants-") as directory:
        tree = shutil.copytree(ROOT, Path(directory, "tree"), symlinks=True, ignore=NOT_COPIED)
        for name in names:
            began = time.monotonic()
            try:
                result = catch(tree, faults[name])
                caught += 1
            except NotCaught as error:
                result = f"NOT CAUGHT: {error}"
            print(f"{name:40} {time.monotonic() - began:4.0f} s  {result}", flush=True)
    print(f"{caught} of {len(names)} faults caught")
    return int(caught < len(names))


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:] or ["*"]))
