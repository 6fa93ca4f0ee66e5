"""Decodes a Kubernetes Lease and builds the bodies that update it. It does no I/O.

The spec keeps its standard meaning for ``kubectl`` and client-go. All other data is stored in annotations.
"""

import hashlib
import json
from collections.abc import Mapping, Sequence
from datetime import UTC, datetime
from email.utils import parsedate_to_datetime
from typing import Annotated, Final, Literal

from msgspec import Meta, Struct, ValidationError, convert

from cronstable.api import Grant, Holder, Json, LeaseRecord, Seconds, Seen, Vacant

PREFIX: Final = "cronstable.io/"
TERM: Final = f"{PREFIX}term"
"""The annotation with the term's holder, fence and nonce, or with its fence and returned run ids after a release."""
CLAIMS: Final = f"{PREFIX}claims"
MARKS: Final = f"{PREFIX}reboot-ran"
ENTRY: Final = f"{PREFIX}unfinished-"
"""Prefix of the annotations that hold each process's handover note."""

CLAIMS_BUDGET: Final = 192 * 1024
"""Total annotation size in bytes, keys included, up to which claims are accepted."""

SMALL_RECORD_BYTES: Final = 2048
"""Records up to this many bytes may exceed the budget by ``SPARE_BYTES``, because they let a full log be trimmed."""
SPARE_BYTES: Final = 8 * 1024

ANNOTATIONS_LIMIT: Final = 248 * 1024
"""Total annotation size in bytes up to which marks and entries are accepted. The apiserver's limit is 256 KiB."""

MAX_FENCE: Final = 2**62
"""Largest valid fence. Jobs store fences in 64-bit columns, and an accepted fence can never be lowered."""

RELEASED_SPEC: Final = {"holderIdentity": None, "acquireTime": None, "renewTime": None}
"""The spec fields that a release removes. The duration and the transition count are kept."""


class _Metadata(Struct, frozen=True, rename="camel"):
    uid: Annotated[str, Meta(min_length=1)]
    resource_version: Annotated[str, Meta(min_length=1)]
    annotations: object = None


class _Document(Struct, frozen=True):
    kind: Literal["Lease"]
    metadata: _Metadata


class Lease(Struct, frozen=True):
    """A Lease from the apiserver. ``at`` is the server's Unix time, if known.

    ``document`` is kept whole, so that an update preserves unknown fields. ``term`` is the parsed term annotation.
    """

    document: Mapping[str, Json]
    uid: str
    version: str
    spec: Mapping[str, Json]
    annotations: Mapping[str, str]
    term: Mapping[str, Json]
    at: float | None

    @classmethod
    def of(cls, document: Mapping[str, Json], at: float | None = None) -> Lease:
        """Decode parsed JSON. Raise ``ValidationError`` unless it is a Lease with a uid and a resourceVersion."""
        metadata = convert(document, _Document).metadata
        annotations = {key: text for key, text in _as_mapping(metadata.annotations).items() if isinstance(text, str)}
        spec, term = _as_mapping(document.get("spec")), parse_object(annotations.get(TERM))
        return cls(document, metadata.uid, metadata.resource_version, spec, annotations, term, at)

    @property
    def holder(self) -> str:
        """``spec.holderIdentity``, which is empty for a vacant Lease."""
        return coerce(self.spec.get("holderIdentity"), str, "")

    @property
    def fence(self) -> int | None:
        """The last fence, or None if it is missing or invalid."""
        fence = coerce(self.term.get("fence"), int, -1)
        return fence if 0 <= fence <= MAX_FENCE else None

    def to_observation(self, ttl: Seconds) -> Seen | Vacant:
        """Return the state of the lease. ``ttl`` is assumed for a holder that stored no duration."""
        if not self.holder:
            runs = coerce(self.term.get("returned"), list[object], [])
            return Vacant(self.fence, tuple(run for run in runs if isinstance(run, str)))
        duration = float(min(max(coerce(self.spec.get("leaseDurationSeconds"), int, ttl), -(2**31)), 2**31))
        nonce = self.term.get("nonce")
        if self.term.get("holder") != self.holder or not isinstance(nonce, str) or self.fence is None:
            # Another program, such as kubectl or client-go, wrote the spec without the term annotation.
            nonce = f"renewed {coerce(self.spec.get('renewTime'), str, '')}"
        # The resourceVersion cannot serve as the mark, because any process's entry changes it.
        content = json.dumps([self.uid, self.spec, self.annotations.get(TERM)], sort_keys=True)
        mark = hashlib.sha256(content.encode()).hexdigest()
        # No expiry is reported: a challenger uses its own clock, not the holder's timestamps.
        return Seen(LeaseRecord(Holder.parse(self.holder), self.fence or 0, nonce, duration, None, mark))

    def is_term(self, grant: Grant) -> bool:
        """Return True if the Lease has the holder and fence of ``grant``. A renewal may have changed the nonce."""
        return self.holder == str(grant.holder) == self.term.get("holder") and self.fence == grant.fence

    def build_update(self, spec: Mapping[str, Json], annotations: Mapping[str, str | None]) -> dict[str, Json]:
        """Return a PUT body that merges in ``spec`` and ``annotations``. A value of None removes its key.

        The body includes the uid. Without it, a PUT to a deleted Lease would recreate it.
        """
        metadata: dict[str, Json] = dict(_as_mapping(self.document.get("metadata")))
        metadata.pop("managedFields", None)
        merged = {**_as_mapping(metadata.get("annotations")), **annotations}
        metadata["annotations"] = {key: value for key, value in merged.items() if value is not None}
        kept: dict[str, Json] = {key: value for key, value in {**self.spec, **spec}.items() if value is not None}
        return {**self.document, "metadata": metadata, "spec": kept}


