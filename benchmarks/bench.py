"""Measures bursts, load, pools, validation, idle cost, failover and runners on Linux, for the docs."""

import argparse
import os
import platform
import shutil
import signal
import statistics
import sys
import threading
from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import aged_site
import audit
import burst
import failover
import flow
import idle
import memory
import once
import psutil
import reading
import repair
import runners
import setups
import shell_bursts
import sustained
import timeline
import users
import usual_site
import validation
import whole_logs
from harness import Case, MeasurementFailed

SCENARIOS = (
    "site",
    "aged",
    "aged-run-all",
    "timeline",
    "user",
    *burst.STORES,
    *burst.OUTPUTS,
    *shell_bursts.COMMANDS,
    "logs",
    "logs-bucket",
    "search",
    "runs",
    "sustained",
    "after",
    "pool",
    "validate",
    "calendars",
    "idle",
    "audit",
    "repair",
    *once.STORES,
    *failover.BACKENDS,
    *runners.ENGINES,
)
LONG = ("memory",)
"""The scenarios that run only if they are named."""
USUAL = {
    "site": (usual_site.COLUMNS, usual_site.measure, (100,)),
    "aged": (aged_site.COLUMNS, aged_site.measure, (1000,)),
    "aged-run-all": (aged_site.COLUMNS, partial(aged_site.measure, run_all=True), (1000,)),
    "timeline": (timeline.COLUMNS, timeline.measure, (100,)),
    "user": (users.COLUMNS, users.measure, (50,)),
    "memory": (memory.COLUMNS, memory.measure, (100,)),
}
"""The scenarios with usual jobs on PostgreSQL, and the arguments of their ``Scenario``."""
SIZES = (1_000, 10_000, 100_000)
TOOLS = {
    **dict.fromkeys(
        ("burst-postgres", "sustained", "after", "pool", "audit", "repair", "once-postgres", *USUAL),
        ("initdb", "apt-get install postgresql"),
    ),
    **dict.fromkeys(("etcd", "once-etcd"), ("etcd", "apt-get install etcd-server")),
    "logs-bucket": ("weed", "micromamba install -c conda-forge seaweedfs"),
    "gossip": ("openssl", "apt-get install openssl"),
    **dict.fromkeys(("celery", "celery-results", "once-redis"), ("redis-server", "apt-get install redis-server")),
    "kubernetes-job": ("kube-apiserver", "make test-kubernetes"),
}
"""The command that a scenario needs, and the command that installs it."""

Result = tuple[float, ...] | str
"""The figures of a row, or the reason why there are none."""


@dataclass(frozen=True)
class Scenario:
    """One table. ``rounds`` gives the default number of measurements for a number of jobs.

    ``close`` ends what ``measure`` has kept running between the measurements of one size.
    """

    columns: tuple[str, ...]
    measure: Callable[[Case], tuple[float, ...]]
    sizes: tuple[int, ...] = SIZES
    rounds: Callable[[int], int] = lambda jobs: 1
    concurrent: bool = False
    unit: str = "Jobs"
    close: Callable[[], None] = lambda: None


