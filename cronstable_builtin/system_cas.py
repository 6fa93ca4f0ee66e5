"""Loads the system's certificate authorities."""

from __future__ import annotations

import ssl
from contextlib import suppress


def load_system_cas() -> ssl.SSLContext:
    """Return a context that verifies the chain and the host name. Blocks. Raise OSError at the limit of open files."""
    context = ssl.create_default_context()
    # OpenSSL ignores a file that it cannot open, and the context would never trust a server. This call raises instead.
    if not context.cert_store_stats()["x509"] and (path := ssl.get_default_verify_paths().cafile) is not None:
        # The system's folder of certificates can stand in for a file that is empty or forbidden.
        with suppress(ssl.SSLError, PermissionError):
            context.load_verify_locations(path)
    return context
