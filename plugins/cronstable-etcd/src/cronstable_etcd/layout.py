"""Key names below ``state.etcd.prefix``. The plugin's DESIGN.md describes the layout."""

from typing import Final
from urllib.parse import quote, unquote_to_bytes

from msgspec import Struct

from cronstable_etcd.wire import KeyValue

DIGITS: Final = 16


class Layout(Struct, frozen=True):
    """The keys and key prefixes of one state store."""

    meta: bytes
    dropped: bytes
    streams: bytes
    records: bytes
    aside: bytes
    documents: bytes
    leases: str

    @classmethod
    def of(cls, prefix: str) -> Layout:
        """Return the layout below ``prefix``."""
        root = prefix.encode("utf-8", "surrogatepass")
        return cls(
            meta=root + b"/meta",
            dropped=root + b"/dropped",
            streams=root + b"/streams/",
            records=root + b"/records/",
            aside=root + b"/aside/",
            documents=root + b"/documents/",
            leases=f"{prefix}/leases/",
        )

    def locate_counter(self, stream: str) -> bytes:
        """Return the key that holds a stream's last record number."""
        return self.streams + encode_name(stream)

    def locate_record(self, stream: str, name: str) -> bytes:
        """Return the key of a record."""
        return self.records + encode_name(stream) + b"/" + name.encode("utf-8", "surrogatepass")

    def locate_records(self, stream: str) -> tuple[bytes, bytes]:
        """Return the half-open key range of a stream's records."""
        prefix = self.records + encode_name(stream) + b"/"
        return prefix, prefix + b":"

    def locate_document(self, name: str) -> bytes:
        """Return the key of a document."""
        return self.documents + encode_name(name)

    def locate_lease(self, name: str) -> str:
        """Return the election name under which the lease ``name`` is stored."""
        return self.leases + encode_name(name).decode("ascii")


def encode_name(name: str) -> bytes:
    """Percent-encode a name, including its slashes, so that no name's keys lie below another's."""
    return quote(name, safe="", errors="surrogatepass").encode("ascii")


def decode_name(key: bytes) -> str | None:
    """Reverse ``encode_name``. Return None if ``key`` is not an encoded name."""
    try:
        name = unquote_to_bytes(key).decode("utf-8", "surrogatepass")
    except UnicodeDecodeError:
        return None
    return name if encode_name(name) == key else None


def format_record_name(number: int) -> str:
    """Return the name of record ``number``."""
    return f"{number:0{DIGITS}d}"


def parse_number(found: KeyValue) -> int | None:
    """Return a key's value as a number, or None if it is not one."""
    return int(found.value) if found.value.isdigit() else None


def describe_key(key: bytes) -> str:
    """Format a key for an error message."""
    return f"the etcd key {key.decode('utf-8', 'replace')}"