def build_scenario(name: str, options: argparse.Namespace) -> Scenario:
    """Return the scenario ``name`` with its options applied."""
    if name in USUAL:
        return Scenario(*USUAL[name])
    if name == "validate":
        return Scenario(validation.COLUMNS, validation.measure, (1, *SIZES), lambda jobs: 15 if jobs < 1000 else 3)
    if name == "calendars":
        return Scenario(validation.CALENDAR_COLUMNS, validation.measure_calendars, (10_000,), lambda jobs: 5)
    if name in once.STORES:
        return Scenario(once.COLUMNS, partial(once.measure, store=once.STORES[name]), (10_000,))
    if name == "idle":
        measure = partial(idle.measure, seconds=options.seconds, starting=threading.Lock())
        return Scenario(idle.COLUMNS, measure, concurrent=True)
    if name in burst.STORES:
        store = burst.STORES[name]
        sizes = (options.due,) if store else SIZES
        return Scenario(burst.list_columns(store), partial(burst.measure, due=options.due, store=store), sizes)
    if name in burst.OUTPUTS:
        measure = partial(burst.measure, due=options.due, store=None, output=burst.OUTPUTS[name])
        return Scenario(burst.list_columns(None), measure, (options.due,))
    if name in shell_bursts.COMMANDS:
        turns = shell_bursts.BurstsInTurns(shell_bursts.COMMANDS[name], 1 + len(options.beside), options.slot)
        return Scenario(
            shell_bursts.COLUMNS, turns.measure, (options.due,), lambda jobs: shell_bursts.ROUNDS, close=turns.close
        )
    if name in ("logs", "logs-bucket"):
        measure = partial(whole_logs.measure, in_bucket=name == "logs-bucket")
        return Scenario(whole_logs.COLUMNS, measure, whole_logs.SIZES, unit="Output (MiB)")
    if name == "search":
        return Scenario(reading.COLUMNS, reading.measure_search, reading.LOGS, unit="Logs")
    if name == "runs":
        return Scenario(reading.COLUMNS, reading.measure_runs, reading.ROWS, unit="Rows")
    if name == "sustained":
        return Scenario(sustained.COLUMNS, partial(sustained.measure, seconds=options.seconds), (300, 400, 500))
    if name == "audit":
        return Scenario(audit.COLUMNS, audit.measure, (200, 2000))
    if name == "repair":
        return Scenario(repair.COLUMNS, repair.measure, repair.NIGHTS, unit="Nights")
    if name == "after":
        return Scenario(flow.AFTER_COLUMNS, flow.measure_after, (1000,))
    if name == "pool":
        return Scenario(flow.POOL_COLUMNS, partial(flow.measure_pool, seconds=options.seconds), (1000,))
    if name in runners.ENGINES:
        return Scenario(runners.COLUMNS, partial(runners.measure, name=name, bursts=options.bursts), (options.due,))
    stop = signal.Signals[f"SIG{options.signal}"]
    return Scenario(failover.COLUMNS, partial(failover.measure, backend=name, stop=stop))


def measure_size(scenario: Scenario, options: argparse.Namespace, jobs: int) -> list[Result]:
    """Return each program's medians. The programs take turns, so that they see the same machine load."""
    programs = [options.program, *options.beside]
    samples: list[list[tuple[float, ...]]] = [[] for _ in programs]
    failures: dict[int, str] = {}
    with closing(scenario):
        for _ in range(options.rounds or scenario.rounds(jobs)):
            for i, program in enumerate(programs):
                if i in failures:
                    continue
                try:
                    samples[i].append(scenario.measure(Case(program, jobs, options.timeout, options.windows)))
                except MeasurementFailed as error:
                    failures[i] = str(error)
    return [failures.get(i) or summarize(rows) for i, rows in enumerate(samples)]


def summarize(rows: list[tuple[float, ...]]) -> tuple[float, ...]:
    """Return the median of each column. For a count, return the maximum: a median would hide a rare lost run."""
    columns = zip(*rows, strict=True)
    return tuple(max(values) if isinstance(values[0], int) else statistics.median(values) for values in columns)


def measure_sizes(scenario: Scenario, options: argparse.Namespace) -> Iterator[tuple[int, list[Result]]]:
    """Yield each number of jobs with its results."""
    sizes, measure = options.jobs or scenario.sizes, partial(measure_size, scenario, options)
    with ThreadPoolExecutor(len(sizes)) as pool:
        yield from zip(sizes, pool.map(measure, sizes) if scenario.concurrent else map(measure, sizes), strict=True)


def print_table(scenario: Scenario, options: argparse.Namespace) -> bool:
    """Measure a scenario and print its Markdown table. Return False if the first program failed."""
    labels = [[label] for label in ("cronstable", *options.beside)] if options.beside else [[]]
    header = [scenario.unit, *(["Program"] if options.beside else []), *scenario.columns]
    print_row(header)
    print("|--:" * len(header) + "|")
    complete = True
    for jobs, results in measure_sizes(scenario, options):
        complete &= not isinstance(results[0], str)
        for label, result in zip(labels, results, strict=True):
            cells = [result] if isinstance(result, str) else [format_number(value) for value in result]
            print_row([f"{jobs:,}", *label, *cells, *[""] * (len(scenario.columns) - len(cells))])
    print(f"\nLoad average: {os.getloadavg()[0]:.1f}")
    return complete


