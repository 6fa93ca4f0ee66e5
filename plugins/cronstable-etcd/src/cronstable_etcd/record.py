"""The keys of an election and the format of their values."""

import json
from collections.abc import Mapping, Sequence
from typing import Annotated, Final
from urllib.parse import quote

from msgspec import Meta, Struct, ValidationError, convert

from cronstable.api import Grant, Holder, Json, LeaseRecord, Seconds, Seen, Vacant
from cronstable_etcd import wire
from cronstable_etcd.wire import Answer, Comparison, KeyValue, Operation

MAX_NAME_LENGTH: Final = 200
"""Maximum number of characters shown of a leader key that another program wrote."""


class _Fence(Struct, frozen=True):
    # Jobs store fences in 64-bit columns.
    fence: Annotated[int, Meta(ge=0, le=2**62)]


class _Term(_Fence, frozen=True):
    holder: str
    ttl: Annotated[float, Meta(gt=0, le=1e15)]
    nonce: str


class _Release(Struct, frozen=True):
    returned: list[object]


class _Mark(Struct, frozen=True):
    nonce: str


class Keys(Struct, frozen=True):
    """The keys and key prefixes of one election."""

    leader: bytes
    term: bytes
    fence: bytes
    marks: bytes
    log: bytes
    low: bytes
    runs: bytes

    @classmethod
    def of(cls, election: str) -> Keys:
        """Return the keys for the election name ``election``."""
        leader = encode(election)
        return cls(
            leader=leader,
            term=leader + b"/term",
            fence=leader + b"/fence",
            marks=leader + b"/reboot-ran/",
            log=leader + b"/log/",
            low=leader + b"/log-low",
            runs=leader + b"/runs/",
        )

    def locate_start_keys(self, shard: int) -> bytes:
        """Return the key of one shard of the idempotency keys."""
        return self.leader + b"/start-keys/%d" % shard

    def locate_marks(self, job_set_id: str) -> bytes:
        """Return the key prefix of a job set's reboot marks."""
        return self.marks + quote(job_set_id, safe="", errors="surrogatepass").encode("ascii") + b"/"

    def locate_mark(self, job_set_id: str, job: str) -> bytes:
        """Return the key of one job's reboot mark."""
        return self.locate_marks(job_set_id) + encode(job)

    @property
    def snapshot_reads(self) -> tuple[Operation, Operation, Operation]:
        """The operations that read a ``Snapshot``."""
        return wire.get(self.leader), wire.get(self.term), wire.get(self.fence)


class TermHandle(Struct, frozen=True):
    """The identity of a term in etcd: its lease id, and the leader key's revisions after this process's last write."""

    lease: int
    create: int
    mod: int

    def compare_term(self, keys: Keys) -> tuple[Comparison, ...]:
        """Return comparisons that hold while this term is current."""
        return wire.compare_create(keys.leader, self.create), wire.compare_lease(keys.leader, self.lease)

    def matches(self, leader: KeyValue | None) -> bool:
        """Return True if the leader key belongs to this term."""
        return leader is not None and (leader.create, leader.lease) == (self.create, self.lease)

    def compare_last_write(self, keys: Keys) -> tuple[Comparison, ...]:
        """Return comparisons that hold until the leader key is written again."""
        return (*self.compare_term(keys), wire.compare_mod(keys.leader, self.mod))


