"""Prints the node's CPU time for the recovery from an outage and for the audit after it, beside that of a commit."""

import argparse
import sys

from compare import REPO, install, unpack
from harness import create_directory
from wide_site import recover

FIGURES = ("a start after the outage", "`audit --to-repair` after that")


def measure(program: str, count: int) -> tuple[float, float]:
    """Return the CPU seconds of ``FIGURES``, and check that the audit lists each miss."""
    with recover(program, count) as recovery:
        total = recovery.node.type_in("audit", "--to-repair").splitlines()[-1]
        if total.replace(",", "") != f"{count} to repair":
            sys.exit(f"{program} lists {total} after {count} misses")
        return recovery.cpu, recovery.node.wait_until_idle() - recovery.cpu


def main() -> None:
    """Install the commit and this checkout, and print the table."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("commit")
    parser.add_argument("--jobs", type=int, nargs="+", default=[1000, 10_000])
    options = parser.parse_args()
    with create_directory() as directory:
        unpack(options.commit, directory / "source")
        old = install(sys.executable, directory / "source", directory / "old")
        new = install(sys.executable, REPO, directory / "new")
        print(f"| Task | Jobs | {options.commit} (s) | This checkout (s) |\n|---|--:|--:|--:|", flush=True)
        for count in options.jobs:
            for title, before, now in zip(FIGURES, measure(old, count), measure(new, count), strict=True):
                print(f"| {title} | {count:,} | {before:.2f} | {now:.2f} |", flush=True)


if __name__ == "__main__":
    main()
