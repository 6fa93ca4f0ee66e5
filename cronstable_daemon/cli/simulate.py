"""``cronstable simulate``, which runs the configured jobs on simulated nodes in virtual time."""

import dataclasses
import json
from collections.abc import Mapping, Sequence
from dataclasses import replace
from datetime import UTC, datetime
from typing import Final, TextIO

import click
lazy from rich.console import Console
lazy from rich.table import Table
lazy from rich.text import Text

from cronstable.model.maintenance import NO_WINDOWS
from cronstable.model.printable import format_count
from cronstable.plugin.descriptors import Capability
from cronstable_daemon.cli.registry import DEFAULT_CONFIG, FAILED, OK, USAGE
from cronstable_daemon.cli.required_config import list_time_gaps, refuse_gaps, require_config
from cronstable_daemon.cli.schedule_tools import Length, parse_start
lazy from cronstable.config import ClusterConfig, Config
lazy from cronstable.config.model import Gap
lazy from cronstable_daemon.engine.claims.values import CatchUpMode
lazy from cronstable_daemon.simulator import public
lazy from cronstable_daemon.simulator import years as simulated
lazy from cronstable_daemon.simulator.public import Counts, Kind, Result, Setup

FAULTS: Final = ("kill", "pause", "partition", "clock", "store")
BACKENDS: Final = ("filesystem", "etcd", "kubernetes", "none")
NONE: Final = "none"
EACH: Final = "each"
"""The ``--backend`` value that rotates through all lease backends."""
DEFAULT_START: Final = "2026-01-01T00:00:00Z"
CALM_INTERVAL_FACTOR: Final = 2.5
"""The time between two fault-free periods, as a multiple of ``--fault-every``. It is at least an hour."""
MAX_VIOLATIONS_SHOWN: Final = 10
COARSE_THRESHOLD: Final = 1800.0
"""Simulations longer than this many seconds poll less often than a real daemon, to finish sooner."""


@click.command("simulate")
@click.option("-c", "--config", "path", metavar="PATH", default=DEFAULT_CONFIG, help="Configuration file or directory.")
@click.option("--nodes", type=click.IntRange(1, 100), default=3, show_default=True, help="Number of nodes.")
@click.option("--hours", type=click.FloatRange(0.01, 8784), default=24.0, show_default=True, help="Hours to simulate.")
@click.option("--years", type=click.FloatRange(0.0001, 1000), help="Years to simulate, by month, in two processes.")
@click.option("--seed", default="0", show_default=True, help="Any text. The same seed gives the same result.")
@click.option("--faults", default="", metavar="LIST", help=f"Faults to inject: any of {','.join(FAULTS)}, or all.")
@click.option("--fault-every", type=Length(1), default=300.0, show_default=True, help="Mean seconds between faults.")
@click.option(
    "--fault-spell", type=click.IntRange(1, 20), default=1, show_default=True, help="Maximum faults in one burst."
)
@click.option("--backend", type=click.Choice((*BACKENDS, EACH)), help="Override the configured backend.")
@click.option("--from", "start", metavar="T", default=DEFAULT_START, show_default=True, help="Simulated start time.")
@click.option("--run-seconds", type=Length(0), default=2.0, show_default=True, help="Mean run duration.")
@click.option("--failing", type=click.FloatRange(0, 1), default=0.0, show_default=True, help="Failure rate of runs.")
@click.option("--log", "log", type=click.File("w", lazy=False), metavar="FILE", help="Write every event to FILE.")
@click.option("--shrink", is_flag=True, help="Find the fewest faults that reproduce a violation.")
@click.option("--json", "as_json", is_flag=True, help="Print one JSON object.")
def simulate_command(
    path: str,
    nodes: int,
    hours: float,
    years: float | None,
    seed: str,
    faults: str,
    fault_every: float,
    fault_spell: int,
    backend: str | None,
    start: str,
    run_seconds: float,
    failing: float,
    log: TextIO | None,
    shrink: bool,
    as_json: bool,
) -> int:
    """Run the jobs of a configuration on simulated nodes and check the invariants.

    \b
    cronstable simulate -c cronstable.yaml --nodes 3 --hours 24

    The simulation uses the daemon's real state machines with simulated nodes, store, network and time. It starts no
    jobs and writes only the log.

    Exit code: 0 if every invariant held, 1 after a violation, 2 if the configuration or options cannot be simulated.
    """
    if (config := _load(path)) is None:
        return USAGE
    if backend == EACH and years is None:
        raise click.UsageError(f"--backend {EACH} is for --years: the backends take turns from month to month")
    seconds = (hours if years is None else years * 8760) * 3600
    setup = replace(
        _build_setup(config, BACKENDS[0] if backend == EACH else backend),
        kinds=_parse_faults(faults),
        start=float(parse_start(start, UTC)),
        nodes=nodes,
        seconds=seconds,
        seed=seed,
        every=fault_every,
        spell=fault_spell,
        span=max(3600.0, CALM_INTERVAL_FACTOR * fault_every),
        run_seconds=run_seconds,
        failing=failing,
        coarse=seconds > COARSE_THRESHOLD,
    )
    if years is not None:
        if log is not None or shrink:
            raise click.UsageError("--years does not support --log or --shrink; use them on the failing month alone")
        electing = [name for name in BACKENDS if name != NONE]
        backends = electing if backend == EACH else [setup.backend]
        return _simulate_years(setup, years, backends, path, as_json=as_json)
    result = public.simulate(setup)
    if log is not None:
        log.writelines(f"{line}\n" for line in result.log)
    shrunk = public.shrink(result) if shrink and result.violations else None
    if as_json:
        click.echo(json.dumps(_to_json(result, shrunk), indent=2))
    else:
        _print(result, shrunk, path)
    return FAILED if result.violations else OK


