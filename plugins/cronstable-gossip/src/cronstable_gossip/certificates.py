"""Loads TLS contexts and expiry dates from PEM files. The functions block, so call them in a thread."""

import hashlib
import ssl
from pathlib import Path

from msgspec import Struct

from cronstable.api import load_key_pair, parse_expiry_times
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
            load_key_pair(context, files.cert, files.key)
        except (ssl.SSLError, ValueError, OSError) as error:
            raise OSError(
                f"{section}.tls.cert {files.cert} and {section}.tls.key {files.key} do not load: {error}"
            ) from error
    if hash_files(files) != before:
        raise OSError(f"the files under {section}.tls changed while they were being read")
    expires = [
        (path, at)
        for path in (files.ca, files.cert)
        for at in parse_expiry_times(Path(path).read_text("ascii", "replace"))
    ]
    return TlsContexts(server, client, before, tuple(expires))
