"""Puts errors into words that hold no secret. The texts of Celery and its drivers may quote a URL."""

import os
import re
import socket
import ssl
from collections.abc import Iterator
from typing import Final

from cronstable.api import describe_cas

_BY_NAME: Final = {
    "AuthenticationError": "the login was refused",
    "AccessRefused": "access was refused",
    "NoPermissionError": "access was refused",
    "NotAllowed": "the virtual host is unknown or not allowed",
    "PreconditionFailed": "the queue exists with other arguments; describe it in `task_queues` of an `app`",
    "MessageNacked": "it rejected the task; the queue may be full",
    "OutOfMemoryError": "it is out of memory",
    "ReadOnlyError": "it is a read-only replica",
    "TimeoutError": "no answer in time",
}
_CREDENTIALS: Final = re.compile(r"(?<=://)[^\s/]+@")


class Failure(Exception):
    """A request has certainly had no effect. The text is safe to show."""


def mask_credentials(text: str) -> str:
    """Hide the user and password of each URL in ``text``, and replace what UTF-8 cannot encode."""
    return _CREDENTIALS.sub("***@", text).encode(errors="replace").decode()


def explain(error: BaseException) -> str:
    """Name the cause of an error of a broker or result backend."""
    for cause in _walk_causes(error):
        match cause:
            case Failure():
                return str(cause)
            case ssl.SSLCertVerificationError():
                fault = f"its certificate is not trusted ({cause.verify_message})"
                return f"{fault}; {describe_cas()}, unless `tls.ca`, the URL or the app names others"
            case ssl.SSLError():
                return f"the TLS handshake failed ({cause.reason})"
            case socket.gaierror():
                return "its name cannot be resolved"
            case OSError(errno=int(number)):
                return os.strerror(number)
            case ModuleNotFoundError(name=str(name)):
                return f"the Python module {name} is not installed"
            case _ if type(cause).__name__ in _BY_NAME:
                return _BY_NAME[type(cause).__name__]
    return type(error).__name__


def _walk_causes(error: BaseException | None) -> Iterator[BaseException]:
    while error is not None:
        yield error
        error = error.__context__