class Snapshot(Struct, frozen=True):
    """The leader, term and fence keys at one revision."""

    revision: int
    leader: KeyValue | None
    term: KeyValue | None
    fence: KeyValue | None

    @classmethod
    def of(cls, answer: Answer) -> Snapshot:
        """Build a snapshot from the answer to ``Keys.snapshot_reads``."""
        return cls(answer.revision, *answer.entries[:3])

    @property
    def handle(self) -> TermHandle | None:
        """The handle of the stored term, or None without a leader key."""
        return None if self.leader is None else TermHandle(self.leader.lease, self.leader.create, self.leader.mod)

    def compare_unchanged(self, keys: Keys) -> tuple[Comparison, ...]:
        """Return comparisons that hold while all three keys are unchanged."""
        pairs = ((keys.leader, self.leader), (keys.term, self.term), (keys.fence, self.fence))
        return tuple(wire.compare_mod(key, 0 if found is None else found.mod) for key, found in pairs)

    def to_vacancy(self) -> Vacant:
        """Return a vacancy with the last fence, nonce and returned run ids. Damage to one does not hide the others."""
        value = b"" if self.fence is None else self.fence.value
        last, release = _load(value, _Fence), _load(value, _Release)
        returned = tuple(run for run in release.returned if isinstance(run, str)) if release else ()
        return Vacant(last.fence if last else None, returned, decode_nonce(value))

    def to_observation(self, ttl: Seconds) -> Seen | Vacant:
        """Return the state of the lease. ``ttl`` is assumed for a holder that stored none."""
        leader, term = self.leader, self.term
        if leader is None and term is None:
            return self.to_vacancy()
        if leader is None and term is not None:
            # The leader key was deleted by hand. Its holder may act until the lease expires.
            return Seen(_decode_term(term, f"deleted {term.mod}") or self._make_foreign_record(term, b"", ttl))
        assert leader is not None
        mark = f"{leader.create} {leader.mod}"
        # A node writes both keys in one transaction. Different revisions mean that another program wrote.
        record = _decode_term(term, mark) if term is not None and term.mod == leader.mod else None
        return Seen(record or self._make_foreign_record(leader, leader.value, ttl))

    def _make_foreign_record(self, found: KeyValue, name: bytes, ttl: Seconds) -> LeaseRecord:
        text = name.decode("utf-8", "replace")[:MAX_NAME_LENGTH]
        mark = f"{found.create} {found.mod}"
        return LeaseRecord(Holder(text, ""), self.to_vacancy().fence or 0, f"revision {found.mod}", ttl, None, mark)


def encode(text: str) -> bytes:
    """Encode text as UTF-8, allowing lone surrogates."""
    return text.encode("utf-8", "surrogatepass")


def decode(data: bytes) -> str | None:
    """Reverse ``encode``. Return None for invalid bytes."""
    try:
        return data.decode("utf-8", "surrogatepass")
    except UnicodeDecodeError:
        return None


def encode_term(grant: Grant) -> bytes:
    """Return the value of the key ``NAME/term``."""
    return _dump({"holder": str(grant.holder), "fence": grant.fence, "ttl": grant.ttl, "nonce": grant.nonce})


def encode_fence(grant: Grant) -> bytes:
    """Return the value of the key ``NAME/fence`` during a term. The nonce stays there when the term expires."""
    return _dump({"fence": grant.fence, "returned": [], "nonce": grant.nonce})


def encode_release(fence: int, returned: Sequence[str]) -> bytes:
    """Return the value of the key ``NAME/fence`` after a release."""
    return _dump({"fence": fence, "returned": list(returned)})


def encode_mark(grant: Grant, job_set_id: str, job: str, nonce: str) -> bytes:
    """Return the value of a reboot mark."""
    return _dump(
        {"jobSetId": job_set_id, "job": job, "holder": str(grant.holder), "fence": grant.fence, "nonce": nonce}
    )


def decode_nonce(data: bytes) -> str | None:
    """Return the nonce in a reboot mark or in ``NAME/fence``, or None if it is missing or damaged."""
    return mark.nonce if (mark := _load(data, _Mark)) else None


def _decode_term(entry: KeyValue, mark: str) -> LeaseRecord | None:
    term = _load(entry.value, _Term)
    return LeaseRecord(Holder.parse(term.holder), term.fence, term.nonce, term.ttl, None, mark) if term else None


def _load[T](data: bytes, kind: type[T]) -> T | None:
    # Names may contain lone surrogates, which msgspec's own parser rejects.
    try:
        return convert(json.loads(data), kind)
    except ValueError, ValidationError, RecursionError:
        return None


def _dump(document: Mapping[str, Json]) -> bytes:
    return json.dumps(document).encode("ascii")
