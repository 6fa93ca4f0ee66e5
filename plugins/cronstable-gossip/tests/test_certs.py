"""``cronstable certs`` creates certificates that the backend can use."""

import re
import shutil
import ssl
import stat
import subprocess
import time
from pathlib import Path

import click
import pytest
import trustme
from click.testing import CliRunner, Result
from cronstable_gossip import certs as module
from cronstable_gossip.certificates import load
from cronstable_gossip.certs.authority import DAY, open_authority
from cronstable_gossip.certs.nodes import Node
from cronstable_gossip.settings import TlsFiles

from cronstable.api import parse_expiry_times

pytestmark = pytest.mark.slow


def run(*arguments: str | Path) -> Result:
    return CliRunner().invoke(module.certs, [str(argument) for argument in arguments])


def files(directory: Path, name: str) -> TlsFiles:
    return TlsFiles(str(directory / "ca.pem"), str(directory / f"{name}.pem"), str(directory / f"{name}.key"))


def test_certificates_load_and_verify_for_their_host_names(tmp_path: Path) -> None:
    done = run(tmp_path, "cron-a=cron-a.internal,::1", "cron-b")
    assert done.exit_code == 0, done.output
    assert "for trying out only" in done.output
    server, client = load(files(tmp_path, "cron-a")).server, load(files(tmp_path, "cron-b")).client
    for name in ("cron-a", "cron-a.internal", "localhost", "127.0.0.1", "::1"):
        perform_handshake(server, client, name)
    with pytest.raises(ssl.SSLCertVerificationError):
        perform_handshake(server, client, "cron-b")
    assert {path.name for path in tmp_path.iterdir()} == {
        *("ca.pem", "ca.key", "ca.srl", "cron-a.pem", "cron-a.key", "cron-b.pem", "cron-b.key")
    }


def perform_handshake(server: ssl.SSLContext, client: ssl.SSLContext, name: str) -> None:
    """Perform a TLS handshake in memory."""
    a, b = ssl.MemoryBIO(), ssl.MemoryBIO()
    sides = [
        client.wrap_bio(a, b, server_hostname=name),
        server.wrap_bio(b, a, server_side=True),
    ]
    for _ in range(4):
        for side in sides:
            try:
                side.do_handshake()
            except ssl.SSLWantReadError:
                continue


def test_keys_are_readable_only_by_their_owner(tmp_path: Path) -> None:
    assert run(tmp_path, "a").exit_code == 0
    for key in ("ca.key", "a.key"):
        assert stat.S_IMODE((tmp_path / key).stat().st_mode) == 0o600


def test_a_second_call_uses_the_ca_and_overwrites_nothing(tmp_path: Path) -> None:
    assert run(tmp_path, "a").exit_code == 0
    authority = (tmp_path / "ca.pem").read_bytes()
    assert run(tmp_path, "b", "--days", "3").exit_code == 0
    assert (tmp_path / "ca.pem").read_bytes() == authority
    (first,), (second,) = (list(parse_expiry_times((tmp_path / f"{n}.pem").read_text())) for n in "ab")
    assert 26 * 86_400 < first - second < 28 * 86_400
    again = run(tmp_path, "a")
    assert again.exit_code == 1
    assert "a.pem, a.key already" in again.output


@pytest.mark.parametrize("node", ["", "=b", "ca", "a b", "a/b", "-a", "a=b;c", "a=DNS:x\n"])
def test_a_bad_name_is_refused_before_anything_is_made(tmp_path: Path, node: str) -> None:
    done = run(tmp_path / "new", "--", node)
    assert done.exit_code == 1
    assert not (tmp_path / "new").exists()


