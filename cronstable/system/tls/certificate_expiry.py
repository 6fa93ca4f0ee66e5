"""Reads expiry times from X.509 certificates."""

import ssl
from collections.abc import Iterator
from datetime import UTC, datetime
from typing import Final

_BEGIN: Final = "-----BEGIN CERTIFICATE-----"
_END: Final = "-----END CERTIFICATE-----"
_VERSION: Final = 0xA0
_UTC_TIME: Final = 0x17


def parse_expiry_times(pem: str) -> Iterator[float]:
    """Yield the expiry of each certificate in a PEM text as Unix time. Malformed certificates are skipped."""
    for part in pem.split(_BEGIN)[1:]:
        body, found, _ = part.partition(_END)
        if found:
            try:
                yield _parse_not_after(ssl.PEM_cert_to_DER_cert(f"{_BEGIN}{body}{_END}"))
            except ValueError, IndexError:
                continue


def _parse_not_after(der: bytes) -> float:
    """Return the notAfter time of an X.509 certificate (RFC 5280 4.1.2.5). Raises ValueError or IndexError.

    The ssl module has no public function for this. After an optional version, the inner sequence holds the serial
    number, the signature algorithm, the issuer and the validity.
    """
    (_, outer), *_ = _split_der(der)
    (_, inner), *_ = _split_der(outer)
    parts = [value for tag, value in _split_der(inner) if tag != _VERSION]
    validity = parts[3]
    _not_before, (tag, end) = _split_der(validity)
    digits = end.decode("ascii")
    if tag == _UTC_TIME:  # a two-digit year; 50 to 99 mean 1950 to 1999
        digits = ("19" if digits >= "50" else "20") + digits
    return datetime.strptime(digits, "%Y%m%d%H%M%SZ").replace(tzinfo=UTC).timestamp()


def _split_der(data: bytes) -> Iterator[tuple[int, bytes]]:
    """Yield the tag and content of each element of a DER sequence."""
    offset = 0
    while offset < len(data):
        tag, size = data[offset], data[offset + 1]
        offset += 2
        if size & 0x80:  # The long form: the other bits say how many octets hold the size.
            octets = size & 0x7F
            size = int.from_bytes(data[offset : offset + octets], "big")
            offset += octets
        if offset + size > len(data):
            raise ValueError("an element is longer than its container")
        yield tag, data[offset : offset + size]
        offset += size