def _simulate_years(setup: Setup, years: float, backends: Sequence[str], path: str, *, as_json: bool) -> int:
    setups = simulated.split_into_months(setup, years, backends)
    done = []
    for month in simulated.run(setups, processes=2):
        done.append(month)
        click.echo(f"{len(done)} of {len(setups)} months", err=True)
        if month.violations and not as_json:
            click.echo(f"{month.violations[0]}\n  again: {_format_command(month.setup, path)}")
    counts, faults = simulated.sum_months(done)
    broken = sum(len(month.violations) for month in done)
    summary = {
        "years": years,
        "nodes": setup.nodes,
        "backends": backends,
        "seed": setup.seed,
        "faults": faults,
        "violations": broken,
        "events": sum(month.events for month in done),
        **_summarize(counts),
    }
    if as_json:
        click.echo(json.dumps(summary, indent=2))
    else:
        size = f"{years:g} cluster-year{'' if years == 1 else 's'} of {format_count(setup.nodes, 'node')}"
        click.echo(f"{size}, {' and '.join(backends)}, {format_count(faults, 'fault')}")
        _print_table(_format_counts(counts))
        click.echo("every invariant held" if not broken else f"invariants did not hold {format_count(broken, 'time')}")
    return FAILED if broken else OK


def _parse_faults(text: str) -> tuple[Kind, ...]:
    names = [name.strip() for name in text.split(",") if name.strip()]
    if names == ["all"]:
        return tuple(Kind)
    for name in names:
        if name not in FAULTS:
            raise click.UsageError(f"--faults: there is no {name!r}; choose from {', '.join(FAULTS)}, or all")
    return tuple(Kind(name) for name in dict.fromkeys(names))


def _changes_result(gap: Gap) -> bool:
    """Return True if the simulation would use a made-up value, such as a lease's length or a job's policy."""
    if gap.path == ("cluster", "backend"):
        return True
    if gap.job is None:
        return gap.is_guessed and gap.path[0] == "cluster"
    return gap.is_guessed and "report" not in gap.path


def _load(path: str) -> Config | None:
    """Load a configuration, which needs none of its secrets. If it cannot be used, say why and return None."""
    try:
        config = require_config(path, offline=True)
        gaps = list_time_gaps(config, (job.name for job in config.jobs if job.options.enabled))
        refuse_gaps(path, [*gaps, *filter(_changes_result, config.gaps)])
    except click.ClickException as error:
        error.show()
        return None
    return config


def _build_setup(config: Config, backend: str | None) -> Setup:
    """Return a simulation setup with the jobs and cluster settings of ``config``."""
    chosen = backend or _choose_backend(config.cluster)
    section: Mapping[str, object] = config.cluster.section if config.cluster is not None else {}
    configured = config.cluster.backend.name if config.cluster is not None else NONE
    catch_up = section.get("catchUp")
    given: Mapping[str, object] = catch_up if isinstance(catch_up, Mapping) else {}
    limit = given.get("limit")
    window = given.get("window")
    return Setup(
        # The simulator has no catch-up that would start what a window postpones.
        jobs=tuple(dataclasses.replace(job, windows=NO_WINDOWS) for job in config.jobs),
        rules=config.rules,
        backend=chosen,
        ttl=_get_ttl(section, chosen if configured in BACKENDS else configured),
        renew_deadline=_get_setting(section, chosen, "renewDeadlineSeconds") if chosen == "kubernetes" else None,
        retry_period=_get_setting(section, chosen, "retryPeriodSeconds") if chosen == "kubernetes" else None,
        connect_timeout=config.cluster.connect_timeout if config.cluster is not None else 10.0,
        window=float(window) if isinstance(window, int | float) else None,
        mode=CatchUpMode(str(given.get("mode", "all"))),
        limit=limit if isinstance(limit, int) else 100,
    )


def _choose_backend(cluster: ClusterConfig | None) -> str:
    if cluster is None or not cluster.elect_leader:
        return NONE
    if cluster.backend.name in BACKENDS:
        return cluster.backend.name
    if Capability.OCCURRENCE_CLAIMS in cluster.backend.capabilities:
        return "filesystem"  # the closest model: a lease is stale when it has stopped changing
    raise click.UsageError(
        f"cluster.backend {cluster.backend.name} cannot be simulated: it elects without a lease. "
        f"Simulate another backend: --backend {'|'.join(BACKENDS)}"
    )


