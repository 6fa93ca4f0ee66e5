"""What all senders of messages share: the trusted CAs, the choice of a proxy, and the words for a failed connection."""

from __future__ import annotations

import os
import socket
import ssl
from contextlib import suppress
from typing import Final, Protocol, runtime_checkable

from cronstable.plugin.contract.system import Http

_UNKNOWN_ISSUER: Final = frozenset({2, 18, 19, 20, 21})
"""OpenSSL's codes for a certificate that leads to no trusted CA."""


class ProxyFault(OSError):
    """A proxy did not pass a request on. The message contains no secret."""


@runtime_checkable
class _HasProxy(Protocol):
    def with_proxy(self) -> Http: ...


def with_proxy(http: Http) -> Http:
    """Return a client that follows ``HTTPS_PROXY``, ``HTTP_PROXY``, ``ALL_PROXY`` and ``NO_PROXY``, in either case.

    For the daemon's client, the result also implements ``HttpConnections``. A fake client is returned unchanged.
    """
    return http.with_proxy() if isinstance(http, _HasProxy) else http


def load_system_cas(*, with_certifi: bool = False) -> ssl.SSLContext:
    """Return a context that trusts the system's CAs, or those of ``SSL_CERT_FILE`` and ``SSL_CERT_DIR``.

    It verifies the chain and the host name. This blocks. Raise ``OSError`` at the limit of open files.
    """
    context = ssl.create_default_context()
    # OpenSSL ignores a file that it cannot open, and the context would never trust a server. This call raises instead.
    if not context.cert_store_stats()["x509"] and (path := ssl.get_default_verify_paths().cafile) is not None:
        # The other sources can stand in for a file that is empty or forbidden.
        with suppress(ssl.SSLError, PermissionError):
            context.load_verify_locations(path)
    if with_certifi:
        import certifi

        context.load_verify_locations(certifi.where())
    # Python 3.13 would refuse a private CA that has no key identifier.
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    return context


def explain_connection_error(error: BaseException, ca_setting: str = "SSL_CERT_FILE") -> str:
    """Name the cause of a failed connection, such as an expired certificate. The error's own text may contain a URL.

    ``ca_setting`` is the place where the user can name a private CA.
    """
    match error:
        case ProxyFault():
            return str(error)
        case ssl.SSLCertVerificationError():
            remedy = f"; for a private CA, set {ca_setting}" if error.verify_code in _UNKNOWN_ISSUER else ""
            return f"its certificate is not trusted ({error.verify_message.rstrip('.')}){remedy}"
        case ssl.SSLError():
            return f"the TLS handshake failed ({error.reason or 'the connection was closed'})"
        case socket.gaierror():
            return "its name cannot be resolved"
        case OSError(errno=int(number)):
            return os.strerror(number)
        case ConnectionResetError():
            return "it has closed the connection without an answer"
        case BaseExceptionGroup():
            return explain_connection_error(error.exceptions[0], ca_setting)
    cause = error.__cause__ or error.__context__
    return type(error).__name__ if cause is None else explain_connection_error(cause, ca_setting)
