"""Describes failures without the text of a library's error, which may quote credentials."""

import os
import re
from typing import Final

_NO_ANSWER: Final = "it does not answer"
_BY_CLASS: Final = {
    "TimeoutError": _NO_ANSWER,
    "ConnectTimeoutError": _NO_ANSWER,
    "ReadTimeoutError": _NO_ANSWER,
    "SSLError": "TLS failed; check logs.endpoint, and give a private CA as logs.ca",
    "EndpointConnectionError": "the server cannot be reached",
    "NoCredentialsError": "there are no credentials; set logs.accessKeyId and logs.secretAccessKey",
    "ImportError": "a package that the URL needs is not installed",
    "TypeError": "the client refuses its arguments; check logs.options and the versions of its packages",
}
_BY_CODE: Final = {
    "NoSuchBucket": "the bucket does not exist",
    "AccessDenied": "access is denied, or the bucket does not exist",
    "403": "access is denied",
    "InvalidAccessKeyId": "the server does not know the access key",
    "SignatureDoesNotMatch": "the secret access key is wrong",
    "RequestTimeTooSkewed": "this node's clock is wrong",
}


class StoreFailure(OSError):
    """A failure whose text contains no secret."""


def describe(error: BaseException) -> str:
    """Return why an operation failed, as a clause."""
    if isinstance(error, StoreFailure):
        return str(error.args[-1])
    if code := find_code(error):
        return _BY_CODE.get(code, f"the server answers {code}")
    for each in (error.__cause__, error):
        for kind in type(each).__mro__:
            if kind.__name__ in _BY_CLASS:
                return _BY_CLASS[kind.__name__]
    if isinstance(error, OSError) and error.errno:
        reason = os.strerror(error.errno)
        return reason[:1].lower() + reason[1:]
    return f"the client raised {type(error).__name__}"


def find_code(error: BaseException) -> str | None:
    """Return the code of an S3 server's error, such as ``NoSuchBucket``."""
    response = getattr(error.__cause__, "response", None) or getattr(error, "response", None)
    code = response.get("Error", {}).get("Code") if isinstance(response, dict) else None
    return code if isinstance(code, str) and re.fullmatch(r"\w{1,50}", code) else None
