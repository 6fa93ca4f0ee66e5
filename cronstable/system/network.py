"""What all senders of messages share: the choice of a proxy, and the words for a failed connection."""

import os
import socket
import ssl
from typing import Protocol, runtime_checkable

from cronstable.plugin.contract.system import Http
from cronstable.system.tls.trust import UNKNOWN_ISSUER


class ProxyFault(OSError):
    """A proxy did not pass a request on. The message contains no secret."""


@runtime_checkable
class _HasProxy(Protocol):
    def with_proxy(self, *, use_http_proxy_for_https: bool) -> Http: ...


def with_proxy(http: Http, *, use_http_proxy_for_https: bool = False) -> Http:
    """Return a client that follows ``HTTPS_PROXY``, ``HTTP_PROXY``, ``ALL_PROXY`` and ``NO_PROXY``, in either case.

    For the daemon's client, the result also implements ``HttpConnections``. A fake client is returned unchanged.
    With ``use_http_proxy_for_https``, ``HTTP_PROXY`` stands in for an unset ``HTTPS_PROXY``, as in Sentry's SDK.
    """
    if not isinstance(http, _HasProxy):
        return http
    return http.with_proxy(use_http_proxy_for_https=use_http_proxy_for_https)


def explain_connection_error(error: BaseException, ca_setting: str = "SSL_CERT_FILE") -> str:
    """Name the cause of a failed connection, such as an expired certificate. The error's own text may contain a URL.

    ``ca_setting`` is the place where the user can name a private CA.
    """
    match error:
        case ProxyFault():
            return str(error)
        case ssl.SSLCertVerificationError():
            parts = [f"its certificate is not trusted ({error.verify_message.rstrip('.')})"]
            if error.verify_code in UNKNOWN_ISSUER:
                parts += [*getattr(error, "__notes__", ()), f"for a private CA, set {ca_setting} to a file that has it"]
            return "; ".join(parts)
        case ssl.SSLError():
            return f"the TLS handshake failed ({error.reason or 'the connection was closed'})"
        case ImportError(name=str(name)):
            return f"this node cannot import the library {name}"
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