def test_missing_openssl_is_reported(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PATH", str(tmp_path))
    done = run(tmp_path, "a")
    assert done.exit_code == 1
    assert "openssl is not installed" in done.output


def test_an_unwritable_directory_is_reported_with_a_remedy(tmp_path: Path) -> None:
    (tmp_path / "file").write_text("")
    done = run(tmp_path / "file/below", "a")
    assert done.exit_code == 1, done.output
    assert isinstance(done.exception, SystemExit), "no traceback"
    assert done.output.startswith(f"Error: {tmp_path / 'file/below'}: "), done.output
    assert "name a directory that you can write to" in done.output


def read_expiry(directory, name):
    return next(parse_expiry_times((directory / f"{name}.pem").read_text()))


def count_days_left(directory, name):
    return round((read_expiry(directory, name) - time.time()) / DAY)


def read_all(directory):
    return {path.name: path.read_bytes() for path in directory.iterdir()}


def create_production_ca(directory, days_left):
    """Create a CA of 100 days, with the node ``a``, so long ago that ``days_left`` remain."""
    with open_authority(directory) as authority:
        authority.now -= (100 - days_left) * DAY
        authority.create(module.PRODUCTION_CA, 100)
        authority.add([Node("a", ())], authority.now + 10 * DAY)
        authority.commit()


def connect_strictly(server_files, client_files, host):
    """Perform a handshake with the checks that Python applies by default."""
    server, client = load(server_files).server, load(client_files).client
    for context in (server, client):
        context.verify_flags |= ssl.VERIFY_X509_STRICT | ssl.VERIFY_X509_PARTIAL_CHAIN
    perform_handshake(server, client, host)


@pytest.mark.parametrize(
    ("options", "ca_days", "node_days"),
    [
        ((), 30, 30),
        (("--days", "90"), 90, 90),
        (("--production",), 3650, 1095),
        (("--production", "--days=7"), 3650, 7),
    ],
)
def test_certificates_last_as_documented_and_pass_strict_checks(tmp_path, options, ca_days, node_days):
    assert run(tmp_path, "a", *options).exit_code == 0
    assert (count_days_left(tmp_path, "ca"), count_days_left(tmp_path, "a")) == (ca_days, node_days)
    connect_strictly(files(tmp_path, "a"), files(tmp_path, "a"), "a")


def test_a_node_whose_clock_is_behind_accepts_new_certificates(tmp_path):
    run(tmp_path, "a", "--production")
    command = ["openssl", "verify", "-attime", str(int(time.time()) - 3600), "-CAfile", "ca.pem", "a.pem"]
    assert subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False).stdout == "a.pem: OK\n"


def test_the_section_lists_every_node_and_is_all_that_goes_to_stdout(tmp_path):
    first = run(tmp_path, "--production", "a", "b=b.internal,10.0.0.2")
    assert "ca.key belongs on no node" in first.stderr
    assert 'listen: "*:8443"' in first.stdout, "a name may have only an IPv6 address"
    assert "the section has 2 nodes; use an odd number" in first.stderr
    shutil.copy(tmp_path / "a.pem", tmp_path / "a-old.pem")
    (tmp_path / "notes.pem").write_text("")
    added = run(tmp_path, "c=2001:db8::3")
    assert "Warning" not in added.stderr
    assert count_days_left(tmp_path, "c") == 1095
    assert added.stdout.splitlines() == [
        "cluster:",
        '  listen: "*:8443"',
        "  tls: {ca: /etc/cronstable/ca.pem, cert: /etc/cronstable/node.pem, key: /etc/cronstable/node.key}",
        "  electLeader: true",
        "  peers:",
        '    - host: "a:8443"  # a',
        '    - host: "b.internal:8443"  # b',
        '    - host: "[2001:db8::3]:8443"  # c',
    ]
    (tmp_path / "ca.key").unlink()
    before, listed = read_all(tmp_path), run(tmp_path)
    assert (listed.stdout, read_all(tmp_path)) == (added.stdout, before)
    assert re.findall(r"(\w+).pem expires on", listed.stderr) == ["ca", "a", "b", "c"]


def test_nodes_with_the_same_host_cause_a_warning(tmp_path):
    assert "2 nodes have the host 10.0.0.1" in run(tmp_path, "--production", "a=10.0.0.1", "b=10.0.0.1", "c").stderr


def test_a_renewal_changes_only_the_certificate_and_keeps_its_hosts_and_mode(tmp_path):
    created = run(tmp_path, "--production", "--days=1", "a=10.0.0.1,a.internal,::1", "b")
    (tmp_path / "a.pem").chmod(0o644)
    before = read_all(tmp_path)
    assert run(tmp_path, "--renew", "a").stdout == created.stdout
    assert {name for name, content in read_all(tmp_path).items() if content != before[name]} == {"a.pem", "ca.srl"}
    assert count_days_left(tmp_path, "a") == 1095
    assert stat.S_IMODE((tmp_path / "a.pem").stat().st_mode) == 0o644
    for host in ("10.0.0.1", "a.internal", "::1", "a"):
        connect_strictly(files(tmp_path, "a"), files(tmp_path, "b"), host)


def test_a_renewal_takes_new_hosts_and_replaces_a_missing_key(tmp_path):
    run(tmp_path, "--production", "a=10.0.0.1")
    (tmp_path / "a.key").unlink()
    done = run(tmp_path, "--renew", "a=10.0.0.9")
    assert "a: a.key as node.key, a.pem as node.pem" in done.stderr
    assert '"10.0.0.9:8443"' in done.stdout
    connect_strictly(files(tmp_path, "a"), files(tmp_path, "a"), "10.0.0.9")
    with pytest.raises(ssl.SSLCertVerificationError):
        connect_strictly(files(tmp_path, "a"), files(tmp_path, "a"), "10.0.0.1")


