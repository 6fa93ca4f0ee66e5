"""Loads TLS contexts and expiry dates from PEM files. The functions block, so call them in a thread."""

from __future__ import annotations

import hashlib
import ssl
from collections.abc import Iterator
from datetime import datetime
from pathlib import Path

from msgspec import Struct

from cronstable_gossip.settings import TlsFiles


class TlsContexts(Struct, frozen=True):
    """The TLS contexts for one set of files, a hash of those files, and each certificate's Unix expiry time."""

    server: ssl.SSLContext
    client: ssl.SSLContext
    digest: bytes
    expires: tuple[tuple[str, float], ...]


def hash_files(files: TlsFiles) -> bytes:
    """Return a hash of the three files' contents. Raise ``OSError`` if one cannot be read."""
    total = hashlib.sha256()
    for path in (files.ca, files.cert, files.key):
        content = Path(path).read_bytes()
        total.update(len(content).to_bytes(8, "big") + content)
    return total.digest()


def load(files: TlsFiles, section: str = "cluster") -> TlsContexts:
    """Create the server and client contexts. On failure, raise an ``OSError`` naming the key in ``section``."""
    before = hash_files(files)
    server = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    client = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    for context in (server, client):
        context.minimum_version = ssl.TLSVersion.TLSv1_2
        context.verify_mode = ssl.CERT_REQUIRED
        try:
            context.load_verify_locations(files.ca)
        except (ssl.SSLError, OSError) as error:
            raise OSError(f"{section}.tls.ca {files.ca} does not load: {error}") from error
        try:
            context.load_cert_chain(files.cert, files.key, password=_reject_passphrase)
        except (ssl.SSLError, ValueError, OSError) as error:
            raise OSError(
                f"{section}.tls.cert {files.cert} and {section}.tls.key {files.key} do not load: {error}"
            ) from error
    if hash_files(files) != before:
        raise OSError(f"the files under {section}.tls changed while they were being read")
    expires = [(path, at) for path in (files.ca, files.cert) for at in read_expiries(Path(path).read_bytes())]
    return TlsContexts(server, client, before, tuple(expires))


def _reject_passphrase() -> str:
    """Reject an encrypted key. Otherwise OpenSSL would block the daemon with a passphrase prompt."""
    raise ValueError("the key is encrypted; use a key without a passphrase")


def read_expiries(pem: bytes) -> Iterator[float]:
    """Yield the Unix expiry time of each readable certificate in a PEM file."""
    for block in pem.decode("ascii", "replace").split("-----BEGIN CERTIFICATE-----")[1:]:
        body, end, _ = block.partition("-----END CERTIFICATE-----")
        if not end:
            continue
        try:
            yield _read_not_after(ssl.PEM_cert_to_DER_cert(f"-----BEGIN CERTIFICATE-----{body}{end}"))
        except (ValueError, IndexError):
            continue


def _read_not_after(der: bytes) -> float:
    """Return the notAfter field of a DER certificate (RFC 5280, section 4.1) as a Unix time."""
    _, outer, _ = _read_element(der, 0)
    _, at, _ = _read_element(der, outer)
    tag, start, end = _read_element(der, at)
    skip = 4 if tag == 0xA0 else 3  # [0] version, serial number, signature, issuer
    for _ in range(skip):
        tag, start, end = _read_element(der, at)
        at = end
    _, validity, _ = _read_element(der, at)
    _, _, not_before = _read_element(der, validity)
    tag, start, end = _read_element(der, not_before)
    text = der[start:end].decode("ascii")
    if tag == 0x17:  # UTCTime: two digits, up to 2049
        text = ("20" if text < "50" else "19") + text
    return datetime.fromisoformat(f"{text[:8]}T{text[8:]}").timestamp()


def _read_element(der: bytes, at: int) -> tuple[int, int, int]:
    """Return the tag of the DER element at offset ``at``, and the start and end of its content."""
    tag, length, start = der[at], der[at + 1], at + 2
    if length & 0x80:
        count = length & 0x7F
        length = int.from_bytes(der[start : start + count], "big")
        start += count
    if start + length > len(der):
        raise ValueError("truncated")
    return tag, start, start + length
