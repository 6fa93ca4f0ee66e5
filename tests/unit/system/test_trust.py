"""A variable adds CAs to the system's, in a context and in the exported file alike."""

import shutil
import ssl
import subprocess
from contextlib import suppress

import pytest
import trustme

from cronstable.api import TlsFiles, TlsLoader, explain_connection_error, export_system_cas, load_system_cas
from cronstable.system.tls import trust
from cronstable.testing.clock import VirtualClock, run_virtual
from cronstable.testing.host import FakeHost

SYSTEM, COMPANY, STRANGER = trustme.CA(), trustme.CA(), trustme.CA()


def load_export(**options):
    return ssl.create_default_context(cafile=export_system_cas(**options))


def load_as_a_library():
    with pytest.MonkeyPatch.context() as patch:
        for name in "VERIFY_X509_STRICT", "create_default_context":
            patch.setattr(ssl, name, getattr(ssl, name))  # The context restores it.
        trust.share_trust_with_libraries()
        return ssl.create_default_context()


each_form = pytest.mark.parametrize("load", [load_system_cas, load_export])


@pytest.fixture(autouse=True)
def system_without_cas(tmp_path, monkeypatch):
    for name in ("SSL_CERT_FILE", "SSL_CERT_DIR", "REQUESTS_CA_BUNDLE", "CURL_CA_BUNDLE"):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setattr(trust, "SYSTEM_BUNDLES", (str(tmp_path / "absent.pem"), str(tmp_path / "distribution.pem")))
    real = ssl.get_default_verify_paths
    paths = {"openssl_cafile": str(tmp_path / "system.pem"), "openssl_capath": str(tmp_path / "system")}
    monkeypatch.setattr(ssl, "get_default_verify_paths", lambda: real()._replace(**paths))


def write(authority, path):
    """Write a file, or a folder if the name has no suffix."""
    if path.suffix:
        authority.cert_pem.write_to_path(path)
    elif shutil.which("openssl"):
        path.mkdir()
        authority.cert_pem.write_to_path(path / "ca.pem")
        subprocess.run(["openssl", "rehash", path], check=True)
    else:
        pytest.skip("needs openssl: apt-get install openssl")
    return str(path)


def find_fault(context, authority, name="db.test"):
    """Return the client's error in a handshake, or None."""
    serving, up, down = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), ssl.MemoryBIO(), ssl.MemoryBIO()
    authority.issue_cert(name).configure_cert(serving)
    client = context.wrap_bio(down, up, server_hostname="db.test")
    for side in client, serving.wrap_bio(up, down, server_side=True):
        with suppress(ssl.SSLWantReadError):
            side.do_handshake()
    try:
        return client.do_handshake()
    except ssl.SSLCertVerificationError as error:
        return error


def list_trusted(context):
    return [each for each in (SYSTEM, COMPANY, STRANGER) if find_fault(context, each) is None]


@each_form
@pytest.mark.parametrize("system", ["system.pem", "system"])
@pytest.mark.parametrize(("variable", "name"), [("SSL_CERT_FILE", "company.pem"), ("SSL_CERT_DIR", "company")])
def test_a_variable_only_adds_trust(load, system, variable, name, tmp_path, monkeypatch):
    write(SYSTEM, tmp_path / system)
    monkeypatch.setenv(variable, write(COMPANY, tmp_path / name))
    context = load()
    assert list_trusted(context) == [SYSTEM, COMPANY]
    assert "mismatch" in str(find_fault(context, SYSTEM, "other.test"))


@pytest.mark.parametrize("load", [load_system_cas, load_export, load_as_a_library])
def test_a_python_with_its_own_cas_trusts_those_of_the_distribution_too(load, tmp_path):
    write(SYSTEM, tmp_path / "system.pem")
    write(COMPANY, tmp_path / "distribution.pem")
    context = load()
    assert list_trusted(context) == [SYSTEM, COMPANY]
    assert "mismatch" in str(find_fault(context, COMPANY, "other.test"))


@each_form
def test_the_variable_of_requests_comes_with_certifi(load, tmp_path, monkeypatch):
    write(SYSTEM, tmp_path / "system.pem")
    monkeypatch.setenv("REQUESTS_CA_BUNDLE", write(COMPANY, tmp_path / "company.pem"))
    assert list_trusted(load()) == [SYSTEM]
    assert list_trusted(load(with_certifi=True)) == [SYSTEM, COMPANY]


@each_form
@pytest.mark.parametrize("text", [None, "", "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n"])
def test_an_unusable_file_takes_no_trust_away(load, text, tmp_path, monkeypatch):
    write(SYSTEM, tmp_path / "system.pem")
    if text is not None:
        (tmp_path / "bad.pem").write_text(text)
    monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "bad.pem"))
    assert list_trusted(load()) == [SYSTEM]


@pytest.mark.parametrize("has_memfd", [True, False])
def test_the_export_is_written_again_only_after_a_change(has_memfd, tmp_path, monkeypatch):
    if has_memfd:
        monkeypatch.delattr("tempfile.TemporaryFile")
    else:
        monkeypatch.setattr("ctypes.CDLL", lambda _: object())
    write(trustme.CA(), tmp_path / "system.pem")
    monkeypatch.setenv("SSL_CERT_FILE", write(STRANGER, tmp_path / "company.pem"))
    assert export_system_cas() == export_system_cas()
    write(COMPANY, tmp_path / "company.pem")
    assert list_trusted(load_export()) == [COMPANY]


def test_a_failed_verification_names_the_cas(tmp_path, monkeypatch):
    system = write(SYSTEM, tmp_path / "system.pem")
    monkeypatch.setenv("SSL_CERT_FILE", f"{tmp_path}/typo")
    error = find_fault(load_system_cas(), COMPANY)
    for text in str(error), explain_connection_error(error):
        assert f"trusted CAs: the system's ({system}), SSL_CERT_FILE={tmp_path}/typo (cannot be read)" in text


def test_a_configured_ca_replaces_the_others(tmp_path, monkeypatch):
    write(SYSTEM, tmp_path / "system.pem")
    monkeypatch.setenv("SSL_CERT_FILE", write(STRANGER, tmp_path / "stranger.pem"))
    ca = write(COMPANY, tmp_path / "company.pem")
    context = run_virtual(TlsLoader(TlsFiles(ca=ca), FakeHost(VirtualClock()), "store").get_context)
    assert list_trusted(context) == [COMPANY]
    assert str(find_fault(context, SYSTEM)).endswith(f"trusted CAs: only {ca}")