@pytest.mark.parametrize("arguments", [("b",), ("--renew", "a")])
def test_no_certificate_outlives_its_ca(tmp_path, arguments):
    create_production_ca(tmp_path, days_left=5)
    done = run(tmp_path, *arguments)
    assert read_expiry(tmp_path, arguments[-1]) == read_expiry(tmp_path, "ca")
    assert "Warning: the CA expires on" in done.stderr
    assert "1 certificate for 5 days" in done.stderr


def test_a_ca_from_elsewhere_signs_too(tmp_path):
    ca = trustme.CA(key_type=trustme.KeyType.RSA)
    ca.cert_pem.write_to_path(tmp_path / "ca.pem")
    ca.private_key_pem.write_to_path(tmp_path / "ca.key")
    assert run(tmp_path, "a").exit_code == 0
    assert count_days_left(tmp_path, "a") == 30
    connect_strictly(files(tmp_path, "a"), files(tmp_path, "a"), "a")


def test_nodes_that_trust_two_cas_accept_the_certificates_of_both(tmp_path):
    for name in ("old", "new"):
        run(tmp_path / name, "--production", "a")
    with pytest.raises(ssl.SSLCertVerificationError):
        connect_strictly(files(tmp_path / "old", "a"), files(tmp_path / "new", "a"), "a")
    both = b"".join((tmp_path / name / "ca.pem").read_bytes() for name in ("old", "new"))
    for name in ("old", "new"):
        (tmp_path / name / "ca.pem").write_bytes(both)
    connect_strictly(files(tmp_path / "old", "a"), files(tmp_path / "new", "a"), "a")
    connect_strictly(files(tmp_path / "new", "a"), files(tmp_path / "old", "a"), "a")


@pytest.mark.parametrize(
    ("days_left", "damage", "arguments", "message"),
    [
        (-1, "", ["b"], "expired on .*; create a new CA in another directory"),
        (-1, "", ["--renew", "a"], "expired on"),
        (50, "rm ca.key", ["b"], "no ca.key; restore the key"),
        (50, "rm ca.pem", ["b"], "has ca.key but no ca.pem"),
        (50, "rm ca.pem", ["--renew", "a"], "has no ca.pem"),
        (50, "cp a.key ca.key", ["b"], "is not the key of ca.pem"),
        (50, "echo > ca.key", ["b"], "openssl ca failed: .*CA private key"),
        (50, "echo > ca.pem", ["b"], "ca.pem holds no certificate"),
        (50, "echo > a.pem", [], "a.pem holds no certificate"),
        (50, "echo > a.key", ["--renew", "a"], "openssl req failed: .*a.key"),
        (50, "", ["b", "a"], "a.pem, a.key already; use --renew"),
        (50, "", ["--renew", "a", "b"], "no b.pem; to add the node"),
        (50, "", ["b=b:8443"], "not a host name or an IP address"),
    ],
)
def test_a_refused_call_changes_no_file(tmp_path, days_left, damage, arguments, message):
    create_production_ca(tmp_path, days_left)
    subprocess.run(damage, shell=True, cwd=tmp_path, check=True)
    before = read_all(tmp_path)
    done = run(tmp_path, *arguments)
    assert (done.exit_code, done.stdout) == (1, "")
    assert re.search(message, done.stderr)
    assert read_all(tmp_path) == before


@pytest.mark.parametrize("nodes", ["a=a:8443", "a=10.0.0.256", "a=a..b", "a=b-", "a:b", "a a=b", "a" * 65, "a=[::1]"])
def test_production_refuses_a_host_that_cannot_work(tmp_path, nodes):
    done = run(tmp_path / "new", "--production", *nodes.split())
    assert (done.exit_code, done.stderr[:7]) == (1, "Error: ")
    assert not (tmp_path / "new").exists()


def test_production_refuses_a_ca_for_trying_out(tmp_path):
    run(tmp_path, "a")
    assert "only for trying out; name a new directory" in run(tmp_path, "--production", "b").stderr


def test_nodes_are_required_without_a_ca(tmp_path):
    assert run(tmp_path / "new").exit_code == 2
    assert not (tmp_path / "new").exists()


def test_a_ca_that_another_call_has_just_created_is_kept(tmp_path):
    with open_authority(tmp_path) as authority:
        authority.create("late", 1)
        run(tmp_path, "a")
        with pytest.raises(click.ClickException, match="has appeared meanwhile"):
            authority.commit()
    assert run(tmp_path, "b").exit_code == 0
    connect_strictly(files(tmp_path, "a"), files(tmp_path, "b"), "a")