def _get_ttl(section: Mapping[str, object], backend: str) -> float:
    """Return the backend's configured lease TTL in seconds, or 15 if it is missing or below 3."""
    value = _get_setting(section, backend, "leaseDurationSeconds" if backend == "kubernetes" else "ttl")
    return value if value is not None and value >= 3 else 15.0


def _get_setting(section: Mapping[str, object], backend: str, key: str) -> float | None:
    """Return a number from the backend's own section, or None if it is not set."""
    own = section.get(backend)
    value = own.get(key) if isinstance(own, Mapping) else None
    return float(value) if isinstance(value, int | float) else None


def _to_json(result: Result, shrunk: Result | None) -> dict[str, object]:
    """Return the result for ``--json``. Scripts rely on these keys, so never rename or remove one."""
    counts, setup = result.counts, result.setup
    return {
        "backend": setup.backend,
        "nodes": setup.nodes,
        "seconds": setup.seconds,
        "seed": setup.seed,
        "faults": len(result.plan),
        **_summarize(counts),
        "violations": [{"invariant": v.invariant, "at": round(v.at, 3), "text": v.text} for v in result.violations],
        "shrunk": None if shrunk is None else [str(fault) for fault in shrunk.plan],
        "digest": result.digest,
    }


def _summarize(counts: Counts) -> dict[str, object]:
    return {
        "due": counts.due,
        "starts": counts.starts,
        "late": counts.late,
        "retries": counts.retries,
        "waited": counts.waited,
        "duplicates": counts.duplicates,
        "misses": counts.misses,
        "skips": dict(sorted(counts.skips.items())),
        "terms": counts.terms,
        "worstTakeoverSeconds": round(counts.worst_takeover, 3),
        "worstLatenessSeconds": round(counts.worst_lateness, 3),
    }


def _print(result: Result, shrunk: Result | None, path: str) -> None:
    console = Console(highlight=False, soft_wrap=True)
    setup = result.setup
    election = "no election: every node starts every job" if setup.backend == NONE else f"backend {setup.backend}"
    console.print(
        f"{format_count(setup.nodes, 'node')}, {setup.seconds / 3600:g} h, {election}, "
        f"{format_count(len(result.plan), 'fault')}",
        style="bold",
    )
    rows = _format_counts(result.counts)
    if setup.backend == NONE:
        rows = [row for row in rows if row[0] in ("starts", "  retries", "waited")]
    _print_table(rows)
    for violation in result.violations[:MAX_VIOLATIONS_SHOWN]:
        console.print(Text(str(violation), style="red"))
    if len(result.violations) > MAX_VIOLATIONS_SHOWN:
        console.print(f"and {len(result.violations) - MAX_VIOLATIONS_SHOWN} more")
    if shrunk is not None:
        console.print("the smallest set of faults that reproduces it:", style="bold")
        for line in [*map(str, shrunk.plan), *map(str, shrunk.violations[:1])]:
            console.print(Text(f"  {line}"))
    verdict = "every invariant held" if not result.violations else "an invariant did not hold"
    console.print(Text(verdict, style="green" if not result.violations else "bold red"))
    console.print(Text(f"events {result.digest[:16]}; again: {_format_command(setup, path)}"))


def _print_table(rows: Sequence[tuple[str, str]]) -> None:
    table = Table(box=None, pad_edge=False, show_header=False)
    for label, value in rows:
        table.add_row(Text(label), Text(value, justify="right"))
    Console(highlight=False, soft_wrap=True).print(table)


def _format_counts(counts: Counts) -> Sequence[tuple[str, str]]:
    return [
        ("due", str(counts.due)),
        ("starts", str(counts.starts)),
        ("  late", str(counts.late)),
        ("  retries", str(counts.retries)),
        *([("waited", str(counts.waited))] if counts.waited else []),
        ("duplicates", str(counts.duplicates)),
        ("misses", str(counts.misses)),
        *((f"skipped {reason}", str(number)) for reason, number in sorted(counts.skips.items())),
        ("terms", str(counts.terms)),
        ("worst takeover", f"{counts.worst_takeover:.1f} s"),
        ("latest start", f"{counts.worst_lateness:.1f} s"),
    ]


def _format_command(setup: Setup, path: str) -> str:
    """Return the command line that reproduces a simulation."""
    parts = ["cronstable simulate", f"-c {path}", f"--nodes {setup.nodes}", f"--hours {setup.seconds / 3600:g}"]
    parts += [f"--seed {setup.seed}", f"--backend {setup.backend}"]
    if setup.kinds:
        parts += [f"--faults {','.join(setup.kinds)}", f"--fault-every {setup.every:g}"]
    others = (
        ("--fault-spell", setup.spell, 1),
        ("--run-seconds", setup.run_seconds, 2.0),
        ("--failing", setup.failing, 0.0),
        ("--from", datetime.fromtimestamp(setup.start, UTC).isoformat().replace("+00:00", "Z"), DEFAULT_START),
    )
    parts += [f"{name} {value}" for name, value, default in others if value != default]
    return " ".join(parts)
