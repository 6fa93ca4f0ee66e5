"""Names jobs in which two nodes differ, from a summary of a few KiB for any number of jobs."""

import heapq
from collections.abc import Container, Mapping, Sequence
from typing import Final

from msgspec import Struct

from cronstable.model.cluster_view import JobDifference

CELLS: Final = 256
HASH_BYTES: Final = 6
MAX_NAMES: Final = 10
MAX_NAME_LENGTH: Final = 100


class Sketch(Struct, frozen=True, array_like=True):
    """The ``CELLS`` lowest hashes of a set's jobs. A larger set also has the XOR of the hashes in each cell."""

    lowest: bytes
    cells: bytes


class Names(Struct, frozen=True, array_like=True):
    """Jobs of one set that another set lacks or defines differently. ``is_complete`` is True if these are all."""

    jobs: tuple[str, ...] = ()
    is_complete: bool = False


def shorten(digest: str) -> int:
    """Return the hash that stands for a job's digest."""
    return int(digest[: 2 * HASH_BYTES], 16)


def make_sketch(hashes: Mapping[int, str]) -> Sketch:
    """Summarise a job set, given the job of each hash."""
    return Sketch(_join(heapq.nsmallest(CELLS, hashes)), _join(_fold(hashes)) if len(hashes) > CELLS else b"")


def list_shared(hashes: Mapping[int, str], other: Sketch) -> list[str]:
    """Return jobs that the other set certainly has too."""
    return [hashes[value] for value in _split(other.lowest) if value in hashes]


def find_missing(hashes: Mapping[int, str], other: Sketch) -> Names:
    """Return as much of ``list_missing`` as fits into a node status."""
    names = sorted(name[:MAX_NAME_LENGTH] for name in list_missing(hashes, other))
    return Names(tuple(names[:MAX_NAMES]), not other.cells and len(names) <= MAX_NAMES)


def list_missing(hashes: Mapping[int, str], other: Sketch) -> list[str]:
    """Return jobs that the other set certainly lacks in this form.

    A cell in which one job differs gives that job's hash. The lowest hashes find examples where many jobs differ.
    """
    lowest = set(_split(other.lowest))
    limit = max(lowest, default=0) if other.cells else 256**HASH_BYTES
    found = {value for value in hashes if value <= limit and value not in lowest}
    if other.cells:
        found.update(mine ^ theirs for mine, theirs in zip(_fold(hashes), _split(other.cells), strict=False))
    return [hashes[value] for value in found if value in hashes]


def describe(node: str, mine: Names, theirs: Names, jobs: Container[str]) -> JobDifference:
    """Combine what this node and ``node`` have found out about each other. ``jobs`` are this node's."""
    different = [name for name in theirs.jobs if name in jobs]
    only_there = [name for name in theirs.jobs if name not in jobs]
    only_here = [name for name in mine.jobs if name not in theirs.jobs]
    if not theirs.is_complete:
        # The other node may have these jobs too, in another form.
        different += only_here
        only_here = []
    return JobDifference(
        node,
        only_here=tuple(only_here),
        only_there=tuple(only_there),
        different=tuple(different),
        is_complete=mine.is_complete and theirs.is_complete,
    )


def _fold(hashes: Mapping[int, str]) -> list[int]:
    cells = [0] * CELLS
    for value in hashes:
        cells[value % CELLS] ^= value
    return cells


def _join(values: Sequence[int]) -> bytes:
    return b"".join(value.to_bytes(HASH_BYTES) for value in values)


def _split(data: bytes) -> list[int]:
    return [int.from_bytes(data[at : at + HASH_BYTES]) for at in range(0, len(data), HASH_BYTES)]
