"""Decides which CAs a client trusts. A variable adds to the system's CAs, and a configured ``ca`` replaces them.

OpenSSL's own rule differs: there, ``SSL_CERT_FILE`` replaces the system's file, and ``SSL_CERT_DIR`` its folder.
"""

import os
import re
import ssl
from collections.abc import Iterator
from contextlib import suppress
from functools import cache
from pathlib import Path
from typing import Any, Final

lazy import certifi

from cronstable.system.unnamed_file import open_unnamed_file

UNKNOWN_ISSUER: Final = frozenset({2, 18, 19, 20, 21})
"""OpenSSL's codes for a certificate that leads to no trusted CA."""

SYSTEM_BUNDLES: Final = (
    "/etc/ssl/certs/ca-certificates.crt",  # Debian, Ubuntu, Alpine, Arch
    "/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem",  # Red Hat, Fedora
    "/etc/ssl/ca-bundle.pem",  # SUSE
)
"""Where a system keeps its CAs. A Python with its own OpenSSL, such as conda-forge's, knows only its own copy."""

_UNUSABLE: Final = (FileNotFoundError, NotADirectoryError, IsADirectoryError, PermissionError, ssl.SSLError)
"""The errors for which a source is skipped. Others, such as the limit of open files, may be gone at the next try."""

_create_python_context: Final = ssl.create_default_context
"""Python's own function. An import of it could be lazy, and would then find our replacement."""

_CERTIFICATE: Final = re.compile(rb"-----BEGIN [A-Z0-9 ]*CERTIFICATE-----[^-]+-----END [A-Z0-9 ]*CERTIFICATE-----")
_HASHED_NAME: Final = "[0-9a-f]" * 8 + ".[0-9]*"
"""The names that ``openssl rehash`` gives. OpenSSL ignores the other files of a folder."""


def load_system_cas(*, with_certifi: bool = False) -> ssl.SSLContext:
    """Return a context that trusts the system's CAs, and those of ``SSL_CERT_FILE`` and ``SSL_CERT_DIR``.

    ``with_certifi`` adds what Python's HTTP libraries trust: certifi, ``REQUESTS_CA_BUNDLE`` and ``CURL_CA_BUNDLE``.
    The context verifies the chain and the host name. This blocks. Raise ``OSError`` at the limit of open files.
    """
    context = _create_context(None, describe_cas(with_certifi=with_certifi))
    _add_cas(context, with_certifi)
    return context


def share_trust_with_libraries() -> None:
    """Make the TLS contexts that libraries build for themselves follow the rules of ``load_system_cas``.

    Python's strict mode is off, and the default CAs are ours. Chains and host names are still verified.
    This affects the whole process, so only its entry point may call it, before it imports such a library.
    """
    # Apprise takes no context. Its services call urllib3 or ssl, and neither has a setting for this.
    ssl.create_default_context = _create_library_context
    # urllib3 copies this name at its import.
    ssl.VERIFY_X509_STRICT = ssl.VERIFY_DEFAULT  # type: ignore[misc]  # it is declared as final


def load_ca_file(path: str) -> ssl.SSLContext:
    """Return a context that trusts only the CAs of one file. This blocks. Raise ``OSError`` if it is unusable."""
    return _create_context(path, describe_cas(path))


def export_system_cas(*, with_certifi: bool = False) -> str:
    """Return the path of one file with the CAs of ``load_system_cas``, for a library that takes no context.

    The path is valid only in this process. This blocks. Raise ``OSError`` if there are no CAs.
    """
    certificates: set[bytes] = set()
    sources = []
    for file in _list_files(with_certifi):
        with suppress(*_UNUSABLE):
            content = file.read_bytes()
            if new := set(_CERTIFICATE.findall(content)) - certificates:
                _check_file(file, hash(content))
                certificates |= new
                sources.append(file)
    if not sources:
        raise OSError("this system has no CAs; install ca-certificates, or set SSL_CERT_FILE")
    if len(sources) == 1:
        return str(sources[0])
    return _write_unnamed_file(b"\n".join(sorted(certificates)))


