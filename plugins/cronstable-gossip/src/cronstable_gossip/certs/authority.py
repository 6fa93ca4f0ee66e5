"""A CA and its certificates in a directory, made with the program ``openssl``."""

import contextlib
import ipaddress
import os
import re
import shutil
import subprocess
import tempfile
from collections.abc import Iterator, Sequence
from datetime import UTC, datetime
from pathlib import Path
from typing import Final

import click
from msgspec import Struct

from cronstable.api import EpochSeconds, Seconds, parse_expiry_times
from cronstable_gossip.certs.nodes import Node, is_address

DAY: Final = 86_400
BACKDATING: Final = DAY
"""How long before its creation a certificate is valid, so that a node whose clock is behind accepts it."""
OPENSSL_TIMEOUT: Final[Seconds] = 60.0
NEW_KEY_OPTIONS: Final = ("-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes")
_CONFIG: Final = """\
[req]
distinguished_name=policy
[ca]
default_ca=signing
[signing]
database=index
serial=ca.srl
new_certs_dir=.
unique_subject=no
default_md=default
policy=policy
x509_extensions=extensions
[policy]
commonName=supplied
[extensions]
subjectKeyIdentifier=hash
"""
_CA_EXTENSIONS: Final = "basicConstraints=critical,CA:TRUE\nkeyUsage=critical,keyCertSign,cRLSign\n"
_NODE_EXTENSIONS: Final = (
    "basicConstraints=critical,CA:FALSE\nkeyUsage=critical,digitalSignature\n"
    "extendedKeyUsage=serverAuth,clientAuth\nauthorityKeyIdentifier=keyid\n"
)


class Certificate(Struct, frozen=True):
    """The common name, alternative names and expiry of a certificate."""

    name: str
    hosts: tuple[str, ...]
    expires: EpochSeconds


@contextlib.contextmanager
def open_authority(directory: Path) -> Iterator[Authority]:
    """Create ``directory`` if necessary. On exit, discard the files that were not committed."""
    program = shutil.which("openssl")
    if program is None:
        raise click.ClickException("the program openssl is not installed; it is needed to generate the keys")
    with contextlib.ExitStack() as stack:
        stack.callback(os.umask, os.umask(0o077))
        directory.mkdir(parents=True, exist_ok=True)
        staging = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix=".incomplete-", dir=directory)))
        # A plugin's command gets no clock, so the new directory supplies the time.
        yield Authority(program, directory, staging, int(staging.stat().st_mtime))


