"""The command line of ``cronstable test-alert``."""

import json
import logging
import os
import socket
import sys
from collections.abc import Sequence
from functools import partial

import anyio
import click
from msgspec import to_builtins

from cronstable.config.model import Config
from cronstable.model.job import Job, Json
from cronstable.system.share_reads import ShareReads
from cronstable_daemon.cli.job_names import suggest_job
from cronstable_daemon.cli.loading import warn
from cronstable_daemon.cli.registry import DEFAULT_CONFIG, FAILED, OK
from cronstable_daemon.engine.runs.masking import SecretReader
from cronstable_daemon.loading.loaders import load_now, load_plugins_and_warn, print_findings
from cronstable_daemon.loading.shares import load_in_time
from cronstable_daemon.offline_reports.destinations import Destination, SampleBuilder, list_destinations
from cronstable_daemon.offline_reports.idle_host import IdleHost
from cronstable_daemon.offline_reports.sending import send_sample


@click.command("test-alert")
@click.argument("names", metavar="[JOB]...", nargs=-1)
@click.option("-c", "--config", "path", metavar="PATH", default=DEFAULT_CONFIG, help="The configuration to test.")
@click.option("--reporter", "reporters", metavar="NAME", multiple=True, help="Test only this reporter, such as mail.")
@click.option("--dry-run", is_flag=True, help="List the destinations, and send nothing.")
@click.option("-y", "--yes", is_flag=True, help="Run the commands of shell reporters without asking.")
@click.option("--json", "as_json", is_flag=True, help="Print one JSON list.")
def alert_test_command(
    names: Sequence[str], path: str, reporters: Sequence[str], dry_run: bool, yes: bool, as_json: bool
) -> int:
    """Send a sample through each reporter of a configuration, and print the answers. It needs no daemon.

    \b
    cronstable test-alert -c /etc/cronstable.d
    cronstable test-alert nightly-backup --reporter mail
    cronstable test-alert --dry-run

    Each destination gets one sample, however many jobs share it. With JOB, only the reporters of those jobs are tested.
    The sample is about the job or node cronstable-test-alert. It can page people. A recovery then closes its incident.
    If the destination of an alert gets groups, a sample of a group follows.

    A shell reporter runs its command. In a terminal, you are asked first.

    Exit code: 0 if every sample was delivered, 1 if one was not or there is no reporter, 2 for wrong usage.
    """
    plugins = load_plugins_and_warn(warn)
    # As in a daemon with --keep-going, a missing user or file is only a warning. The alerts matter most at that time.
    result = load_in_time(partial(load_now, path, plugins, keep_going=True), ShareReads())
    print_findings(result, "text")
    if (config := result.config) is None:
        raise click.ClickException(f"{path} cannot be used")
    notify = {} if names else config.sections.get("notify", {})
    destinations = list_destinations(_select_jobs(config, names), notify, plugins.notifiers)
    if unused := sorted(set(reporters) - {each.name for each in destinations}):
        raise click.ClickException(f"there is no reporter `{unused[0]}` to test; --dry-run lists the reporters")
    if reporters:
        destinations = [each for each in destinations if each.name in reporters]
    if not destinations:
        raise click.ClickException("there is no reporter to test; add `alert` with a `report` block to a job")
    if dry_run:
        rows = [_describe(each) for each in destinations]
        click.echo(json.dumps(rows) if as_json else "\n".join(each.describe() for each in destinations))
        return OK
    if not yes and sys.stdin.isatty():
        destinations = [each for each in destinations if each.name != "shell" or _confirm(each)]
    # A notifier logs a template that fails, and sends plain text instead.
    logging.basicConfig(format="cronstable: warning: %(message)s", level=logging.WARNING)
    return anyio.run(partial(_send_all, config, destinations, as_json=as_json))


def _select_jobs(config: Config, names: Sequence[str]) -> Sequence[Job]:
    jobs = {job.name: job for job in config.jobs}
    for name in names:
        if name not in jobs:
            raise click.ClickException(f"there is no job {name!r}{suggest_job(name, jobs)}")
    return [jobs[name] for name in dict.fromkeys(names)] or config.jobs


def _describe(destination: Destination) -> dict[str, Json]:
    users: dict[str, Json] = {key: [job.name for job in jobs] for key, jobs in destination.users.items()}
    return {"reporter": destination.name, "used_by": users}


def _confirm(destination: Destination) -> bool:
    # The command is not shown, because an expanded variable in it may be a secret.
    return click.confirm(f"Run the command of {destination.describe()}?", err=True)


async def _send_all(config: Config, destinations: Sequence[Destination], *, as_json: bool) -> int:
    """Send to one destination after the other, because several may share an incident or a rate limit."""
    host = IdleHost(config)
    rows: list[Json] = []
    code = OK
    samples = SampleBuilder(
        notify=config.sections.get("notify", {}),
        public_url=str(config.sections.get("web", {}).get("publicUrl") or ""),
        node=host.snapshot().node_name,
        hostname=socket.gethostname(),
        now=host.snapshot().at,
        run_id=host.ids.token(8),
    )
    secrets = SecretReader(
        list_sources=lambda: config.secret_sources,
        environ=os.environ,
        threads=host.threads,
        start=lambda work: None,  # Only a run reads its files in the background.
        clock=host.clock,
    )
    try:
        for destination in destinations:
            results = []
            if not as_json:
                click.echo(destination.describe())
            async for result in send_sample(destination, samples, host, secrets):
                results.append(to_builtins(result))
                if not result.ok:
                    code = FAILED
                if not as_json:
                    answer = result.answer if result.answer.isprintable() else ascii(result.answer)
                    step = "" if result.step == "sample" else f"{result.step}: "
                    click.echo(f"  {'ok' if result.ok else 'FAILED':<8}{step}{answer}")
            rows.append({**_describe(destination), "results": results})
    finally:
        with anyio.move_on_after(5, shield=True):
            await host.http.close()
    if as_json:
        click.echo(json.dumps(rows))
    return code