def describe_cas(ca: str | None = None, *, with_certifi: bool = False) -> str:
    """Say which CAs a failed verification has used: the file ``ca``, or those of ``load_system_cas``. This blocks."""
    if ca:
        return f"trusted CAs: only {ca}"
    system = [path for path in _list_system_paths() if os.access(path, os.R_OK)]
    names = [f"the system's ({', '.join(system) or 'none found'})"]
    if with_certifi:
        names.append("certifi's")
    for variable, path in _read_variables(with_certifi):
        if not os.access(path, os.R_OK):
            names.append(f"{variable}={path} (cannot be read)")
        elif os.path.realpath(path) not in system:
            names.append(f"{variable}={path}")
    return f"trusted CAs: {', '.join(names)}"


def _list_system_paths() -> list[str]:
    defaults = ssl.get_default_verify_paths()
    paths = (*SYSTEM_BUNDLES, defaults.openssl_cafile, defaults.openssl_capath)
    return list(dict.fromkeys(map(os.path.realpath, paths)))


def _read_variables(with_certifi: bool) -> Iterator[tuple[str, str]]:
    """Yield each variable with a file or folder that it names."""
    variables = ["SSL_CERT_FILE", "SSL_CERT_DIR"]
    if with_certifi:
        variables += ["REQUESTS_CA_BUNDLE", "CURL_CA_BUNDLE"]
    for variable in variables:
        value = os.environ.get(variable, "")
        paths = value.split(os.pathsep) if variable == "SSL_CERT_DIR" else [value]
        yield from ((variable, path) for path in paths if path)


def _list_paths(with_certifi: bool) -> list[str]:
    """Return the files and folders of CAs, each once."""
    paths = _list_system_paths() + [path for _, path in _read_variables(with_certifi)]
    if with_certifi:
        paths.append(certifi.where())
    return list({os.path.realpath(path): path for path in paths}.values())


def _create_library_context(purpose: ssl.Purpose = ssl.Purpose.SERVER_AUTH, **cas: Any) -> ssl.SSLContext:
    context = _create_python_context(purpose, **cas)
    context.verify_flags &= ~ssl.VerifyFlags.VERIFY_X509_STRICT
    if purpose is ssl.Purpose.SERVER_AUTH and not any(cas.values()):
        _add_cas(context, with_certifi=False)
    return context


def _add_cas(context: ssl.SSLContext, with_certifi: bool) -> None:
    for path in _list_paths(with_certifi):
        with suppress(*_UNUSABLE):
            if os.path.isdir(path):
                context.load_verify_locations(capath=path)
            else:
                context.load_verify_locations(cafile=path)


def _list_files(with_certifi: bool) -> Iterator[Path]:
    for path in _list_paths(with_certifi):
        if os.path.isdir(path):
            yield from Path(path).glob(_HASHED_NAME)
        else:
            yield Path(path)


@cache
def _check_file(file: Path, version: int) -> None:
    """Raise ``SSLError`` for a damaged certificate, which would spoil a whole bundle. Each version is checked once."""
    ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT).load_verify_locations(file)


@cache
def _write_unnamed_file(content: bytes) -> str:
    """Return the path of a file that lasts as long as this process. It is in memory, as the disk may be read-only."""
    with open_unnamed_file() as file:
        file.write(content)
        file.flush()
        return f"/proc/self/fd/{os.dup(file.fileno())}"


def _create_context(ca: str | None, description: str) -> ssl.SSLContext:
    """Return a client's context. In asynchronous clients, its error for an unknown issuer has ``description``."""

    class Connection(ssl.SSLObject):
        def do_handshake(self) -> None:
            try:
                super().do_handshake()
            except ssl.SSLCertVerificationError as error:
                if error.verify_code in UNKNOWN_ISSUER:
                    # Libraries quote the text or the arguments. Our own messages quote the note.
                    error.strerror = f"{error.strerror}; {description}"
                    error.args = (error.errno, error.strerror)
                    error.add_note(description)
                raise

    # Python's default context is strict too, and would refuse a private CA that has no key identifier.
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    if ca:
        context.load_verify_locations(cafile=ca)
    context.sslobject_class = Connection
    return context