def build_create(
    name: str, namespace: str, spec: Mapping[str, Json], annotations: Mapping[str, str]
) -> dict[str, Json]:
    """Return the POST body that creates a Lease."""
    return {
        "apiVersion": "coordination.k8s.io/v1",
        "kind": "Lease",
        "metadata": {"name": name, "namespace": namespace, "annotations": dict(annotations)},
        "spec": {key: value for key, value in spec.items() if value is not None},
    }


def measure_annotations(body: Mapping[str, Json]) -> int:
    """Return the size of a body's annotations in bytes, as the apiserver counts it."""
    found = _as_mapping(_as_mapping(body.get("metadata")).get("annotations"))
    return sum(len((key + coerce(value, str, "")).encode("utf-8", "surrogatepass")) for key, value in found.items())


def build_held_spec(grant: Grant, wall: float, *, transitions: int | None) -> dict[str, Json]:
    """Return the spec of a held Lease. Pass ``transitions`` only when the write starts a new term."""
    # The apiserver rejects a MicroTime that does not have exactly six fractional digits.
    now = datetime.fromtimestamp(wall, UTC).strftime("%Y-%m-%dT%H:%M:%S.%fZ")
    spec: dict[str, Json] = {
        "holderIdentity": str(grant.holder),
        "leaseDurationSeconds": max(1, int(grant.ttl)),
        "renewTime": now,
    }
    if transitions is not None:
        spec |= {"acquireTime": now, "leaseTransitions": transitions}
    return spec


def encode_term(grant: Grant, returned: Sequence[str] | None = None) -> str:
    """Return the term annotation. Pass ``returned`` for a released term."""
    if returned is not None:
        return json.dumps({"fence": grant.fence, "returned": list(returned)})
    return json.dumps({"holder": str(grant.holder), "fence": grant.fence, "nonce": grant.nonce})


def count_transitions(lease: Lease) -> int:
    """Return ``spec.leaseTransitions``, or 0 if it is invalid or one more would overflow its 32 bits."""
    count = coerce(lease.spec.get("leaseTransitions"), int, 0)
    return count if 0 <= count < 2**31 - 1 else 0


def parse_http_date(text: str | None) -> float | None:
    """Return the Unix time of a ``Date`` header, or None if it is missing or invalid."""
    try:
        return None if text is None else parsedate_to_datetime(text).timestamp()
    except ValueError, TypeError, OverflowError:
        return None


def coerce[T](value: object, kind: type[T], default: T) -> T:
    """Return ``value`` as ``kind``, or ``default`` if it has another type. Use it for fields that may be damaged."""
    try:
        return convert(value, kind)
    except ValidationError, UnicodeEncodeError:  # msgspec raises the latter for a lone surrogate
        return default


def parse_object(text: str | bytes | None) -> Mapping[str, Json]:
    """Parse a JSON object. Return an empty one if ``text`` is missing or invalid."""
    try:
        return _as_mapping(json.loads(text or "{}"))
    except ValueError, RecursionError:
        return {}


def _as_mapping(value: object) -> Mapping[str, Json]:
    return value if isinstance(value, Mapping) else {}