class Authority:
    """Makes files in ``staging``, and moves them to ``directory`` on ``commit``. A failure leaves no partial file."""

    def __init__(self, program: str, directory: Path, staging: Path, now: EpochSeconds) -> None:
        self.directory = directory
        self.now = now
        self._program = program
        self._staging = staging.absolute()
        self._new: list[str] = []
        self._replacing: list[str] = []

    def read(self, name: str) -> Certificate:
        """Return the first certificate in the file ``NAME.pem``."""
        path = self._locate(f"{name}.pem")
        expires = next(parse_expiry_times(path.read_text("ascii", "replace")), None)
        if expires is None:
            raise click.ClickException(f"{path} holds no certificate; restore it from a backup")
        text = self._run("x509", "-in", str(path), "-noout", "-text")
        subject = re.search(r'Subject:.*\bCN ?= ?"?([^"\n]*)', text)
        names = re.search(r"Subject Alternative Name:.*\n(.*)", text)
        entries = re.findall(r"(DNS|IP Address):([^,\s]+)", names[1]) if names else []
        hosts = tuple(host if kind == "DNS" else str(ipaddress.ip_address(host)) for kind, host in entries)
        return Certificate(subject[1] if subject else "", hosts, int(expires))

    def read_nodes(self) -> dict[str, Certificate]:
        """Return the certificates of the nodes by name. Other files, such as a copy or a bundle of CAs, are skipped."""
        found = {}
        for path in sorted(self.directory.glob("*.pem")):
            try:
                certificate = self.read(path.stem)
            except click.ClickException:
                if path.with_suffix(".key").exists():
                    raise  # Leaving out a node would shrink the quorum.
                continue
            if certificate.name == path.stem != "ca":
                found[path.stem] = certificate
        return found

    def create(self, common_name: str, days: int) -> None:
        """Create the CA."""
        if (self.directory / "ca.key").exists():
            raise click.ClickException(
                f"{self.directory} has ca.key but no ca.pem; copy ca.pem back from a node, or name a new directory"
            )
        self._sign("ca", common_name, _CA_EXTENSIONS, self.now + days * DAY, has_key=False)
        self._new += ["ca.key", "ca.pem"]

    def add(self, nodes: Sequence[Node], expires: EpochSeconds) -> None:
        """Issue a key and a certificate for each of the new ``nodes``."""
        files = list(dict.fromkeys(f"{node.name}.{end}" for node in nodes for end in ("pem", "key")))
        if taken := [name for name in files if os.path.lexists(self.directory / name)]:
            raise click.ClickException(
                f"{self.directory} has {', '.join(taken)} already; "
                "use --renew, or delete the files that you want to replace"
            )
        for node in nodes:
            self._issue(node, expires, has_key=False)
        self._new += files

    def renew(self, nodes: Sequence[Node], expires: EpochSeconds) -> list[str]:
        """Issue new certificates for existing ``nodes``. Return the names of those whose missing key was replaced.

        A node keeps its key, so only one file changes, and that file is not secret.
        """
        new_keys = []
        for name, hosts in {node.name: node.hosts for node in nodes}.items():
            if not (self.directory / f"{name}.pem").exists():
                raise click.ClickException(f"{self.directory} has no {name}.pem; to add the node, leave out --renew")
            has_key = (self.directory / f"{name}.key").exists()
            self._issue(Node(name, hosts or self.read(name).hosts), expires, has_key=has_key)
            self._replacing.append(f"{name}.pem")
            if not has_key:
                self._new.append(f"{name}.key")
                new_keys.append(name)
        return new_keys

    def commit(self) -> None:
        """Move the finished files to the directory."""
        for name in (*self._new, *self._replacing):
            with (self._staging / name).open("ab") as file:
                os.fsync(file.fileno())
        for name in self._new:
            _move_new(self._staging / name, self.directory / name)
        for name in (*self._replacing, "ca.srl"):
            _replace(self._staging / name, self.directory / name)
        self._new, self._replacing = [], []

    def _locate(self, name: str) -> Path:
        return self._staging / name if name in self._new else self.directory.absolute() / name

    def _issue(self, node: Node, expires: EpochSeconds, *, has_key: bool) -> None:
        if not self._locate("ca.key").exists():
            raise click.ClickException(
                f"{self.directory} has ca.pem but no ca.key; restore the key, or create a new CA in another directory"
            )
        names = ",".join(f"{'IP' if is_address(host) else 'DNS'}:{host}" for host in node.all_hosts)
        self._sign(node.name, node.name, f"{_NODE_EXTENSIONS}subjectAltName={names}\n", expires, has_key=has_key)

    def _sign(self, name: str, common_name: str, extensions: str, expires: EpochSeconds, *, has_key: bool) -> None:
        """Write ``NAME.pem``, and ``NAME.key`` unless it exists. Before 3.4, only ``openssl ca`` takes exact dates."""
        (self._staging / "config").write_text(_CONFIG + extensions, encoding="utf-8")
        (self._staging / "index").touch()
        key = ("-key", str(self._locate(f"{name}.key"))) if has_key else (*NEW_KEY_OPTIONS, "-keyout", f"{name}.key")
        self._run("req", "-new", "-config", "config", *key, "-subj", f"/CN={common_name}", "-out", "request")
        if name == "ca":
            signer = ["-selfsign", "-keyfile", "ca.key"]
        else:
            signer = ["-cert", str(self._locate("ca.pem")), "-keyfile", str(self._locate("ca.key"))]
        dates = ("-startdate", _format_date(self.now - BACKDATING), "-enddate", _format_date(expires))
        files = ("-config", "config", "-in", "request", "-out", f"{name}.pem")
        self._run("ca", "-batch", "-notext", "-create_serial", *signer, *dates, *files)

    def _run(self, *arguments: str) -> str:
        try:
            done = subprocess.run(
                [self._program, *arguments],
                cwd=self._staging,
                stdin=subprocess.DEVNULL,
                capture_output=True,
                text=True,
                errors="replace",
                timeout=OPENSSL_TIMEOUT,
                check=False,
            )
        except (OSError, subprocess.TimeoutExpired) as error:
            raise click.ClickException(f"openssl did not run: {error}") from error
        if not done.returncode:
            return done.stdout
        if "CA private key do not match" in done.stderr:
            raise click.ClickException(
                f"ca.key in {self.directory} is not the key of ca.pem; restore both files from one backup"
            )
        lines = [line for line in done.stderr.splitlines() if line.strip("-.+* ") and "Using configuration" not in line]
        raise click.ClickException(
            f"openssl {arguments[0]} failed: {lines[0] if lines else 'no reason given'}; "
            f"check the files in {self.directory}, which are unchanged"
        )


def _move_new(source: Path, target: Path) -> None:
    """Move a file without overwriting one that another call has just created."""
    try:
        os.link(source, target)
    except OSError:
        if os.path.lexists(target):
            raise click.ClickException(f"{target} has appeared meanwhile; run one call at a time") from None
        source.rename(target)  # The file system has no hard links.


def _replace(source: Path, target: Path) -> None:
    """Replace a file in one step. Keep its mode and owner, because a daemon may read it in place."""
    with contextlib.suppress(FileNotFoundError, PermissionError):
        old = target.stat()
        shutil.copymode(target, source)
        if hasattr(os, "chown"):
            os.chown(source, old.st_uid, old.st_gid)
    source.replace(target)


def _format_date(time: EpochSeconds) -> str:
    return f"{datetime.fromtimestamp(time, UTC):%Y%m%d%H%M%SZ}"
