"""The ``cronstable certs`` command, which runs ``openssl`` to create a test CA and node certificates."""

from __future__ import annotations

import ipaddress
import os
import shutil
import subprocess
from collections.abc import Sequence
from pathlib import Path
from typing import Final

import click

DEFAULT_DAYS: Final = 30
OPENSSL_TIMEOUT: Final = 60.0
NEW_KEY_OPTIONS: Final = ("-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes")
_CA_CONFIG: Final = (
    "[req]\ndistinguished_name=dn\nx509_extensions=ext\nprompt=no\n[dn]\nCN=cronstable try-out CA, not for production\n"
    "[ext]\nbasicConstraints=critical,CA:TRUE\nkeyUsage=critical,keyCertSign,cRLSign\nsubjectKeyIdentifier=hash\n"
)


@click.command("certs")
@click.argument("directory", type=click.Path(path_type=Path, file_okay=False))
@click.argument("nodes", nargs=-1, required=True)
@click.option("--days", type=click.IntRange(1, 365), default=DEFAULT_DAYS, show_default=True, help="Validity in days.")
def certs(directory: Path, nodes: tuple[str, ...], days: int) -> None:
    """Create a test CA and certificates for NODES in DIRECTORY, to try out a gossip cluster.

    A node is NAME or NAME=HOST,HOST, listing the names or addresses that peers connect to. localhost and 127.0.0.1 are
    always included. An existing CA is reused, and no file is overwritten. All keys, including the CA's, stay in
    DIRECTORY and are readable only by you. Do not use these certificates in production.
    """
    program = shutil.which("openssl")
    if program is None:
        raise click.ClickException("the program openssl is not installed; it is needed to generate the keys")
    wanted = [_parse_node(text) for text in nodes]
    os.umask(0o077)
    try:
        _create_certificates(program, directory, wanted, days)
    except OSError as error:
        path, why = error.filename or directory, error.strerror or str(error)
        raise click.ClickException(f"{path}: {why}; name a directory that you can write to or create") from error
    made = f"{len(wanted)} certificate{'' if len(wanted) == 1 else 's'} for {days} day{'' if days == 1 else 's'}"
    click.echo(f"{made} in {directory}, for trying out only. For each node:\n")
    for name, _ in wanted:
        where = directory.absolute()
        click.echo(f"  tls: {{ca: {where}/ca.pem, cert: {where}/{name}.pem, key: {where}/{name}.key}}")


def _create_certificates(
    program: str, directory: Path, wanted: Sequence[tuple[str, tuple[str, ...]]], days: int
) -> None:
    directory.mkdir(parents=True, exist_ok=True)
    files = [directory / f"{name}.{end}" for name, _ in wanted for end in ("pem", "key")]
    taken = [path.name for path in files if path.exists()]
    if taken:
        raise click.ClickException(
            f"{directory} has {', '.join(taken)} already; delete the files that you want to replace"
        )
    if not (directory / "ca.pem").exists():
        (directory / "ca.cnf").write_text(_CA_CONFIG, encoding="utf-8")
        out = ("-config", "ca.cnf", "-keyout", "ca.key", "-out", "ca.pem")
        _run_openssl(program, ["req", "-x509", *NEW_KEY_OPTIONS, "-days", str(days), *out], directory)
        (directory / "ca.cnf").unlink()
    for name, hosts in wanted:
        _issue(program, directory, name, hosts, days)


def _parse_node(text: str) -> tuple[str, tuple[str, ...]]:
    name, _, more = text.partition("=")
    hosts = (name, "localhost", "127.0.0.1", *(host for host in more.split(",") if host))
    for part in hosts:
        if not part or not part.isascii() or any(not (c.isalnum() or c in ".-:_") for c in part) or part[0] in ".-":
            raise click.ClickException(f"`{text}` is not NAME or NAME=HOST,HOST")
    if name in ("ca", ""):
        raise click.ClickException(f"a node cannot be called `{name}` here")
    return name, tuple(dict.fromkeys(hosts))


def _issue(program: str, directory: Path, name: str, hosts: Sequence[str], days: int) -> None:
    extensions = directory / f"{name}.ext"
    extensions.write_text(
        f"basicConstraints=critical,CA:FALSE\nkeyUsage=critical,digitalSignature\n"
        f"extendedKeyUsage=serverAuth,clientAuth\nsubjectAltName={','.join(map(_format_alt_name, hosts))}\n",
        encoding="utf-8",
    )
    request = f"{name}.csr"
    subject = ("-subj", f"/CN={name}")
    _run_openssl(program, ["req", *NEW_KEY_OPTIONS, *subject, "-keyout", f"{name}.key", "-out", request], directory)
    signing = ("-CA", "ca.pem", "-CAkey", "ca.key", "-CAcreateserial", "-days", str(days), "-extfile", extensions.name)
    _run_openssl(program, ["x509", "-req", "-in", request, *signing, "-out", f"{name}.pem"], directory)
    extensions.unlink()
    (directory / request).unlink()


def _format_alt_name(host: str) -> str:
    try:
        ipaddress.ip_address(host)
    except ValueError:
        return f"DNS:{host}"
    return f"IP:{host}"


def _run_openssl(program: str, arguments: Sequence[str], directory: Path) -> None:
    try:
        done = subprocess.run(
            [program, *arguments],
            cwd=directory,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=OPENSSL_TIMEOUT,
            check=False,
        )
    except (OSError, subprocess.TimeoutExpired) as error:
        raise click.ClickException(f"openssl did not run: {error}") from error
    if done.returncode:
        last = done.stderr.strip().splitlines()[-1:] or ["no reason given"]
        raise click.ClickException(f"openssl {arguments[0]} failed: {last[0]}")