def print_row(cells: Iterable[str]) -> None:
    """Print a row of a Markdown table."""
    print("|", " | ".join(cell.replace("|", "\\|") for cell in cells), "|", flush=True)


def format_number(value: float) -> str:
    """Return a figure as text. Only a figure below ten has decimals, and a count has none."""
    return f"{value:,.0f}" if isinstance(value, int) or value >= 10 else f"{value:.2f}"


def describe_machine() -> str:
    """Return the hardware and the Python version."""
    lines = Path("/proc/cpuinfo").read_text().splitlines()
    cpu = next((line.partition(":")[2].strip() for line in lines if line.startswith("model name")), platform.machine())
    size = psutil.virtual_memory().total / 2**30
    return f"{cpu}, {len(os.sched_getaffinity(0))} cores, {size:.0f} GiB, Python {platform.python_version()}"


def _parse_count(text: str) -> int:
    if not text.isdecimal() or int(text) < 1:
        raise argparse.ArgumentTypeError(f"{text!r} is not a positive whole number")
    return int(text)


def _find_program(text: str) -> str:
    if (path := shutil.which(text)) is None:
        raise argparse.ArgumentTypeError(f"{text} is not an executable")
    return path


def parse_options(arguments: Sequence[str] | None = None) -> argparse.Namespace:
    """Parse ``arguments``, or else the command line."""
    parser = argparse.ArgumentParser(description=__doc__)
    add, own = parser.add_argument, str(Path(sys.executable).with_name("cronstable"))
    add("scenarios", nargs="*", metavar="SCENARIO", help=f"{', '.join(SCENARIOS)} (default: all these), or memory")
    add("--program", type=_find_program, default=own, help="the executable to measure (default: this environment's)")
    add("--beside", type=_find_program, action="append", default=[], metavar="PROGRAM", help="measure this one too")
    add("--jobs", type=_parse_count, nargs="+", help="the numbers of jobs (default: 1000 10000 100000)")
    add("--rounds", type=_parse_count, help="measurements per row (default: 1, and more for some)")
    add("--timeout", type=_parse_count, default=60, help="seconds to wait for a start or takeover (default: 60)")
    add("--seconds", type=_parse_count, default=60, help="the duration of idle, sustained and pool (default: 60)")
    add("--due", type=_parse_count, default=1000, help="the number of jobs in a burst (default: 1000)")
    add("--windows", type=_parse_count, default=0, help="add so many maintenance windows, none of them open")
    add("--slot", type=_parse_count, default=5, help="the seconds for a burst of shell commands (default: 5)")
    add("--bursts", type=_parse_count, default=5, help="the number of bursts for a runner (default: 5)")
    add("--signal", choices=("KILL", "TERM", "STOP"), default="KILL", help="what the leader is sent (default: KILL)")
    options = parser.parse_args(arguments)
    if unknown := set(options.scenarios).difference(SCENARIOS, LONG):
        parser.error(f"unknown scenario {min(unknown)!r}; choose from {', '.join((*SCENARIOS, *LONG))}")
    return options


def main() -> int:
    """Print one table per scenario, and return the exit code."""
    options, complete = parse_options(), True
    # An editable install would otherwise compile its sources at every start.
    os.environ.pop("PYTHONDONTWRITEBYTECODE", None)
    print(describe_machine())
    for name in options.scenarios or SCENARIOS:
        print(f"\n## {name}\n")
        if name in TOOLS and not setups.Server.find(TOOLS[name][0]):
            print("Skipped, because {} is not installed: {}".format(*TOOLS[name]))
        else:
            complete &= print_table(build_scenario(name, options), options)
    return 0 if complete else 1


if __name__ == "__main__":
    sys.exit(main())
