"""The ``cronstable certs`` command, which creates a CA, and issues and renews the certificates of nodes."""

from collections.abc import Sequence
from datetime import UTC, datetime
from pathlib import Path
from typing import Final

import click

from cronstable.api import EpochSeconds
from cronstable_gossip.certs.authority import DAY, Authority, Certificate, open_authority
from cronstable_gossip.certs.nodes import Node, check_for_production, find_peer_problems, format_section, parse_node

DEFAULT_DAYS: Final = 30
PRODUCTION_DAYS: Final = 3 * 365
PRODUCTION_CA_DAYS: Final = 10 * 365
TRIAL_CA: Final = "cronstable try-out CA, not for production"
PRODUCTION_CA: Final = "cronstable cluster CA"
"""The start of a production CA's name. Later calls recognise the CA by it."""


@click.command("certs")
@click.argument("directory", type=click.Path(path_type=Path, file_okay=False))
@click.argument("nodes", nargs=-1)
@click.option("--production", is_flag=True, help="Create a CA for ten years. Later calls need not repeat this.")
@click.option("--renew", is_flag=True, help="Replace the certificates of NODES, and keep their keys and hosts.")
@click.option(
    "--days",
    type=click.IntRange(1, PRODUCTION_CA_DAYS),
    help=f"Validity in days.  [default: {DEFAULT_DAYS}, or {PRODUCTION_DAYS} in production]",
)
def certs(directory: Path, nodes: tuple[str, ...], production: bool, renew: bool, days: int | None) -> None:
    """Create a CA and certificates for the NODES of a gossip cluster in DIRECTORY.

    A node is NAME or NAME=HOST,HOST, listing the names or addresses that peers connect to. NAME, localhost and
    127.0.0.1 are always included. An existing CA is reused, and no certificate outlives it. Only --renew overwrites a
    file. All keys, including the CA's, stay in DIRECTORY and are readable only by you.

    Without --production, a new CA is only for trying out. In production, the command prints the `cluster` section for
    all nodes in DIRECTORY. Without NODES, it changes nothing and also lists when each certificate expires.

    \b
      cronstable certs --production ca node-a=10.0.0.1 node-b=10.0.0.2 node-c=10.0.0.3
      cronstable certs ca node-d=10.0.0.4 node-e=10.0.0.5
      cronstable certs --renew ca node-a
    """
    wanted = [parse_node(text) for text in nodes]
    has_ca = (directory / "ca.pem").exists()
    if not wanted and (renew or not has_ca):
        raise click.UsageError("Missing argument 'NODES...'.")
    if renew and not has_ca:
        raise click.ClickException(f"{directory} has no ca.pem; name the directory in which you created the CA")
    if production:
        check_for_production(wanted)
    try:
        with open_authority(directory) as authority:
            if has_ca and _is_production(authority, requested=production):
                production = True
                check_for_production(wanted)
            days = days or (PRODUCTION_DAYS if production else DEFAULT_DAYS)
            if not wanted:
                _print_expiries(authority)
            else:
                if not has_ca:
                    _create_ca(authority, days, production=production)
                _issue(authority, wanted, days, renew=renew, production=production)
            if production:
                _print_section(authority)
    except OSError as error:
        path, why = error.filename or directory, error.strerror or str(error)
        raise click.ClickException(f"{path}: {why}; name a directory that you can write to or create") from error


def _is_production(authority: Authority, *, requested: bool) -> bool:
    name = authority.read("ca").name
    if requested and name == TRIAL_CA:
        raise click.ClickException(f"the CA in {authority.directory} is only for trying out; name a new directory")
    return requested or name.startswith(PRODUCTION_CA)


def _create_ca(authority: Authority, days: int, *, production: bool) -> None:
    if production:
        # The time tells two CAs apart while one replaces the other.
        authority.create(f"{PRODUCTION_CA} {_format_time(authority.now)}", PRODUCTION_CA_DAYS)
    else:
        authority.create(TRIAL_CA, days)


def _issue(authority: Authority, wanted: Sequence[Node], days: int, *, renew: bool, production: bool) -> None:
    """Issue or renew the certificates, and say what to do with them."""
    directory, ca_expires = authority.directory, authority.read("ca").expires
    remedy = "create a new CA in another directory, as docs/reference/backends.md#certificates describes"
    if ca_expires <= authority.now:
        raise click.ClickException(f"the CA in {directory} expired on {_format_time(ca_expires)}; {remedy}")
    expires = min(authority.now + days * DAY, ca_expires)
    if renew:
        new_keys = authority.renew(wanted, expires)
    else:
        authority.add(wanted, expires)
        new_keys = [node.name for node in wanted]
    authority.commit()

    granted = round((expires - authority.now) / DAY)
    if granted < days:
        _tell(f"Warning: the CA expires on {_format_time(ca_expires)}, and the certificates with it.")
        _tell(f"Before then, {remedy}.")
    made = f"{len(wanted)} certificate{'' if len(wanted) == 1 else 's'} for {granted} day{'' if granted == 1 else 's'}"
    if not production:
        click.echo(f"{made} in {directory}, for trying out only. For each node:\n")
        where = directory.absolute()
        for node in wanted:
            click.echo(f"  tls: {{ca: {where}/ca.pem, cert: {where}/{node.name}.pem, key: {where}/{node.name}.key}}")
        _tell("\nFor a cluster that you keep, use --production and a new directory.")
        return
    _tell(f"{made} in {directory}, valid until {_format_time(expires)}. Copy to /etc/cronstable on each node:")
    for name in (node.name for node in wanted):
        key = f"{name}.key as node.key, " if name in new_keys else ""
        _tell(f"  {name}: {'' if renew else 'ca.pem, '}{key}{name}.pem as node.pem")
    _tell(f"{directory / 'ca.key'} belongs on no node, because its holder can join the cluster.")
    _tell(f"Keep {directory} on your own machine, with a backup. You need it to add a node or renew a certificate.")


def _print_expiries(authority: Authority) -> None:
    found: dict[str, Certificate] = {"ca": authority.read("ca"), **authority.read_nodes()}
    for name, certificate in found.items():
        verb = "expires" if certificate.expires > authority.now else "expired"
        _tell(f"{name}.pem {verb} on {_format_time(certificate.expires)}")


def _print_section(authority: Authority) -> None:
    members = [Node(name, certificate.hosts) for name, certificate in authority.read_nodes().items()]
    for problem in find_peer_problems(members):
        _tell(f"Warning: {problem}.")
    click.echo(format_section(members))


def _tell(text: str) -> None:
    """Print to stderr, so that stdout can be saved as a configuration file."""
    click.echo(text, err=True)


def _format_time(time: EpochSeconds) -> str:
    return f"{datetime.fromtimestamp(time, UTC):%Y-%m-%d %H:%M:%S} UTC"
