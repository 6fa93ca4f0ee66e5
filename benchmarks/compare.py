"""Measures bursts, the start and an aged site in turns with a commit, and fails if this checkout is slower."""

import argparse
import math
import os
import subprocess
import sys
from collections.abc import Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

import aged_site
import bench
from harness import create_directory
from setups import Server

REPO = Path(__file__).resolve().parents[1]
INSTALLER = "packaging/install.py"
PLUGINS = "fs logs flow notify-webhook postgres"
LIMIT = 1.2
PLAN = {
    "burst-postgres --jobs 1000 --rounds 3": {"Median delay (ms)": 20, "CPU per run (ms)": 0.1},
    "burst-shell --jobs 1000": {"Median delay (ms)": 20, "CPU per run (ms)": 0.1},
    "burst-shell-line --jobs 1000": {"Median delay (ms)": 20, "CPU per run (ms)": 0.1},
    "validate --jobs 1 10000 --rounds 7": {"CPU (s)": 0.02},
    "idle --jobs 1000 --seconds 1 --rounds 5": {"Start (s)": 0.05, "Memory (MiB)": 1},
    "aged --jobs 300 --rounds 3": {
        "First list to repair (s)": 0.5,
        **{f"CPU for `{each}` (s)": 0.1 for each in aged_site.QUESTIONS},
        "MiB at the end": 5,
    },
}
"""The arguments of ``make bench`` for each scenario, with the compared columns and the noise of each, in its unit."""


@dataclass(frozen=True)
class Row:
    """A row of the table. ``blocks`` says whether it fails the comparison."""

    cells: tuple[str, ...]
    blocks: bool


def compute_ratio(old: float, new: float) -> float:
    """Return ``new`` divided by ``old``. Either can be 0, because the kernel counts CPU time in ticks."""
    if old:
        return new / old
    return math.inf if new else 1.0


def judge(figure: str, old: float, new: float, noise: float) -> Row:
    """Return a figure's row. A ratio above the limit blocks, unless the difference is within the noise."""
    ratio = compute_ratio(old, new)
    cells = (figure, bench.format_number(old), bench.format_number(new), f"{ratio:.2f}")
    if ratio <= LIMIT:
        return Row((*cells, ""), blocks=False)
    if new - old <= noise:
        return Row((*cells, "within the noise"), blocks=False)
    return Row((*cells, f"**above {LIMIT}**"), blocks=True)


def list_rows(
    title: str, columns: Sequence[str], noises: Mapping[str, float], old: bench.Result, new: bench.Result
) -> list[Row]:
    """Return a row for each column that ``noises`` names. If a measurement has failed, return one row that blocks."""
    if isinstance(old, str) or isinstance(new, str):
        reasons = [result if isinstance(result, str) else "" for result in (old, new)]
        return [Row((title, *reasons, "", "**failed**"), blocks=True)]
    rows = []
    for column, noise in noises.items():
        index = columns.index(column)
        rows.append(judge(f"{title}: {column}", old[index], new[index], noise))
    return rows


def measure_rows(old_program: str, new_program: str, overrides: Sequence[str]) -> Iterator[Row]:
    """Run each scenario of ``PLAN`` on both programs, and yield its rows. ``overrides`` are options of ``bench.py``."""
    for arguments, noises in PLAN.items():
        programs = ("--program", old_program, "--beside", new_program)
        options = bench.parse_options([*arguments.split(), *overrides, *programs])
        (name,) = options.scenarios
        scenario = bench.build_scenario(name, options)
        for jobs in options.jobs:
            old, new = bench.measure_size(scenario, options, jobs)
            yield from list_rows(f"`{name} --jobs {jobs}`", scenario.columns, noises, old, new)


def unpack(commit: str, tree: Path) -> None:
    """Write the files of ``commit`` into the new folder ``tree``."""
    archive = subprocess.run(["git", "archive", commit], cwd=REPO, capture_output=True, check=False)
    if archive.returncode:
        sys.exit(f"make compare: COMMIT={commit!r} is not a commit of this clone; tests/conftest.py lists the releases")
    tree.mkdir()
    subprocess.run(["tar", "-x"], input=archive.stdout, cwd=tree, check=True)
    if not (tree / INSTALLER).exists():
        sys.exit(f"make compare: {commit} is too old, because it has no `make install`")


def install(python: str, tree: Path, prefix: Path) -> str:
    """Install a source tree with its own installer, and return the path of its ``cronstable`` command."""
    environ = {**os.environ, "PREFIX": str(prefix), "PLUGINS": PLUGINS}
    done = subprocess.run([python, "-I", tree / INSTALLER], env=environ, stdout=subprocess.DEVNULL, check=False)
    if done.returncode:
        sys.exit(f"make compare: the installation from {tree} has failed")
    return str(prefix / "bin/cronstable")


def main() -> int:
    """Print the table, and return the exit code."""
    parser = argparse.ArgumentParser(description=__doc__, epilog="Further options go to each scenario of bench.py.")
    parser.add_argument("commit")
    parser.add_argument("python", help="the interpreter of both installations")
    options, overrides = parser.parse_known_args()
    bench.parse_options(overrides)  # Reports a wrong option before the installations.
    if not Server.find("initdb"):
        sys.exit("make compare: PostgreSQL is not installed: apt-get install postgresql")
    with create_directory() as directory:
        unpack(options.commit, directory / "source")
        version = subprocess.check_output([options.python, "-VV"], text=True).strip()
        print(f"Installing {options.commit} and this checkout on {version}\n", flush=True)
        with ThreadPoolExecutor() as pool:
            old = pool.submit(install, options.python, directory / "source", directory / "old")
            new = pool.submit(install, options.python, REPO, directory / "new")
        rows = measure_rows(old.result(), new.result(), overrides)
        bench.print_row(("Figure", options.commit, "This checkout", "Ratio", "Verdict"))
        print("|---|--:|--:|--:|---|", flush=True)
        blocking = 0
        for row in rows:
            bench.print_row(row.cells)
            if row.blocks:
                blocking += 1
    print(f"\nRows that block a release: {blocking}. Load average: {os.getloadavg()[0]:.1f}")
    return 1 if blocking else 0


if __name__ == "__main__":
    sys.exit(main())
