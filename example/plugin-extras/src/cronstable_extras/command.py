"""A subcommand, written as an ordinary click command. Its return value is the exit code."""

from collections import Counter
from typing import BinaryIO

import click
import yaml


@click.command("extras-teams")
@click.argument("file", type=click.File("rb"))
def teams(file: BinaryIO) -> int:
    """Count the jobs of each team in FILE."""
    jobs = (yaml.safe_load(file) or {}).get("jobs") or []
    for team, count in sorted(Counter(job.get("extrasTeam", "nobody") for job in jobs).items()):
        click.echo(f"{team}: {count}")
    return 0
